//! ③ The limits on what a pass may remove or replace in a mirror, and the messages for a pass that would exceed them.
//!
//! A follower sees a slow `rm` as many small removals. It therefore counts how many files each mirror has lost in the
//! last [`WINDOW_HOURS`]. Files that were added in that time offset the removed ones.

// Add an option:
//
// Declare the field and compile. Code that must decide about every option names all fields, so the compiler leads you
// to it. The default is the behaviour without the option, and is not serialized.
//
// - the copy engine. Follow: `keepLocks`. Declare it in: `CopyOptions`, which reaches the engine as `job.options`.
//   Test its modes in `model/kinds/src/kinds/operations/datamigrate/validation.rs`. If it can refuse a pass because
//   of an entry that is listed later, it must stop early writes (`member-agent/transfer/src/copy/write/ahead.rs`).
// - the hub. Follow: `maxCost`. Declare it in: the spec. If only some modes have it, list it in
//   `model/kinds/src/kinds/operations/datamigrate/action.rs`. A value for the agent also goes into its work, such as
//   `Pass`.
// - the rules for removing and replacing. Follow: `noDelete`. Declare it in: `MirrorRules`. Set it in this file.
// - the target's backend. Follow: `storageClass`. Declare it in: the spec. Set it only in `with_options`
//   (`model/src/operations/migration/buckets.rs`), because each step rebuilds the target.
// - a CopyRule. Follow: `serverSide`. Declare it in: `CopyRuleSpec`, and `RuleChange` as an `Option`, so that a change
//   without it keeps the value.
//
// Then add the flag and the Python argument; `sdk/python/tests/test_parity.py` compares them. A text field needs a row
// or an exemption in `tests/tests/api/data_paths/table.yaml`.

use fluvial_base::copies::transfer::{Changes, Limit, MirrorRules, Refusal};
use fluvial_base::helpers::text::{count, number};
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::copyrule::FOR_RULE;
use fluvial_kinds::kinds::operations::datamigrate::action::MigrateAction;
use fluvial_kinds::kinds::operations::datamigrate::{FollowStatus, RECENTLY_REMOVED, RecentRemovals, Removed};
use jiff::{SignedDuration, Timestamp};

use super::context::State;
use super::undo;

/// The advice that messages give about files in tables that Fluvial did not write.
pub(super) const DELETE_FOREIGN: &str =
    "--delete-foreign removes them with all other files that the source lacks, and lists them with --dry-run";
/// For how many hours a follower's removals count against the deletion limit of its later passes.
const WINDOW_HOURS: i64 = 6;

/// Derives from the operation's spec and annotations the rules for what its next pass may remove or replace in the
/// target. `can_keep` says whether there is a place for the target's old files.
pub(super) fn of(state: &State<'_>, can_keep: bool) -> MirrorRules {
    let operation = state.inputs.operation;
    let spec = &state.inputs.operation.spec;
    let inherited_removals = || operation.metadata.annotations.get(RECENTLY_REMOVED)?.parse().ok();
    let own_removals = || recently_removed(state, operation.target().unwrap_or_default());
    let is_at_rules_path = operation.metadata.annotations.contains_key(FOR_RULE)
        && spec.to.storage.as_ref().is_some_and(|storage| !storage.path.is_empty());
    let mirror_options = state.action.mirror();
    let is_undoable = undo::keep_seconds(state).is_some();
    let cannot_keep = !can_keep && is_undoable && !mirror_options.keep_foreign && !undo::may_lose_foreign(state);
    MirrorRules {
        max_delete: spec.max_delete,
        recently_removed: inherited_removals().unwrap_or_else(own_removals),
        allow_empty: mirror_options.allow_empty,
        keep_foreign: mirror_options.keep_foreign || cannot_keep,
        takes_equal: (mirror_options.keep_foreign && is_at_rules_path) || cannot_keep,
        cannot_keep,
        delete_before: mirror_options.delete_before,
        delete_foreign: mirror_options.delete_foreign,
        no_delete: state.action.sync().no_delete,
        skips_busy: operation.metadata.annotations.contains_key(FOR_RULE),
        reports_lost: state.copies_other_version() && !operation.metadata.annotations.contains_key(FOR_RULE),
        becomes_source: matches!(spec.action(), MigrateAction::Cutover(_)) && !spec.common.dry_run,
        accepts_later_commits: state.action.cutover().allow_left_out,
        // A follower with several targets runs its passes as parts, which have the annotation `RECENTLY_REMOVED`.
        defers_doubtful: spec.follow.is_some()
            || [FOR_RULE, RECENTLY_REMOVED].iter().any(|key| operation.metadata.annotations.contains_key(*key)),
    }
}

/// How many recent removals in a Storage count against the deletion limit of a follower's next pass.
pub(super) fn recently_removed(state: &State<'_>, storage: &str) -> u64 {
    let recent =
        state.status.follow.iter().flat_map(|follow| &follow.removals).filter(|removals| removals.storage == storage);
    let counted = recent.flat_map(|removals| {
        removals.hours.iter().filter(|hour| removals.stopped || is_recent(hour, state.inputs.now))
    });
    counted.map(|hour| hour.files).sum()
}

fn is_recent(hour: &Removed, now: Timestamp) -> bool {
    now.duration_since(hour.time) < SignedDuration::from_hours(WINDOW_HOURS)
}

/// Updates a follower's count of recent removals after a pass has ended with `reason`.
pub(super) fn record(
    follow: &mut FollowStatus,
    storage: &str,
    reason: &Reason,
    changes: Option<Changes>,
    now: Timestamp,
) {
    let index = follow.removals.iter().position(|removals| removals.storage == storage);
    let mut recent_removals = index.map_or_else(
        || RecentRemovals { storage: storage.to_owned(), ..RecentRemovals::default() },
        |index| follow.removals.remove(index),
    );
    match (reason, changes) {
        (Reason::TooManyDeletions | Reason::SourceEmpty, _) if !recent_removals.stopped => {
            recent_removals.hours.retain(|hour| is_recent(hour, now));
            recent_removals.stopped = true;
        }
        // A pass has succeeded again, so the user has allowed the removals or the files are back.
        (Reason::Synced, _) if recent_removals.stopped => recent_removals.hours.clear(),
        (Reason::Synced | Reason::Incomplete, Some(changes)) if !recent_removals.stopped => {
            let added = changes.added;
            let removed = changes.lost();
            recent_removals.hours.retain(|hour| is_recent(hour, now));
            // Added files offset the recorded removals, starting with the oldest.
            let mut net_added = added.saturating_sub(removed);
            for hour in &mut recent_removals.hours {
                (hour.files, net_added) = (hour.files.saturating_sub(net_added), net_added.saturating_sub(hour.files));
            }
            let net_removed = removed.saturating_sub(added);
            match recent_removals.hours.last_mut() {
                Some(last_hour) if now.duration_since(last_hour.time) < SignedDuration::from_hours(1) => {
                    last_hour.files += net_removed;
                }
                _ => recent_removals.hours.push(Removed { time: now, files: net_removed }),
            }
            recent_removals.hours.retain(|hour| hour.files > 0);
        }
        _ => {}
    }
    if !recent_removals.hours.is_empty() {
        follow.removals.insert(index.unwrap_or(follow.removals.len()), recent_removals);
    }
}

/// The failure reason and message if the planned changes break a sync's rules on removals or foreign files; `None` if
/// they do not.
pub(super) fn refusal(rules: &MirrorRules, plan: &Changes) -> Option<(Reason, String)> {
    rules.refusal(plan).map(|refusal| explain(refusal, rules, plan))
}

/// The reason and message for a planned pass that breaks a rule, with the option that would allow it.
pub(super) fn explain(refusal: Refusal, rules: &MirrorRules, plan: &Changes) -> (Reason, String) {
    let limit_text = rules.max_delete.map_or_else(|| "half".to_owned(), |max| format!("the {max} allowed"));
    let with_recent_removals = rules.with_recent(plan);
    let needed_limit = plan.all_removed().max(with_recent_removals.removed);
    let explain_too_many = |Changes { removed, previous_files, .. }: &Changes, when: &str| {
        let files = number(*removed);
        let total = count(*previous_files, "file", "files");
        let what = format!("{files} of the copy's {total} have left the source{when}, which is more than {limit_text}");
        let earlier_removals_clause =
            if needed_limit > *removed { ", which counts the removals of the last hours too" } else { "" };
        (
            Reason::TooManyDeletions,
            format!("{what}; to remove them, use --max-delete {needed_limit}{earlier_removals_clause}"),
        )
    };
    match refusal {
        Refusal::EmptySource => {
            let message = format!(
                "the source has no files, and the copy has {}; if the source is on a volume, mount it; to empty the copy, \
                 use --allow-empty, since --max-delete alone does not allow that",
                plan.files_before()
            );
            (Reason::SourceEmpty, message)
        }
        Refusal::TooManyDeletions if plan.removed_foreign > 0 => {
            let message = format!(
                "the source lacks {} of the target's {} files, which is more than {limit_text}, and Fluvial did not \
                 write {} of them; --dry-run lists them; to remove them, use --max-delete {needed_limit}",
                plan.all_removed(),
                plan.files_before(),
                plan.removed_foreign
            );
            (Reason::TooManyDeletions, message)
        }
        Refusal::TooManyDeletions => explain_too_many(plan, ""),
        Refusal::TooManyRecentDeletions => explain_too_many(
            &with_recent_removals,
            &format!(" over several passes, {} of them already removed", rules.recently_removed),
        ),
        Refusal::ForeignFiles if rules.cannot_keep => {
            let message = format!(
                "the sync would replace {} that Fluvial did not write, and this target has no place to keep \
                 old files; --dry-run lists them, and --keep 0 replaces them for good",
                count(plan.replaced_foreign + plan.taken_over, "file", "files")
            );
            (Reason::ForeignFiles, message)
        }
        Refusal::ForeignFiles => {
            let message = format!(
                "the target has files that Fluvial did not write at {} of the source's paths; move them away, choose another \
                 target, or sync without --keep-foreign to replace them",
                plan.replaced_foreign + plan.taken_over
            );
            (Reason::ForeignFiles, message)
        }
    }
}

/// Builds the notes for a pass's result: on files that Fluvial did not write, postponed removals, and tables.
///
/// A pass that was `stopped_by` a limit before its first change gets only the notes on tables, because it has merely
/// planned the rest.
pub(super) fn remarks(done: &Changes, stopped_by: Option<Limit>) -> Vec<String> {
    if matches!(stopped_by, Some(Limit::Bytes | Limit::Deletions)) {
        return table_remarks(done);
    }
    let held_back = format!("{} will be removed once every file is copied", count(done.held_back, "file", "files"));
    let steps =
        [("replaced", done.replaced_foreign), ("removed", done.removed_foreign), ("took over", done.taken_over)];
    let mut remarks = Vec::from_iter(foreign_files_sentence("the sync", steps));
    remarks.extend((done.held_back > 0).then_some(held_back));
    remarks.extend(table_remarks(done));
    remarks
}

/// A sentence about files that Fluvial did not write. Each of the `steps` is a verb and a number of files.
fn foreign_files_sentence(start: &str, steps: [(&str, u64); 3]) -> Option<String> {
    let steps = steps.iter().filter(|(_, files)| *files > 0);
    let parts: Vec<String> = steps.map(|(verb, files)| format!("{verb} {}", count(*files, "file", "files"))).collect();
    (!parts.is_empty()).then(|| format!("{start} {} that Fluvial did not write", parts.join(" and ")))
}

/// Remarks for a result or a plan about tables that need the user's attention.
fn table_remarks(changes: &Changes) -> Vec<String> {
    let needed = changes.removed + changes.doubtful;
    let doubtful =
        format!("files have left tables at the source and stay in the copy until a sync has --max-delete {needed}");
    let stopped =
        format!("tables get no files, because they have commits that Fluvial did not write: {DELETE_FOREIGN}");
    let foreign = format!(
        "files that Fluvial did not write are inside tables or marked directories, where readers see them: {DELETE_FOREIGN}"
    );
    let of_others = if changes.stopped_tables > 0 {
        (changes.stopped_tables, stopped)
    } else {
        (changes.foreign_in_tables, foreign)
    };
    let all = [(changes.doubtful, doubtful), of_others].into_iter().filter(|(files, _)| *files > 0);
    all.map(|(files, what)| format!("{} {what}", number(files))).collect()
}

/// Builds the notes for a dry run's plan: on files that Fluvial did not write, postponed removals, and tables. `failed`
/// is the number of files that are already known to fail.
pub(super) fn plan_remarks(plan: &Changes, failed: u64) -> Vec<String> {
    let held_back = format!("{} would not be removed until every file is copied", count(plan.removed, "file", "files"));
    let doubtful_files = if plan.alike > 0 { plan.compared.saturating_sub(plan.alike) } else { plan.taken_over };
    let steps = [
        ("replace", plan.replaced_foreign),
        ("remove", plan.removed_foreign),
        ("compare, and then take over or replace,", plan.taken_over.min(doubtful_files)),
    ];
    let mut remarks = Vec::from_iter(foreign_files_sentence("the real run would", steps));
    remarks.extend((failed > 0 && plan.removed > 0).then_some(held_back));
    remarks.extend(table_remarks(plan));
    remarks
}

/// Lists up to five tables that cannot be relocated, each with its reason. `None` if there are none.
pub(super) fn table_problems(state: &State<'_>) -> Option<String> {
    let mut problems =
        state.status.tables.iter().filter_map(|table| Some(format!("{:?} ({})", table.path, table.problem.as_ref()?)));
    let first_five = problems.by_ref().take(5).collect::<Vec<_>>().join(", ");
    if first_five.is_empty() {
        return None;
    }
    let ellipsis = if problems.next().is_some() { ", …" } else { "" };
    Some(first_five + ellipsis)
}

/// Why a cutover must not switch, if some of its tables cannot be relocated.
pub(super) fn table_refusal(state: &State<'_>) -> Option<(Reason, String)> {
    let options = state.action.cutover();
    if !options.relocate_tables || options.allow_left_out {
        return None;
    }
    let problems = table_problems(state)?;
    let advice = "mend them at the source, or relocate only the others with --allow-left-out";
    Some((Reason::NotRelocated, format!("these tables cannot be relocated: {problems}; {advice}")))
}

/// Why the cutover that a dry run has planned would stop, if the plan leaves entries out.
pub(super) fn left_out_refusal(state: &State<'_>) -> Option<(Reason, String)> {
    let MigrateAction::Cutover(options) = state.action else { return None };
    let left_out = state.status.operation.report.as_ref()?.unsupported().filter(|_| !options.allow_left_out)?;
    let advice = "rename or move them at the source, or cut over without them with --allow-left-out";
    Some((Reason::LeftOut, format!("the source has entries that are not copied ({}); {advice}", left_out.line())))
}
