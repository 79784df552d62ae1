//! The summary of a dataset: where it comes from, whether its copies are current, what is wrong, and how to read it.

use fluvial_base::helpers::text;
use fluvial_kinds::answers::about::About;
use fluvial_kinds::answers::attention::{CopyStanding, standing};
use fluvial_kinds::display;
use fluvial_kinds::kinds::data::dataset::annotations::READ_CONTENTS;
use fluvial_kinds::kinds::data::dataset::scanned::READING_METADATA;
use fluvial_kinds::kinds::data::dataset::{
    CopyState, Dataset, DatasetCopy, DatasetStatus, SOURCE_IS_MIRROR, table_names,
};
use fluvial_kinds::meta::{Condition, ConditionStatus, DESCRIPTION};
use fluvial_kinds::uri::redacted;

use crate::commands::common::times::when;
use crate::commands::common::{front_page, outcome};
use crate::output::{Line, Tone};

/// Summarises a dataset. `namespace_option` is appended to suggested commands, and may be empty. `copies` and
/// `found` are from the hub's list of what needs attention.
pub(super) fn summary(
    dataset: &Dataset,
    about: Option<&About>,
    copies: &[CopyStanding],
    found: &[String],
    namespace_option: &str,
) -> Vec<Line> {
    let empty_status = DatasetStatus::default();
    let status = dataset.status.as_ref().unwrap_or(&empty_status);
    let name_arguments = format!("{}{namespace_option}", dataset.metadata.name);

    // Show the name, the description and the sources.
    let mut lines = vec![Line::fact("Dataset", &dataset.metadata.name)];
    let description = dataset.metadata.annotations.get(DESCRIPTION);
    lines.extend(description.map(|text| Line::fact("About", &Vec::from_iter(text.lines()).join(" "))));
    for source in dataset.sources() {
        let filters = [("only", &source.include), ("without", &source.exclude)];
        let filters_text: String = filters
            .iter()
            .filter(|(_, patterns)| !patterns.is_empty())
            .map(|(label, patterns)| format!(", {label} {}", patterns.join(" ")))
            .collect();
        lines.push(Line::fact("Source", &(redacted(&source.mount_point) + &filters_text)));
    }
    lines.extend(table_names::of(&dataset.metadata).map(|name| Line::fact("Table name", name)));

    // Show the contents, and the problems in the report of the last scan.
    lines.push(Line::fact("Contents", &contents(status)));
    if let Some(report) = &status.report {
        let (causes, names_every_file) = outcome::causes(&[report], usize::MAX);
        lines.extend(causes);
        lines.extend(
            (!names_every_file)
                .then(|| Line::new(Tone::Faint, format!("  To list them: fluvial dataset report {name_arguments}"))),
        );
    }
    lines.extend(about.iter().flat_map(|about| front_page::summary(about, &dataset.metadata.name, namespace_option)));
    if dataset.metadata.annotations.get(READ_CONTENTS).is_some_and(|value| value == "false") {
        lines.push(Line::fact(
            "Tables",
            &format!("not read until `fluvial dataset annotate {name_arguments} --read-contents true`"),
        ));
    }

    // Show the copies, and the CopyRules that maintain them. The field `homes` lists the copies.
    lines.extend(status.homes.iter().map(|dataset_copy| copy_line(dataset, dataset_copy, copies)));
    lines.extend(next_steps(dataset, status, copies, namespace_option));
    if status.homes.is_empty() {
        lines.push(Line::fact("Copies", &format!("none; `fluvial sync {name_arguments} --to TARGET` makes one")));
    }
    for rule in status.protection.iter().flat_map(|protection| &protection.rules).filter(|state| !state.rule.is_empty())
    {
        let wanted = text::count(rule.wanted.into(), "copy", "copies");
        let points = text::count(status.restore_points().count() as u64, "restore point", "restore points");
        lines.push(Line::fact("Protected", &format!("the rule {} keeps {wanted}, with {points}", rule.rule)));
    }

    // Show the problems, and how to read the dataset once a scan has given it a root hash.
    lines.extend(
        problems(status, found).iter().map(|problem| Line { tone: Tone::Bad, ..Line::fact("Problem", problem) }),
    );
    if status.root.is_some() {
        lines.push(Line::fact(
            "To read it",
            &format!("`fluvial ls {name_arguments}`, or `fluvial mount {name_arguments} DIRECTORY`"),
        ));
        lines.extend(about.map(|about| Line::fact("In Python", &about.python)));
    }
    lines
}

/// The dataset's size and version, and when its sources were last listed.
fn contents(status: &DatasetStatus) -> String {
    if status.root.is_none() {
        return "not listed yet".to_owned();
    }
    let files = text::count(status.files, "file", "files");
    let rollback_note = if status.rollback.is_some() { " (rolled back)" } else { "" };
    let listed = status.scanned_time.map(|time| format!(", listed {}", when(time))).unwrap_or_default();
    format!("{files}, {}, version {}{rollback_note}{listed}", display::human_bytes(status.total_bytes), status.version)
}

/// The line for one copy: its URI, its state, and when it was synced.
fn copy_line(dataset: &Dataset, copy: &DatasetCopy, copies: &[CopyStanding]) -> Line {
    if dataset.has_source_in(copy) {
        return Line::fact("Copy", &format!("{} has become the source", copy.uri));
    }
    let state = standing_of(copy, copies);
    let verb = if state == standing::BLOCKED || state == standing::LEFT { "" } else { "is " };
    let why = copy.outage.as_ref().map(|outage| format!(": {}", outage.message)).unwrap_or_default();
    let line = Line::fact("Copy", &format!("{} {verb}{state} (synced {}){why}", copy.uri, when(copy.verified_time)));
    let is_current = [standing::CURRENT, standing::INEXACT].contains(&state.as_str());
    Line { tone: if is_current { Tone::Good } else { Tone::Warning }, ..line }
}

/// The hub's words for a copy, or else its stored state.
fn standing_of(copy: &DatasetCopy, copies: &[CopyStanding]) -> String {
    let uri = redacted(&copy.uri);
    let known = copies.iter().find(|known| known.uri == uri);
    known.map_or_else(|| copy.state_name().to_lowercase(), |known| known.standing.clone())
}

/// Advice, without duplicates, for the copies that are incomplete, damaged, out of date or different from the source.
/// `namespace_option` is appended to the suggested commands.
fn next_steps(dataset: &Dataset, status: &DatasetStatus, copies: &[CopyStanding], namespace_option: &str) -> Vec<Line> {
    let name = &dataset.metadata.name;
    let has_rule = status.protection.iter().flat_map(|protection| &protection.rules).any(|rule| !rule.rule.is_empty());
    let is_behind =
        |copy: &DatasetCopy| copy.state == CopyState::Incomplete || standing_of(copy, copies) == standing::BEHIND;
    let advice_for = |copy: &DatasetCopy| match copy.state {
        CopyState::Incomplete if status.first_sync.is_some() => Some(Line::fact(
            "First sync",
            &format!("is under way: `fluvial op list{namespace_option}` shows its progress"),
        )),
        CopyState::Damaged => {
            Some(Line::fact("To repair", &format!("`fluvial verify {name} --repair{namespace_option}`")))
        }
        // No CopyRule will update this outdated mirror, so the user has to.
        CopyState::Ready | CopyState::Incomplete if copy.mirror && !has_rule && is_behind(copy) => {
            Some(Line::fact("To update", "repeat the copy's `fluvial sync`"))
        }
        CopyState::Ready if standing_of(copy, copies) == standing::INEXACT => {
            let sql = format!("select path, message from copy_entries where dataset = '{name}'");
            Some(Line::fact("Exceptions", &format!("`fluvial query \"{sql}\"`")))
        }
        _ => None,
    };
    let mut lines = Vec::new();
    let reachable_copies = status.homes.iter().filter(|copy| !dataset.has_source_in(copy) && copy.outage.is_none());
    for line in reachable_copies.filter_map(advice_for) {
        if !lines.contains(&line) {
            lines.push(line);
        }
    }
    lines
}

/// The messages of the dataset's problems, without duplicates: those that the hub has `found`, failing CopyRules,
/// locations that its namespace is not granted, and unmet conditions.
fn problems(status: &DatasetStatus, found: &[String]) -> Vec<String> {
    let is_problem = |condition: &&Condition| match condition.kind.as_str() {
        // These conditions signal a problem when they are true, and most others when they are false.
        SOURCE_IS_MIRROR | "Stalled" | "AwaitingFiles" => condition.status == ConditionStatus::True,
        "Reconciling" => false,
        _ if condition.reason == READING_METADATA => false,
        _ => condition.status == ConditionStatus::False,
    };
    let condition_problems = status.conditions.iter().filter(is_problem).map(|condition| condition.message.clone());
    let rule_problems =
        status.protection.iter().flat_map(|protection| &protection.rules).filter_map(|rule| rule.problem.clone());
    let grant_problems = status.outside.iter().map(|place| place.reason.clone());
    let mut messages: Vec<String> = Vec::new();
    for problem in found.iter().cloned().chain(rule_problems).chain(grant_problems).chain(condition_problems) {
        if !problem.is_empty() && !messages.iter().any(|message| message.contains(&problem)) {
            messages.push(problem);
        }
    }
    messages
}
