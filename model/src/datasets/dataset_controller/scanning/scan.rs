//! ③⑧ Assigns the scan of a dataset's sources, and records its result. [`rescan`] decides when a scan is due.
//!
//! Invariants: one cluster at a time scans, and the next is tried only after the previous one has failed; a version is
//! replaced only by one that a scan has found.

use std::collections::BTreeSet;

use fluvial_base::copies::transfer::FIRST_PAGE;
use fluvial_base::reporting::problem::UNEXPECTEDLY_EMPTY;
use fluvial_base::reporting::reason::Reason;
use fluvial_base::storage::backends::Backend;
use fluvial_kinds::kinds::data::dataset::history::{KnownDigests, listing_hash};
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetSpec, DatasetStatus, scanned};
use fluvial_kinds::meta::ConditionStatus;
use jiff::Timestamp;

use super::{eligible, first_sync, scanners};
use crate::copies::versions::{self, Found};
use crate::datasets::dataset_controller::caching::{runtimes, writes};
use crate::datasets::dataset_controller::context::{Inputs, Plan, WorkById, condition, report};
use crate::datasets::dataset_controller::rescan;
use crate::protocol::desired::{Endpoint, ScanWork, Work};
use crate::protocol::preconditions::FolderCheck;
use crate::protocol::report::{Report, ScanReport, Totals, Version};
use crate::routing::route;
use crate::tenancy::folders;

/// The reason of the `Scanned` condition while no result is known.
const WAITING: &str = "Waiting";

/// How far the running scan has come, by the agents' reports.
enum Outcome<'a> {
    /// A cluster has listed the sources and built their manifest.
    Scanned { cluster: String, version: &'a Version, report: &'a ScanReport },
    /// Sources that had files have none, as when their volume is not mounted.
    UnexpectedlyEmpty,
    /// The first scan has listed the sources without reading their metadata, and a sync is to complete the version.
    Listed { cluster: String, totals: Totals, report: &'a ScanReport },
    /// A cluster has the scan and has not reported yet. The notes include why earlier clusters failed.
    Running { notes: Vec<String> },
    /// Every cluster that may scan has failed or is refused.
    Failed { notes: Vec<String>, is_denied: bool },
    /// No cluster that could scan is connected.
    Unassigned,
}

/// Lists the sources if that has not been done for this generation of the spec, or if a rescan is requested or due.
pub(crate) fn plan(inputs: &Inputs<'_>, next: &mut Plan) {
    let dataset = inputs.dataset;
    // A dataset of objects in an engine's memory has no files. It gets an empty version, so that it can be mounted and
    // placed like any other.
    let holds_objects = runtimes::holds_objects(&next.status);
    let engine = next.status.engines.iter().find(|engine| engine.source || holds_objects).cloned();
    if engine.is_none()
        && let Some(unsupported) = dataset.spec.unsupported_mount()
    {
        let message = format!("{unsupported}; or create a runtime whose engine mounts it");
        return not_scanned(inputs, &mut next.status, scanned::UNSUPPORTED, &message);
    }
    let sources =
        if engine.is_some() && !holds_objects { vec![Endpoint::engine()] } else { route::mount_endpoints(dataset) };
    if sources.is_empty() && !holds_objects {
        next.status.observed_generation = dataset.metadata.generation;
        return not_scanned(inputs, &mut next.status, scanned::NO_MOUNTS, "the dataset has no mounts");
    }

    // If a scan is due, choose the clusters that may run it. A source behind an engine is scanned where the engine
    // runs.
    let Some(request) = rescan::request(dataset, inputs.now) else { return };
    next.status.scan.begin();
    let clusters = match &engine {
        Some(engine) if engine.ready => Ok(vec![engine.cluster.clone()]),
        Some(engine) => {
            if !has_current_version(dataset, &next.status) {
                let message = format!("waiting for {}: {}", engine.name, engine.message);
                not_scanned(inputs, &mut next.status, WAITING, &message);
            }
            return;
        }
        None => scanners::in_order(inputs, &sources),
    };

    // Build the assignment, try the clusters in turn, and record how far the scan has come.
    let changes = if engine.is_some() { None } else { rescan::partial(dataset, &next.status, inputs.now) };
    let has_digests = has_current_version(dataset, &next.status) && next.status.digested;
    let leaves_objects = first_sync::leaves_objects(inputs, &next.status);
    let scan = ScanWork {
        dataset: dataset.work_key(),
        generation: dataset.metadata.generation,
        // The report of a partial scan must not answer a full one that becomes due meanwhile.
        request: if changes.is_some() { request + "/partial" } else { request },
        sources,
        allow_empty: writes::access(&dataset.spec.access_modes) != writes::WriteAccess::None,
        current_root: if has_digests { next.status.root.clone() } else { None },
        known_digests: digests_at_sources(&next.status).map(|known| (known, next.status.observed_generation)),
        changes,
        stops_after: leaves_objects.then_some(FIRST_PAGE),
        is_first: next.status.root.is_none() && next.status.versions.is_empty(),
        folders: FolderCheck::default(),
    };
    let outcome = match clusters {
        Ok(clusters) => assign(inputs, next, &scan, clusters),
        Err(refusal) => Outcome::Failed { notes: vec![refusal], is_denied: false },
    };
    record(inputs, next, &scan, outcome);
}

/// Whether the dataset has a version that was listed from the sources in its current spec.
fn has_current_version(dataset: &Dataset, status: &DatasetStatus) -> bool {
    status.observed_generation == dataset.metadata.generation && status.root.is_some()
}

/// The digests of the files that the sources had when they were last listed, if any are known.
fn digests_at_sources(status: &DatasetStatus) -> Option<KnownDigests> {
    let version = status.version_at_sources().filter(|version| !version.lacks_manifest)?;
    let known = if version.number == status.version { status.digests()? } else { version.digests() };
    // Return `None` if no file has a digest and the root is merely the listing, which is computed without digests.
    (known.missing < version.files || listing_hash(&known.root) != version.listing).then_some(known)
}

/// Assigns the scan to each cluster in turn, and stops at the first cluster that has not failed permanently.
fn assign<'a>(inputs: &'a Inputs<'_>, next: &mut Plan, scan: &ScanWork, clusters: Vec<String>) -> Outcome<'a> {
    let dataset = inputs.dataset;
    let accepts_any_source = rescan::accepts_any_source(dataset);
    let mut notes = Vec::new();
    let mut is_denied = false;
    for cluster in clusters {
        let folders = FolderCheck {
            accepts_move: accepts_any_source,
            copies: folders::copies_nearby(dataset, &cluster, inputs.clusters),
            ..folders::check(dataset, &cluster, inputs.clusters)
        };
        let work = Work::Scan(ScanWork { folders, ..scan.clone() });
        next.assignments.insert((cluster.clone(), WorkById(work.clone())));
        let current_report = match report(inputs, &cluster, &work) {
            Some(Report::Scan(report)) if report.generation == scan.generation && report.request == scan.request => {
                Some(report)
            }
            _ => None,
        };
        match current_report {
            Some(report @ ScanReport { found: Some(version), .. }) => {
                if version.totals.files == 0 && rescan::expects_files(dataset) && !accepts_any_source {
                    return Outcome::UnexpectedlyEmpty;
                }
                return Outcome::Scanned { cluster, version, report };
            }
            Some(ScanReport { problem: Some(problem), .. }) => {
                notes.push(format!("{cluster}: {}: {}", problem.reason, problem.message));
                is_denied |= problem.reason == Reason::AccessDenied;
                let is_unreachable = problem.reason == Reason::Unreachable;
                // Stay with a cluster that is retrying, unless another cluster may reach a server that it cannot.
                if problem.retrying
                    && !(is_unreachable && may_be_reachable_elsewhere(inputs, &next.status, scan, &cluster))
                {
                    break;
                }
            }
            Some(report @ ScanReport { listed: Some(totals), .. }) if next.status.root.is_none() => {
                return Outcome::Listed { cluster, totals: *totals, report };
            }
            _ => {
                notes.push(format!("{cluster} is scanning the sources"));
                return Outcome::Running { notes };
            }
        }
    }
    if notes.is_empty() { Outcome::Unassigned } else { Outcome::Failed { notes, is_denied } }
}

/// Whether another cluster should try a server that `cluster` cannot reach. Some servers are reachable from some
/// clusters only.
///
/// The answer is no while the cluster that last listed the sources is still eligible, because the server is then more
/// likely to be down.
fn may_be_reachable_elsewhere(inputs: &Inputs<'_>, status: &DatasetStatus, scan: &ScanWork, cluster: &str) -> bool {
    if scan.sources.iter().any(|source| source.uri.is_local()) {
        return false;
    }
    match &status.source_cluster {
        None => true,
        Some(last) => last != cluster && (eligible::is_avoided(inputs, last) || !inputs.scope().may_choose(last)),
    }
}

/// Writes a scan's outcome to the dataset's status, and withdraws the scan assignments if the scan has ended.
fn record(inputs: &Inputs<'_>, next: &mut Plan, scan: &ScanWork, outcome: Outcome<'_>) {
    let dataset = inputs.dataset;
    let status = &mut next.status;
    let has_ended = matches!(outcome, Outcome::Scanned { .. } | Outcome::UnexpectedlyEmpty);
    match outcome {
        Outcome::Scanned { cluster, version, report } => {
            // Record the time at which the scan listed the sources, not the time at which it finished reading their
            // metadata. A sync that began in between then counts as having the newer listing.
            let listed_time = rescan::reading_metadata_since(dataset).unwrap_or(inputs.now);
            record_version(inputs, status, cluster, version, report);
            finish(dataset, status, scan, listed_time);
        }
        Outcome::UnexpectedlyEmpty => {
            finish(dataset, status, scan, inputs.now);
            not_scanned(inputs, status, scanned::SOURCE_UNREADABLE, UNEXPECTEDLY_EMPTY);
            condition(inputs, status, rescan::AWAITING_FILES, ConditionStatus::True, "Empty", UNEXPECTEDLY_EMPTY);
        }
        Outcome::Listed { cluster, totals, report } => {
            first_sync::record_listing(inputs, status, cluster, totals, report)
        }
        Outcome::Failed { mut notes, is_denied } => {
            status.scan.fail();
            if is_denied {
                notes.extend(missing_credentials(dataset));
            }
            notes.extend(misspelt_options(&dataset.spec));
            not_scanned(inputs, status, scanned::SOURCE_UNREADABLE, &notes.join("; "));
        }
        Outcome::Running { notes } => {
            let is_folder_away = false;
            show_wait(inputs, status, &notes.join("; "), is_folder_away);
        }
        Outcome::Unassigned if let Some(advice) = scanners::upgrade_advice(inputs, &scan.sources) => {
            let is_folder_away = true;
            show_wait(inputs, status, &advice, is_folder_away);
        }
        Outcome::Unassigned => {
            let folder_clusters = folders::clusters(dataset, inputs.clusters, &BTreeSet::new()).unwrap_or_default();
            if let Some(cluster) = folder_clusters.first() {
                let message = format!("waiting for cluster {cluster}, which has the dataset's folder");
                let is_folder_away = true;
                show_wait(inputs, status, &message, is_folder_away);
            } else {
                let is_any_avoided = inputs.clusters.keys().any(|name| eligible::is_avoided(inputs, name));
                let remark = if is_any_avoided { " and is neither tainted nor drained" } else { "" };
                let message = format!("waiting for a Ready cluster that can read the mounts{remark}");
                let is_folder_away = false;
                show_wait(inputs, status, &message, is_folder_away);
            }
        }
    }
    if has_ended {
        next.assignments.retain(|(_, work)| !matches!(work.0, Work::Scan(_)));
    }
}

/// Makes the scanned version the current one. If the sources are unchanged, the current version and its digests are
/// kept.
fn record_version(
    inputs: &Inputs<'_>,
    status: &mut DatasetStatus,
    cluster: String,
    version: &Version,
    report: &ScanReport,
) {
    let dataset = inputs.dataset;
    let had_version = has_current_version(dataset, status);
    let is_unchanged = had_version && [&status.scanned_root, &status.root].contains(&&Some(version.root.clone()));
    if !is_unchanged {
        if report.has_rewrites {
            versions::record_rewrite(status);
        }
        let listed_as = report.listed_as.as_deref();
        let cause = rescan::cause(dataset);
        versions::make_current(status, &Found { manifest: version, listed_as, cause, time: inputs.now });
    }
    status.observed_generation = dataset.metadata.generation;

    // Record what else the scan has found.
    status.scanned_root = Some(version.root.clone());
    let number = status.version_at_sources().map(|scanned_version| scanned_version.number);
    if let Some(scanned_version) = status.versions.iter_mut().find(|version| Some(version.number) == number) {
        if report.known_digests.is_some() {
            scanned_version.known_digests.clone_from(&report.known_digests);
        }
        // Programs name a model's commit, so a version keeps it when the branch moves without changing its files.
        if report.commit.is_some() && (!is_unchanged || scanned_version.commit.is_none()) {
            scanned_version.commit.clone_from(&report.commit);
        }
    }
    status.top_mode = report.top_mode;
    status.report.clone_from(&report.files);
    status.source_cluster = Some(cluster.clone());
    folders::record(dataset, status, &cluster, &report.folders);

    // Update the conditions. Sources have newly appeared if the scan before their first version had failed.
    let has_appeared = !had_version && rescan::failure(status).is_some();
    let separator = if report.skipped.is_empty() { "" } else { "; " };
    let message = format!("listed by {cluster}{separator}{}", report.skipped);
    condition(inputs, status, scanned::CONDITION, ConditionStatus::True, "Listed", &message);
    await_files(inputs, status, has_appeared, !is_unchanged);
}

/// Ends the scan. After a partial scan the status keeps the time of the last full one.
fn finish(dataset: &Dataset, status: &mut DatasetStatus, scan: &ScanWork, listed_time: Timestamp) {
    let is_partial = scan.changes.is_some();
    status.scan.full_scan_time = if is_partial { status.scan.full_scan_time.or(status.scanned_time) } else { None };
    status.scanned_time = Some(listed_time);
    status.scan.finish(rescan::requested(dataset));
}

/// Sets the `Scanned` condition to false, with a message that says what the scan waits for.
///
/// If the dataset has a valid version, this is done only for a user who has asked for the scan, and only if the
/// folder's cluster is disconnected (`is_folder_away`) or the condition still shows an earlier failure.
///
/// A user who has asked for the scan must see this message, and not the failure of an earlier scan.
fn show_wait(inputs: &Inputs<'_>, status: &mut DatasetStatus, message: &str, is_folder_away: bool) {
    let user_needs_it =
        rescan::is_requested_by_user(inputs.dataset) && (is_folder_away || rescan::failure(status).is_some());
    if user_needs_it || !has_current_version(inputs.dataset, status) {
        not_scanned(inputs, status, WAITING, message);
    }
}

/// Sets the `Scanned` condition to false.
fn not_scanned(inputs: &Inputs<'_>, status: &mut DatasetStatus, reason: &str, message: &str) {
    condition(inputs, status, scanned::CONDITION, ConditionStatus::False, reason, message);
}

/// Advice for the user if a bucket is read without credentials.
fn missing_credentials(dataset: &Dataset) -> Option<String> {
    let (_, uri) = dataset.readable_sources().into_iter().find(|(source, uri)| {
        uri.backend().is_some_and(Backend::takes_agent_credentials)
            && source.encrypt_options.is_empty()
            && !source.options.contains_key(fluvial_kinds::sources::lending::OPTION)
    })?;
    Some(format!(
        "no credentials were given for {uri}: use those of the agent's machine with --option credentials=agent, or give \
         keys with --secret-option KEY=VALUE"
    ))
}

/// Messages about misspelt options, which are likely causes of a failed scan. They are repeated here because users of a
/// member cluster never see the warnings of the hub's API.
fn misspelt_options(spec: &DatasetSpec) -> BTreeSet<String> {
    let plain = spec.mounts.iter().flat_map(|mount| mount.options.keys()).chain(spec.shared_options.keys());
    let secret = spec.mounts.iter().flat_map(|mount| &mount.encrypt_options).chain(&spec.shared_encrypt_options);
    plain
        .chain(secret.map(|option| &option.name))
        .map(String::as_str)
        .filter_map(fluvial_kinds::sources::dialect::misspelling)
        .collect()
}

/// Updates the condition that makes the sources be polled. Sources that were empty or missing are polled until they
/// have files and two scans agree, because the first scan that finds files probably sees only part of an upload.
fn await_files(inputs: &Inputs<'_>, status: &mut DatasetStatus, has_appeared: bool, has_changed: bool) {
    let (reason, message) = if status.files == 0 && !runtimes::holds_objects(status) {
        ("Empty", "the sources have no files yet and are scanned periodically")
    } else if has_appeared || (has_changed && rescan::awaiting_files_since(status).is_some()) {
        ("Filling", "files have appeared; the sources are scanned until they stop changing")
    } else {
        status.conditions.retain(|condition| condition.kind != rescan::AWAITING_FILES);
        return;
    };
    condition(inputs, status, rescan::AWAITING_FILES, ConditionStatus::True, reason, message);
}
