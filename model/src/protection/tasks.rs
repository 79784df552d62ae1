//! ③ The operations that keep a rule's copies complete, current and intact, and what becomes of their results.

use jiff::{SignedDuration, Timestamp};

use super::choice::{self, Choice};
use super::context::{Request, Start, State, Urgency, recency, supplies};
use crate::backoff::Backoff;
use crate::kinds::copyrule::FOR_RULE;
use crate::kinds::datamigrate::RECENTLY_REMOVED;
use crate::kinds::dataset::history::Version;
use crate::kinds::dataset::{CopyTask, Peak};
use crate::kinds::{
    DataEnd, DataMigrate, DataMigrateSpec, DatasetRef, DatasetStatus, Home, HomeState, MigrateMode, Operation as _,
    OperationPhase, StorageRef,
};
use crate::manifest::short_hash;
use crate::report::Problem;
use crate::uri::Uri;

const BACKOFF: Backoff = Backoff::new(std::time::Duration::from_secs(2), std::time::Duration::from_mins(10));
/// How long an operation may be held up before it gives its slot to others. A mirror loses nothing by that.
const PATIENCE: SignedDuration = SignedDuration::from_secs(30);
/// How long a Storage is avoided after it has failed a dataset.
const AVOIDANCE: SignedDuration = SignedDuration::from_hours(6);
/// For this long, the removals of several passes count together.
const REMOVAL_WINDOW: SignedDuration = SignedDuration::from_hours(6);
/// This many files may be replaced in one pass, however few the dataset has.
const FEW_FILES: u64 = 4;
/// No limit, in a number that JSON's readers keep exact.
const UNLIMITED: u64 = (1 << 53) - 1;
const TTL_SECONDS: i64 = 3600;
/// From this many failures in a row, a rule needs a user.
const STALLED_AFTER: u32 = 3;
/// The reasons for which a pass refuses a change of the source.
const REFUSALS: [&str; 3] = ["TooManyDeletions", Problem::TOO_MANY_REPLACEMENTS, Problem::SOURCE_EMPTY];

/// What a copy needs next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    /// Whatever the sources have now.
    Source,
    Version(u64),
    Verification,
}

/// How a chosen Storage stands.
pub(super) struct CopyState {
    pub(super) storage: String,
    /// It has the common version and all that are kept.
    pub(super) is_complete: bool,
    /// What keeps it from that, unless it is away, and whether that needs a user.
    pub(super) problem: Option<(String, bool)>,
}

fn operation<'a>(state: &State<'a>, task: &CopyTask) -> Option<&'a DataMigrate> {
    state.inputs.operations.iter().copied().find(|operation| operation.metadata.name == task.operation)
}

fn fail(task: &mut CopyTask, (reason, message): (&str, &str), version: u64, now: Timestamp) {
    task.retry_time = now.checked_add(BACKOFF.delay_after(task.failures)).ok();
    (task.failures, task.failed_version) = (task.failures.saturating_add(1), version);
    (task.reason, task.message) = (reason.to_owned(), message.to_owned());
}

/// Takes the results of the operations that have ended.
pub(super) fn collect(state: &mut State<'_>) {
    let (now, version) = (state.inputs.now, state.status().version);
    let mut tasks = std::mem::take(&mut state.protection.tasks);
    for task in tasks.iter_mut().filter(|task| task.running) {
        let found = operation(state, task);
        let status = found.and_then(|operation| operation.operation_status());
        match found.map(|operation| operation.phase()) {
            Some(phase) if !phase.is_final() => continue,
            Some(OperationPhase::Complete) => {
                state.has_read_source |= task.reads_source;
                *task = CopyTask {
                    storage: task.storage.clone(),
                    operation: task.operation.clone(),
                    runs: task.runs,
                    ..CopyTask::default()
                };
            }
            Some(OperationPhase::Failed) if let Some(status) = status => {
                fail(task, (&status.reason, &status.message), version, now)
            }
            // If it was cancelled here, the failure is counted already.
            _ if task.retry_time.is_some() => {}
            _ => fail(task, ("Cancelled", "its operation was cancelled or deleted"), version, now),
        }
        task.running = false;
    }
    state.protection.tasks = tasks;
}

/// Cancels the operations that lead nowhere, and forgets the Storages that are no longer chosen.
fn prune(state: &mut State<'_>, chosen: &[String]) {
    let (inputs, version) = (state.inputs, state.status().version);
    let mut tasks = std::mem::take(&mut state.protection.tasks);
    for task in tasks.iter_mut().filter(|task| task.running) {
        let Some(running) = operation(state, task).filter(|operation| !operation.spec.cancel) else { continue };
        let problem = running.operation_status().and_then(|status| status.problem.as_deref());
        let overdue = problem.filter(|it| it.since.checked_add(PATIENCE).is_ok_and(|time| state.has_passed(time)));
        let outage = inputs.storages.get(&task.storage).and_then(|storage| storage.outage());
        let source_absence = state.status().source_absence.as_deref().filter(|_| task.reads_source);
        let why = match (outage.or(source_absence), overdue) {
            _ if !chosen.contains(&task.storage) => ("Cancelled", "the Storage is no longer chosen"),
            (Some(absence), _) => (Problem::UNREACHABLE, absence.message.as_str()),
            (None, Some(problem)) => (problem.reason.as_str(), problem.message.as_str()),
            (None, None) => continue,
        };
        fail(task, why, version, inputs.now);
        state.actions.cancel.push(task.operation.clone());
    }
    tasks.retain(|task| {
        let avoided_until =
            task.retry_time.filter(|_| choice::is_faulty(task)).and_then(|it| it.checked_add(AVOIDANCE).ok());
        task.running || chosen.contains(&task.storage) || avoided_until.is_some_and(|time| !state.has_passed(time))
    });
    state.protection.tasks = tasks;
}

/// The version that all copies are to have: the latest that one of them has, or one that is leaving. A version that is only at the
/// sources, or in other copies, has not passed the limits yet.
fn common_version(state: &State<'_>, chosen: &[String]) -> Option<Version> {
    let status = state.status();
    let is_readable = |version: &&Version| status.homes.iter().any(|home| supplies(home, version));
    let latest = |versions: &mut dyn Iterator<Item = &Version>| {
        versions.filter(is_readable).max_by_key(|it| (it.number == status.version, recency(it), it.number)).cloned()
    };
    let is_leaving = |home: &&Home| !home.rule.is_empty() || state.is_draining(home);
    let homes = chosen.iter().filter_map(|name| state.mirror(name)).chain(status.homes.iter().filter(is_leaving));
    let held = homes.filter(|home| home.state == HomeState::Ready).filter_map(|home| status.version_of(&home.root));
    let ordered = status.current_version().filter(|_| status.rollback.is_some());
    let mut accepted = held.chain(status.version_numbered(state.protection.version)).chain(ordered);
    latest(&mut accepted).or_else(|| latest(&mut status.versions.iter().filter(|_| !can_read_sources(state))))
}

fn can_read_sources(state: &State<'_>) -> bool {
    let status = state.status();
    !state.dataset.sources().is_empty() && status.source_problem().is_none() && status.rollback.is_none()
}

/// The tagged versions, and those in use that a drain would take away, as far as they can be read.
fn kept_versions(state: &State<'_>) -> Vec<Version> {
    let status = state.status();
    let is_wanted = |version: &&Version| {
        let is_at_sources = can_read_sources(state) && status.version_at_sources() == Some(version);
        (!version.tags.is_empty() || state.drained().any(|home| supplies(home, version)))
            && (is_at_sources || status.homes.iter().any(|home| supplies(home, version)))
    };
    status.kept_versions().filter(is_wanted).cloned().collect()
}

/// Records the common version, and the most files that it has had lately.
fn record_version(state: &mut State<'_>, version: Option<&Version>) {
    let (now, protection) = (state.inputs.now, &mut state.protection);
    let Some(version) = version.filter(|version| version.number != protection.version) else { return };
    // Only a user can have allowed more than half to go.
    let holds = |peak: &Peak| {
        (peak.files / 2..peak.files).contains(&version.files) && now.duration_since(peak.time) < REMOVAL_WINDOW
    };
    let earlier =
        protection.peak.map(|peak| if peak.files == protection.files { Peak { time: now, ..peak } } else { peak });
    protection.peak = Some(earlier.filter(holds).unwrap_or(Peak { files: version.files, time: now }));
    protection.previous = if state.has_read_source { protection.version } else { 0 };
    (protection.version, protection.files) = (version.number, version.files);
}

/// Starts what each chosen Storage needs, and says how each stands.
pub(super) fn plan(state: &mut State<'_>, requests: &[Request], choices: &[Choice]) -> Vec<CopyState> {
    let mut chosen: Vec<String> = choices.iter().flat_map(|choice| choice.storages.clone()).collect();
    chosen.sort();
    chosen.dedup();
    prune(state, &chosen);
    let (common, kept) = (common_version(state, &chosen), kept_versions(state));
    record_version(state, common.as_ref());
    let rules_of = |storage: &String| {
        let all = requests.iter().zip(choices).filter(|(_, choice)| choice.storages.contains(storage));
        all.map(|(request, _)| request).collect::<Vec<_>>()
    };
    let mut needs: Vec<Option<Need>> = chosen.iter().map(|name| lack(state, name, common.as_ref(), &kept)).collect();
    let complete: Vec<bool> = needs.iter().map(|need| need.is_none() && common.is_some()).collect();

    let status = state.status();
    let is_behind =
        common.as_ref().is_none_or(|it| it.number != status.version && requests.iter().any(Request::follows));
    if is_behind && status.root.is_some() && can_read_sources(state) {
        for at in readers(state, &chosen, &needs, common.is_some()) {
            needs[at] = Some(Need::Source);
        }
    }

    let mut copies = Vec::new();
    for ((storage, mut need), is_complete) in chosen.iter().zip(needs).zip(complete) {
        let rules = rules_of(storage);
        if is_complete {
            note_complete(state, storage);
        } else {
            let has = state.mirror(storage).map_or(0, |home| home.bytes);
            let bytes = common.as_ref().map_or(state.status().total_bytes, |version| version.bytes);
            state.actions.promised.push((storage.clone(), bytes.saturating_sub(has)));
        }
        let every = rules.iter().filter(|rule| rule.follows()).map(|rule| rule.spec.verify_every()).min();
        if need.is_none() && is_complete && every.is_some_and(|every| is_verification_due(state, storage, every)) {
            need = Some(Need::Verification);
        }
        if let Some(need) = need {
            start(state, storage, rules.first().map_or("", |rule| &rule.name), need);
        }
        let is_routine = is_complete && need != Some(Need::Source);
        let problem = (!is_routine && !is_away(state, storage)).then(|| describe(state, storage, need));
        copies.push(CopyState {
            storage: storage.clone(),
            is_complete: is_complete && !is_away(state, storage),
            problem,
        });
    }
    copies
}

fn is_away(state: &State<'_>, storage: &str) -> bool {
    state.inputs.storages.get(storage).is_none_or(|storage| storage.outage().is_some())
}

/// What a mirror lacks of the versions that other copies have. Tagged ones come first, since it ends with the common one.
fn lack(state: &State<'_>, storage: &str, common: Option<&Version>, kept: &[Version]) -> Option<Need> {
    let (common, home) = (common?, state.mirror(storage));
    let failures = state.task(storage).map_or(0, |task| task.failures);
    // If a repair fails, a sync writes the files again.
    if home.is_some_and(|home| home.state == HomeState::Damaged && home.claim.conflict.is_none()) && failures == 0 {
        return Some(Need::Verification);
    }
    let has_common =
        home.is_some_and(|home| home.absence.is_none() && common.roots().any(|root| home.is_ready_with(root)));
    let lacking = kept.iter().find(|it| it.number != common.number && !home.is_some_and(|home| supplies(home, it)));
    match lacking {
        // A tagged version that cannot be copied must not hold up the others.
        Some(version) if failures == 0 || has_common => Some(Need::Version(version.number)),
        _ => (!has_common).then_some(Need::Version(common.number)),
    }
}

/// The copies that may read the sources now. That is one, and only while the others need nothing of the version that it has.
fn readers(state: &State<'_>, chosen: &[String], needs: &[Option<Need>], has_common: bool) -> Vec<usize> {
    let task = |at: usize| state.task(&chosen[at]);
    let present = || (0..chosen.len()).filter(|at| !is_away(state, &chosen[*at]));
    let is_failing = |at: &usize| task(*at).is_some_and(|task| task.failures > 0);
    if let Some(at) = present().find(|at| task(*at).is_some_and(|task| task.reads_source && !choice::is_faulty(task))) {
        // A few bad files must not leave the others without any copy.
        let has_bad_files = !has_common && task(at).is_some_and(|task| task.reason == Problem::INCOMPLETE);
        return if has_bad_files { present().collect() } else { vec![at] };
    }
    if present().any(|at| needs[at].is_some() && !is_failing(&at)) {
        return Vec::new();
    }
    // It is always the oldest, since one that was filled from a copy would write every file again.
    let age =
        |at: &usize| state.mirror(&chosen[*at]).and_then(|home| home.keeping.protected_time).unwrap_or(Timestamp::MAX);
    Vec::from_iter(present().filter(|at| needs[*at].is_none()).min_by_key(|at| (is_failing(at), age(at))))
}

/// Forgets the failures of a copy that lacks nothing any more.
fn note_complete(state: &mut State<'_>, storage: &str) {
    let is_current = state.protection.version == state.status().version;
    if let Some(task) = state.protection.tasks.iter_mut().find(|task| task.storage == storage && !task.running) {
        task.runs = 0;
        if is_current && (task.reads_source || REFUSALS.contains(&task.reason.as_str())) {
            *task =
                CopyTask { storage: task.storage.clone(), operation: task.operation.clone(), ..CopyTask::default() };
        }
    }
    let id = state.mirror(storage).map(Home::id);
    for home in state.status_mut().homes.iter_mut().filter(|home| Some(home.id()) == id) {
        home.keeping.protected_time.get_or_insert(home.verified_time);
    }
}

fn is_verification_due(state: &mut State<'_>, storage: &str, every: SignedDuration) -> bool {
    let last = state.mirror(storage).and_then(|home| home.keeping.verified_time.max(home.keeping.protected_time));
    last.and_then(|time| time.checked_add(every).ok()).is_some_and(|time| state.has_passed(time))
}

fn describe(state: &State<'_>, storage: &str, need: Option<Need>) -> (String, bool) {
    let meta = &state.dataset.metadata;
    match (state.task(storage).filter(|task| task.failures > 0), need) {
        (Some(task), Some(_)) if REFUSALS.contains(&task.reason.as_str()) => {
            let namespace = if meta.namespace == "default" { String::new() } else { format!(" -n {}", meta.namespace) };
            let (fact, _) = task.message.split_once("; ").unwrap_or((&task.message, ""));
            let (name, files) = (&meta.name, state.protection.peak.map_or(0, |peak| peak.files));
            let empty =
                if state.status().files == 0 || task.reason == Problem::SOURCE_EMPTY { " --allow-empty" } else { "" };
            let command = format!("fluvial sync {name}{namespace} --to {storage} --max-delete {files}{empty}");
            let version =
                state.mirror(storage).and_then(|home| state.status().version_of(&home.root)).map_or(0, |it| it.number);
            (format!("the copies stay at version {version} ({fact}); if the change is meant, run `{command}`"), true)
        }
        (Some(task), Some(_)) => (
            format!("{storage}: {}: {}", task.reason, task.message),
            task.failures >= STALLED_AFTER || choice::is_faulty(task),
        ),
        (_, None) if !can_read_sources(state) => ("neither its sources nor a copy can be read".to_owned(), true),
        (_, Some(Need::Verification)) => (format!("repairing the copy in {storage}"), false),
        _ => (format!("copying to {storage}"), false),
    }
}

/// Asks for an operation, unless one is running or something speaks against it.
pub(super) fn start(state: &mut State<'_>, storage: &str, rule: &str, need: Need) {
    let (inputs, task) = (state.inputs, state.task(storage).cloned().unwrap_or_default());
    let is_in_the_way = |other: &&DataMigrate| {
        let is_following = other.spec.follow.is_some() && other.targets().any(|target| target == storage);
        // A user's follower keeps its mirror current. It would only be taken back to the common version.
        let is_for_follower = [Need::Source, Need::Version(state.protection.version)].contains(&need);
        let is_active = !other.phase().is_final() && !other.spec.dry_run;
        is_active && (other.spec.mode == MigrateMode::Cutover || (is_following && is_for_follower))
    };
    let is_removing =
        state.status().homes.iter().any(|home| home.storage == storage && home.state == HomeState::Removing);
    let is_asked = state.actions.start.iter().any(|start| start.storage == storage);
    if task.running || is_asked || is_removing || is_away(state, storage) || inputs.operations.iter().any(is_in_the_way)
    {
        return;
    }
    let is_worth_it = REFUSALS.contains(&task.reason.as_str())
        && ((task.reads_source && need != Need::Source) || task.failed_version != state.status().version);
    if !is_worth_it && task.retry_time.is_some_and(|time| !state.has_passed(time)) {
        return;
    }
    // Operations that succeed and still leave the copy incomplete must not follow each other for ever.
    let expected = 2 * u32::try_from(state.status().kept_versions().count()).unwrap_or(u32::MAX / 4) + STALLED_AFTER;
    if task.runs > expected
        && let Some(task) = state.protection.tasks.iter_mut().find(|task| task.storage == storage)
    {
        let why = ("NoProgress", "its operations succeed, and the copy still lacks a version");
        fail(task, why, task.failed_version, inputs.now);
        task.runs = 0;
        task.retry_time = inputs.now.checked_add(BACKOFF.delay_after(u32::MAX)).ok();
        return;
    }
    let is_unprotected =
        !state.status().homes.iter().any(|home| home.state == HomeState::Ready && home.absence.is_none());
    let urgency = match need {
        _ if is_unprotected => Urgency::Unprotected,
        Need::Verification if state.mirror(storage).is_some_and(|home| home.state == HomeState::Ready) => {
            Urgency::Verification
        }
        _ => Urgency::Copy,
    };
    let operation = new_operation(state, storage, rule, need, urgency);
    state.actions.start.push(Start { storage: storage.to_owned(), urgency, operation });
}

fn new_operation(state: &State<'_>, storage: &str, rule: &str, need: Need, urgency: Urgency) -> DataMigrate {
    let (meta, home) = (&state.dataset.metadata, state.mirror(storage));
    let path = || {
        let (base, uri) =
            (Uri::parse(&state.inputs.storages.get(storage)?.spec.uri).ok()?, Uri::parse(&home?.uri).ok()?);
        Some(uri.path().strip_prefix(base.path())?.trim_matches('/').to_owned())
    };
    let dataset = DatasetRef { name: meta.name.clone(), ..DatasetRef::default() };
    let target = StorageRef { name: storage.to_owned(), path: path().unwrap_or_default() };
    let mut spec = DataMigrateSpec {
        from: DataEnd { dataset: Some(dataset), ..DataEnd::default() },
        to: DataEnd { storage: Some(target), ..DataEnd::default() },
        mode: MigrateMode::Sync,
        // Nobody has asked for other people's files at that path to be replaced.
        keep_foreign: home.is_none(),
        priority: (urgency == Urgency::Verification).then_some(-1),
        ttl_seconds_after_finished: Some(TTL_SECONDS),
        ..DataMigrateSpec::default()
    };
    let files = home.map_or(0, |home| home.files);
    let limit = (files > 0).then(|| (files / 2).max(FEW_FILES));
    let previous = state.status().version_numbered(state.protection.previous);
    match need {
        Need::Source => spec.max_replace = limit,
        // The pass that brought it may have listed more changes than the scan before it.
        Need::Version(number)
            if number == state.protection.version
                && previous.zip(home).is_some_and(|(it, home)| it.has_root(&home.root)) =>
        {
            (spec.version, spec.max_delete, spec.max_replace) = (number.to_string(), Some(UNLIMITED), limit);
        }
        Need::Version(number) => {
            (spec.version, spec.max_delete, spec.allow_empty) = (number.to_string(), Some(UNLIMITED), true)
        }
        Need::Verification => (spec.mode, spec.repair, spec.keep_foreign) = (MigrateMode::Verify, true, false),
    }
    let unique = short_hash(&format!("{} {storage} {}", meta.uid, state.inputs.now), 8);
    let name = format!("{:.40}-{}-{unique}", meta.name, if rule.is_empty() { "drain" } else { "protect" });
    let mut operation = DataMigrate::new(&meta.namespace, &name, spec);
    operation.metadata.annotations.insert(FOR_RULE.to_owned(), rule.to_owned());
    let removed = state.protection.peak.map_or(0, |peak| peak.files.saturating_sub(files));
    if need == Need::Source && files > 0 && removed > 0 {
        operation.metadata.annotations.insert(RECENTLY_REMOVED.to_owned(), removed.to_string());
    }
    operation
}

fn task_of<'a>(status: &'a mut DatasetStatus, storage: &str) -> &'a mut CopyTask {
    let tasks = &mut status.protection.get_or_insert_default().tasks;
    let at = tasks.iter().position(|task| task.storage == storage).unwrap_or_else(|| {
        tasks.push(CopyTask { storage: storage.to_owned(), ..CopyTask::default() });
        tasks.len() - 1
    });
    &mut tasks[at]
}

/// Records that an operation was created. Returns the name of the one before it, which is no longer needed.
pub fn started(status: &mut DatasetStatus, start: &Start) -> String {
    let (task, spec) = (task_of(status, &start.storage), &start.operation.spec);
    (task.running, task.retry_time) = (true, None);
    task.reads_source = spec.mode == MigrateMode::Sync && spec.version.is_empty();
    task.runs += u32::from(task.failures == 0);
    std::mem::replace(&mut task.operation, start.operation.metadata.name.clone())
}

/// Records that admission has refused an operation.
pub fn not_admitted(status: &mut DatasetStatus, start: &Start, why: &str, now: Timestamp) {
    let version = status.version;
    fail(task_of(status, &start.storage), ("NotAdmitted", why), version, now);
}
