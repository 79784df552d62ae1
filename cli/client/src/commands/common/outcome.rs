//! Lays out the result of an operation for a person: what was done, the hub's verdict, each cause once, and the notes.
//!
//! The hub has worded the verdict, the causes and the notes, so the web page and the SDK show the same.

use std::time::Duration;

use anyhow::Result;
use fluvial_base::copies::file_report::{FileReason, ReportedCause, Summary};
use fluvial_base::copies::transfer::Changes;
use fluvial_base::helpers::text;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::display::{self, human_duration};
use fluvial_kinds::kinds::fleet::site::Site;
use fluvial_kinds::kinds::operations::datamigrate::{DataMigrate, DataMigrateStatus, LegKind, MigratePlan};
use fluvial_kinds::kinds::parts::operation::OperationStatus;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::uri::Uri;
use serde_json::Value;

use crate::args::namespace_flag;
use crate::objects;
use crate::output::{self, Line, Tone};

/// How many lines the result of a first sync may take. Fewer causes are listed to stay within the limit.
const FIRST_LINES: usize = 10;
/// How many lines the result of a repeated sync to the same target may take.
const REPEAT_LINES: usize = 5;
/// The longest message, in bytes, that is printed on one line. A longer one gets a line for each of its clauses.
const MAX_MESSAGE: usize = 100;

/// The result of an operation that has ended, or of the last pass of a sync with `--follow`.
pub(crate) struct Outcome {
    /// The user's word for this kind of operation, such as `sync` or `backup`.
    work: String,
    /// The operation's name for suggested commands, followed by `-n NAMESPACE` unless that is the user's default.
    name: String,
    /// The operation's status. For kinds other than DataMigrate, only the common part, `status.operation`, is filled
    /// in.
    status: DataMigrateStatus,
    took: Option<Duration>,
    /// Whether this is the result for one of several targets. A failed part prints its own message, because the
    /// command's error does not say which target failed for which causes.
    is_part: bool,
}

/// The user's word for an operation, such as `sync` or `backup`: its mode, or else its kind without the prefix `Data`.
pub(crate) fn work_of(operation: &Value) -> String {
    match operation["spec"]["mode"].as_str() {
        Some(mode @ ("sync" | "verify" | "cutover")) => mode.to_owned(),
        _ => output::cell(&operation["kind"]).to_lowercase().trim_start_matches("data").to_owned(),
    }
}

impl Outcome {
    /// Reads the result from an operation's JSON. `waited` is the time that the user has waited since the operation was
    /// created, if this command knows that.
    pub(crate) fn of(operation: &Value, usual_namespace: &str, waited: Option<Duration>) -> Result<Self> {
        let status = match &operation["status"] {
            Value::Null => DataMigrateStatus::default(),
            status if operation["kind"] == DataMigrate::INFO.kind => objects::decode_answer(status)?,
            status => DataMigrateStatus { operation: objects::decode_answer(status)?, ..DataMigrateStatus::default() },
        };
        let times = status.operation.started_time.zip(status.operation.finished_time);
        let run_time = times.and_then(|(start, end)| end.duration_since(start).try_into().ok());
        let [name, namespace] = ["name", "namespace"].map(|field| output::cell(&operation["metadata"][field]));
        let name = name + &namespace_flag(&namespace, usual_namespace);
        Ok(Self { work: work_of(operation), name, status, took: waited.or(run_time), is_part: false })
    }

    /// Marks this result as a part of the operation `whole`, so that suggested commands name that operation.
    pub(crate) fn within(self, whole: &Self) -> Self {
        Self { is_part: self.name != whole.name, name: whole.name.clone(), ..self }
    }

    pub(crate) fn is_sync(&self) -> bool {
        self.work == "sync"
    }

    pub(crate) fn is_success(&self) -> bool {
        self.status.operation.phase == OperationPhase::Complete || self.status.operation.reason == Reason::Following
    }

    /// Lays out the result: a summary, the causes of failed or skipped files, and notes. A failed operation's message
    /// is left to the command's error.
    ///
    /// `other_line_count` is the number of lines that the command prints besides these. Fewer causes are listed so that
    /// all fit the limit.
    pub(crate) fn lines(&self, other_line_count: usize) -> Vec<Line> {
        let mut lines = self.summary();
        let notes = self.notes();
        let is_repeated_sync = self.is_sync() && self.status.changes.is_some_and(|changes| changes.previous_files > 0);
        let line_limit = if is_repeated_sync { REPEAT_LINES } else { FIRST_LINES };
        // Reserve one line for the command that lists all entries and, after a failure, one for the error.
        let has_error = !self.is_success() || self.status.operation.data_left_out.is_some();
        let room_for_causes =
            line_limit.saturating_sub(other_line_count + lines.len() + notes.len() + 1 + usize::from(has_error));
        let reports = self.reports();
        let (causes, unlisted_files, names_every_file) =
            first_causes(&reports, if output::is_verbose() { usize::MAX } else { room_for_causes.max(1) });
        // If the summary ends with the hub's verdict and causes follow, end that line with a colon.
        let has_verdict = self.is_success() || self.is_part;
        if !causes.is_empty()
            && has_verdict
            && let Some(verdict) = lines.last_mut()
        {
            verdict.text = format!("{}:", verdict.text.trim_end_matches('.'));
        }
        lines.extend(causes);
        lines.extend(notes);
        if !names_every_file || self.has_touched_foreign() {
            let others = format!(", and {} more with other causes", text::number(unlisted_files));
            let others = if unlisted_files > 0 { others.as_str() } else { "" };
            lines.push(Line::new(Tone::Faint, format!("To list them{others}: fluvial op report {}", self.name)));
        }
        lines
    }

    /// Lays out the result for a target whose causes were already listed for an earlier target. It refers to them
    /// instead of repeating them.
    fn lines_without_causes(&self) -> Vec<Line> {
        let mut lines = self.summary();
        if let Some(verdict) = lines.last_mut() {
            verdict.text = format!("{}, for the same causes.", verdict.text.trim_end_matches('.'));
        }
        [lines, self.notes()].concat()
    }

    /// Whether this successful result has the same causes as `earlier`, so that they need not be listed again.
    fn has_causes_of(&self, earlier: &Self) -> bool {
        let causes =
            |outcome: &Self| Vec::from_iter(outcome.reports().into_iter().flat_map(|report| report.causes.clone()));
        self.is_success() && !causes(self).is_empty() && causes(self) == causes(earlier) && !self.has_touched_foreign()
    }

    /// Whether the pass replaced or removed files at the target that Fluvial had not written.
    fn has_touched_foreign(&self) -> bool {
        // Without an `account` (the final count of the files at both ends), the changes were only planned.
        self.status.account.is_some()
            && self.status.changes.is_some_and(|done| done.replaced_foreign + done.removed_foreign > 0)
    }

    /// The opening lines of the result: what the operation did, and the hub's verdict on it.
    fn summary(&self) -> Vec<Line> {
        if self.is_sync() { self.sync_lines() } else { self.other_lines() }
    }

    fn notes(&self) -> Vec<Line> {
        let OperationStatus { notes, reason, .. } = &self.status.operation;
        let mut lines: Vec<Line> = notes.iter().map(|note| Line::note(note)).collect();
        if *reason == Reason::Following {
            lines.push(Line::plain(format!("Following the source until: fluvial op cancel {}", self.name)));
        }
        lines
    }

    /// The file reports of the operation and of its source's scan, as far as they explain the result.
    ///
    /// After a failure, a report counts only if files failed, or if left-out files caused the failure. A verification
    /// has no such reports, because it lists its files itself.
    fn reports(&self) -> Vec<&Summary> {
        let operation = &self.status.operation;
        if self.work == "verify" {
            return Vec::new();
        }
        let all = operation.report.iter().chain(self.status.source_report.as_deref());
        let explains =
            |report: &&Summary| self.is_success() || report.failed > 0 || operation.reason == Reason::LeftOut;
        all.filter(explains).collect()
    }

    /// A suffix such as ` in 0.8 s`, or nothing if the duration is unknown.
    fn in_time(&self) -> String {
        self.took.map(|took| format!(" in {}", human_duration(took))).unwrap_or_default()
    }

    /// The summary of a sync: what it changed, if anything, and the hub's verdict.
    fn sync_lines(&self) -> Vec<Line> {
        let DataMigrateStatus { operation, changes, account, .. } = &self.status;
        // `account` is the final count of the files at both ends. A sync that was stopped before it wrote anything has
        // none; its changes were only planned, so they are not reported as done.
        let applied_changes = if self.is_success() || account.is_some() { *changes } else { None };
        let work = applied_changes.map(|changes| Changes {
            removed: account.map_or(changes.all_removed(), |account| account.removed),
            removed_foreign: 0,
            ..changes
        });

        // The first line says what was done. If nothing was, the number of unchanged files opens the verdict instead.
        let is_idle = |work: &Changes| work.is_empty() && work.compared + work.locked == 0;
        let mut lines =
            Vec::from_iter(work.filter(|work| !is_idle(work)).map(|work| Line::plain(self.work_done(&work))));
        if self.is_success() {
            let verdict_prefix = match work.filter(is_idle).map(|work| work.unchanged) {
                Some(files @ 1..) => format!("Found {}: ", text::count(files, "unchanged file", "unchanged files")),
                _ => String::new(),
            };
            // The verdict is a warning if the ends differ, or if the files came from a copy and not from the source.
            let is_exact =
                account.is_none_or(|account| account.is_equal()) && operation.reason != Reason::SyncedFromCopy;
            lines.extend(sentences(
                if is_exact { Tone::Good } else { Tone::Warning },
                &verdict_prefix,
                &operation.message,
            ));
        } else if self.is_part {
            lines.extend(sentences(Tone::Bad, "", &operation.message));
        }
        lines
    }

    /// One sentence on what a sync has changed, such as `Copied and verified 3 files (1 MiB) in 0.8 s`. The counts by
    /// kind of change are left out if all files were new.
    fn work_done(&self, done: &Changes) -> String {
        let written = (done.added + done.changed).saturating_sub(done.metadata_only);
        if written == 0 {
            return format!("Synced without copying{}: {}.", self.in_time(), done.counts());
        }
        let files = text::count(written, "file", "files");
        let is_all_new = done.added == done.at_source() && done.removed + done.locked == 0;
        let counts = if is_all_new { String::new() } else { format!(": {}", done.counts()) };
        format!("Copied and verified {files} ({}){}{counts}.", sizes_text(done), self.in_time())
    }

    /// The summary of any operation but a sync: the amount of work, then the hub's message. Empty after a failure.
    fn other_lines(&self) -> Vec<Line> {
        let OperationStatus { progress, message, reason, .. } = &self.status.operation;
        if !self.is_success() {
            return Vec::new();
        }
        let verb = if progress.files_done == 0 || *reason == Reason::DryRun {
            None
        } else {
            match self.work.as_str() {
                "migrate" => Some("Migrated"),
                "verify" => Some("Checked"),
                "backup" => Some("Backed up"),
                "restore" => Some("Restored"),
                "load" => Some("Cached"),
                _ => None,
            }
        };
        let files = text::count(progress.files_done, "file", "files");
        let message_prefix = match verb {
            Some(verb) => format!("{verb} {files} ({}){}: ", display::human_bytes(progress.bytes_done), self.in_time()),
            None if let Some(account) = self.status.account.filter(|_| self.work == "cutover") => {
                format!("Compared {}{}: ", text::count(account.source, "file", "files"), self.in_time())
            }
            None => format!("Done{}: ", self.in_time()),
        };
        let is_exact = self.status.account.is_none_or(|account| account.is_equal());
        sentences(if is_exact { Tone::Good } else { Tone::Warning }, &message_prefix, message)
    }
}

/// Lays out the result for each target of one command, without repeating causes. `others` is the number of lines that
/// the command prints besides these.
pub(crate) fn of_targets(outcomes: &[Outcome], others: usize) -> Vec<Vec<Line>> {
    let is_repeated = |index: usize| outcomes[..index].iter().any(|earlier| outcomes[index].has_causes_of(earlier));
    let min_lines = |outcome: &Outcome| outcome.summary().len() + outcome.notes().len();
    let min_lines_of_all: usize = outcomes.iter().map(min_lines).sum();
    let lines = |(index, outcome): (usize, &Outcome)| {
        if is_repeated(index) {
            outcome.lines_without_causes()
        } else {
            outcome.lines(others + min_lines_of_all - min_lines(outcome))
        }
    };
    outcomes.iter().enumerate().map(lines).collect()
}

/// The lines that describe a copy's route: its source, its target, and the agent that moves the bytes.
pub(crate) fn route(plan: &MigratePlan) -> Vec<Line> {
    let through = if plan.through.is_empty() { String::new() } else { format!(" through {}", plan.through) };
    let agent = match plan.route.as_str() {
        "local" | "check" => format!("the agent of cluster {} reads and writes", plan.executor),
        route => format!("{route} by {}{through}", plan.executor),
    };
    // Each end is shown with its site, unless a single agent reads and writes both locally. A bucket's site is left out
    // if it is unknown or only the agent's cluster, because it would be taken for the bucket's server.
    let describe_end = |uri: &str, site: Option<&Site>, cluster| {
        let site = site.cloned().unwrap_or_else(|| Site::of_cluster(cluster));
        let is_agents_bucket = site.cluster == plan.executor && Uri::parse(uri).is_ok_and(|uri| uri.is_object_store());
        if plan.route == "local" || !site.is_known() || is_agents_bucket {
            uri.to_owned()
        } else {
            format!("{uri} ({site})")
        }
    };
    // The target is where the last leg ends, not counting the read-back that verifies the copy.
    let last_leg = plan.legs.iter().rfind(|leg| leg.kind != LegKind::ReadBack);
    let mut lines = vec![
        Line::fact("From", &describe_end(&plan.from_uri, plan.legs.first().map(|leg| &leg.from), &plan.from_cluster)),
        Line::fact("To", &describe_end(&plan.to_uri, last_leg.map(|leg| &leg.to), &plan.to_cluster)),
        Line::fact("Route", &agent),
    ];
    lines.extend((!plan.connection.is_empty()).then(|| Line::fact("Connection", &plan.connection)));
    lines
}

/// The size of the written files, followed by each of these that is not zero: bytes copied inside the store, bytes sent
/// over the network, and bytes saved.
fn sizes_text(changes: &Changes) -> String {
    let extra_sizes = [
        (changes.server_side, "copied inside the store"),
        (changes.wire_bytes, "on the wire"),
        (changes.saved_bytes, "saved"),
    ];
    let extra_sizes = extra_sizes.iter().filter(|(bytes, _)| *bytes > 0);
    extra_sizes.fold(display::human_bytes(changes.bytes), |text, (bytes, label)| {
        format!("{text}, {} {label}", display::human_bytes(*bytes))
    })
}

/// Formats a message of the hub, prefixed with `start`. In a long message, each clause after the first becomes a note.
fn sentences(tone: Tone, start: &str, message: &str) -> Vec<Line> {
    let clauses = if message.len() > MAX_MESSAGE { output::clauses(message) } else { vec![message] };
    let Some((first, further)) = clauses.split_first() else { return Vec::new() };
    let mut lines = vec![Line::new(tone, format!("{start}{first}."))];
    lines.extend(further.iter().map(|clause| Line::note(clause)));
    lines
}

/// Returns `cause`, but cuts a long message about dropped metadata to its first clause. `fluvial op report` still shows
/// the whole message.
fn shortened(cause: &ReportedCause) -> ReportedCause {
    let clauses = output::clauses(&cause.message);
    match clauses.first() {
        // Only a message about dropped metadata is shortened. In other messages, the later clauses give the remedy.
        Some(first) if cause.has_reason(FileReason::MetadataDropped) && cause.message.len() > MAX_MESSAGE => {
            ReportedCause { message: (*first).to_owned(), ..cause.clone() }
        }
        _ => cause.clone(),
    }
}

/// Lists why files in `reports` failed or were left out, one line for each cause for at most `max_lines`
/// causes. A last line counts the rest.
///
/// The flag is true if the lines name every reported file, so that the user need not be referred to the full report.
pub(crate) fn causes(reports: &[&Summary], max_lines: usize) -> (Vec<Line>, bool) {
    let (mut lines, unlisted_files, names_every_file) = first_causes(reports, max_lines);
    if unlisted_files > 0 && !lines.is_empty() {
        lines.push(Line::plain(format!("  and {} more for other causes", text::number(unlisted_files))));
    }
    (lines, names_every_file)
}

/// Returns the lines of the first causes, the number of files with other causes, and the flag of [`causes`].
fn first_causes(reports: &[&Summary], max_lines: usize) -> (Vec<Line>, u64, bool) {
    let mut lines: Vec<Line> = Vec::new();
    let mut unlisted_files = 0;
    let mut names_every_file = true;
    for report in reports {
        let shown_causes = &report.causes[..report.causes.len().min(max_lines - lines.len())];
        unlisted_files += report.others(shown_causes.len());
        // A line names only one example file, so it is complete only for a cause with a single file.
        names_every_file &= shown_causes.iter().all(|cause| cause.count == 1);
        lines.extend(shown_causes.iter().map(|cause| {
            let is_failure = FileReason::named(&cause.reason).is_some_and(FileReason::is_failure);
            Line::new(if is_failure { Tone::Bad } else { Tone::Plain }, format!("  {}", shortened(cause)))
        }));
    }
    (lines, unlisted_files, names_every_file && unlisted_files == 0)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn outcome(status: Value) -> Outcome {
        let metadata = json!({ "name": "op", "namespace": "team" });
        let sync = json!({ "kind": "DataMigrate", "metadata": metadata, "spec": { "mode": "sync" }, "status": status });
        Outcome::of(&sync, "default", Some(Duration::from_secs(3))).unwrap()
    }

    fn lines(status: Value) -> Vec<String> {
        outcome(status).lines(0).into_iter().map(|line| line.text).collect()
    }

    /// The status of a repeated sync that has left out a hundred entries, for five causes.
    fn repeat(target: &str, outcome: &str) -> Value {
        let cause = |n| json!({ "reason": "Unsupported", "count": 20, "outcome": outcome, "example": format!("{n}") });
        let report =
            json!({ "leftOut": 100, "reasons": { "Unsupported": 100 }, "causes": Vec::from_iter((0..5).map(cause)) });
        json!({
            "phase": "Complete", "message": format!("{target} is up to date, except for 100 entries"), "report": report,
            "changes": { "unchanged": 4822, "previousFiles": 4822 },
        })
    }

    #[test]
    fn a_repeat_has_five_lines_however_many_causes_there_are() {
        assert_eq!(
            lines(repeat("s3://b", "left out")),
            [
                "Found 4,822 unchanged files: s3://b is up to date, except for 100 entries:",
                "  20 left out, such as \"0\"",
                "  20 left out, such as \"1\"",
                "  20 left out, such as \"2\"",
                "To list them, and 40 more with other causes: fluvial op report op -n team",
            ]
        );
    }

    #[test]
    fn a_second_target_refers_to_the_causes_of_the_first_and_shares_its_lines() {
        let same = of_targets(&[outcome(repeat("a", "left out")), outcome(repeat("b", "left out"))], 1);
        assert_eq!(same.concat().len(), REPEAT_LINES - 1);
        let verdict = "Found 4,822 unchanged files: b is up to date, except for 100 entries, for the same causes.";
        assert_eq!(Vec::from_iter(same[1].iter().map(|line| &line.text)), [verdict]);
        let other = of_targets(&[outcome(repeat("a", "left out")), outcome(repeat("b", "failed"))], 0);
        assert!(other[1][1].text.starts_with("  20 failed"), "{other:?}");
    }

    #[test]
    fn a_change_of_mode_is_not_a_copy() {
        let changes = json!({ "changed": 1, "metadataOnly": 1, "unchanged": 10 });
        let status = json!({ "phase": "Complete", "message": "b is up to date", "changes": changes });
        assert_eq!(lines(status), ["Synced without copying in 3.0 s: 1 changed, 10 unchanged.", "b is up to date."]);
    }

    #[test]
    fn changes_that_were_only_planned_are_not_shown_as_done() {
        let mut status =
            json!({ "phase": "Failed", "reason": "TooManyDeletions", "changes": { "added": 1, "removed": 9 } });
        assert_eq!(lines(status.clone()), [""; 0]);
        status["account"] = json!({ "source": 1, "copied": 1 });
        assert_eq!(lines(status), ["Copied and verified 1 file (0 B) in 3.0 s."]);
    }
}
