//! ③ The inputs, the working state and the plan that all modes of a DataMigrate share.

use std::collections::BTreeMap;
use std::num::NonZeroU64;

use fluvial_base::copies::file_report::Summary;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::copyrule::FOR_RULE;
use fluvial_kinds::kinds::data::dataset::history::Cause;
use fluvial_kinds::kinds::data::dataset::{CopyState, Dataset, DatasetCopy, DatasetStatus};
use fluvial_kinds::kinds::data::datasetmount::DatasetMount;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::fleet::link::Link;
use fluvial_kinds::kinds::operations::datamigrate::action::MigrateAction;
use fluvial_kinds::kinds::operations::datamigrate::{DataMigrate, DataMigrateStatus, DryRunRefusal, MigrateMode};
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::uri::Uri;
use jiff::Timestamp;

use super::order::Peer;
use crate::copies::overlaps::Registry;
use crate::copies::versions::{self, Found, shared_root};
use crate::copies::{copy_state, cutover, kept, records};
use crate::datasets::dataset_controller::scanning::first_sync;
use crate::datasets::dataset_controller::{derive_size_texts, hold};
use crate::operations::chosen_version::Chosen;
use crate::operations::dependency::DependencyState;
use crate::protocol::desired::{Follows, MigrateWork, Pass, Relay, ServeWork};
use crate::protocol::report::{MigrateReport, ServeReport, Version};
use crate::protocol::watch::WatchReport;
use crate::routing::relays::Path;
use crate::routing::route::{self, Source};
use crate::tenancy::budget::Cost;
use crate::tenancy::residency::Scope;

/// The inputs for reconciling a migration.
#[derive(Debug, Clone, Copy)]
pub struct Inputs<'a> {
    pub operation: &'a DataMigrate,
    pub dataset: Option<&'a Dataset>,
    pub storages: &'a BTreeMap<String, Storage>,
    pub clusters: &'a BTreeMap<String, Cluster>,
    /// The mounts of the dataset.
    pub mounts: &'a [&'a DatasetMount],
    /// The clusters whose pods may have the dataset mounted as a volume.
    pub volumes: &'a [&'a str],
    pub links: &'a BTreeMap<String, Link>,
    /// The name of another operation on the same dataset that must run before this one.
    pub earlier: Option<&'a str>,
    /// The dataset's other unfinished DataMigrates.
    pub peers: &'a [Peer<'a>],
    /// The current assignment: cluster and work.
    pub assigned: Option<(&'a str, &'a MigrateWork)>,
    /// The assigned agent's report.
    pub report: Option<&'a MigrateReport>,
    /// The report of the agent that relays the sources.
    pub served: Option<&'a ServeReport>,
    /// The agents' reports on the dataset's watches and polls.
    pub watches: &'a [ReportedWatch<'a>],
    /// The state of the dependency, if the migration runs after another operation.
    pub dependency_state: Option<&'a DependencyState>,
    /// The sources, copies and repositories near the target, for the overlap check when a pass begins.
    pub registry: &'a Registry,
    pub now: Timestamp,
}

/// An agent's latest report on one watch or poll.
#[derive(Debug, Clone, Copy)]
pub struct ReportedWatch<'a> {
    pub cluster: &'a str,
    /// The id of the assignment.
    pub id: &'a str,
    pub report: &'a WatchReport,
}

impl<'a> Inputs<'a> {
    /// The grants that decide which clusters and Storages the operation's namespace may use.
    pub(super) fn scope(&self) -> Scope<'a> {
        Scope::of(&self.registry.grants, &self.operation.metadata)
    }

    /// Returns the network path between the cluster `executor`, which runs a pass, and the relay cluster through which
    /// it reads. `None` if the pass has no relay.
    pub(super) fn path(&self, relay: Option<&Relay>, executor: &str) -> Option<Path> {
        Some(Path::current(&relay?.cluster, executor, self.clusters, self.scope()))
    }
}

/// The desired state after this step.
#[derive(Debug, Clone, PartialEq)]
pub struct Plan {
    pub status: DataMigrateStatus,
    /// The desired assignment and its cluster.
    pub assignment: Option<(String, MigrateWork)>,
    /// The relay agent's cluster and assignment.
    pub serving: Option<(String, ServeWork)>,
    /// The dataset's next status, if it changes: written in the same transaction as the operation's.
    pub dataset: Option<DatasetStatus>,
    /// The cost of the pass that begins with this step, if one does.
    pub charge: Option<Cost>,
    /// Whether no partial output remains to be removed, so that the operation may be deleted.
    pub remove_finalizer: bool,
}

/// What the controller does after a decision.
#[derive(Debug, PartialEq)]
pub(super) enum Next {
    /// No agent has anything to do: the operation waits or has ended.
    Idle,
    Assign(String, Box<MigrateWork>),
    /// A pass has ended, so the controller chooses the next pass in the same step.
    Continue,
}

/// The inputs of one reconcile step, and the statuses that the step edits.
pub(super) struct State<'a> {
    pub(super) inputs: Inputs<'a>,
    pub(super) action: MigrateAction<'a>,
    pub(super) status: DataMigrateStatus,
    /// A working copy of the dataset's status, which this step may edit.
    pub(super) dataset_status: DatasetStatus,
    /// The version that a pass beginning in this step copies instead of the sources' current contents.
    pub(super) chosen: Option<Chosen>,
    pub(super) charge: Option<Cost>,
    /// The operation is only waiting for the sources to be listed.
    pub(super) awaits_listing: bool,
}

impl<'a> State<'a> {
    /// Begins a step with working copies of the operation's and the dataset's statuses.
    pub(super) fn new(inputs: &Inputs<'a>) -> Self {
        let mut status = inputs.operation.status.clone().unwrap_or_default();
        status.operation.observed_generation = inputs.operation.metadata.generation;
        // Ignore a dataset that has the same name as the assigned work's dataset, but was created later.
        let is_assigned_dataset =
            |dataset: &&Dataset| inputs.assigned.is_none_or(|(_, work)| work.dataset.uid == dataset.metadata.uid);
        let dataset = inputs.dataset.filter(is_assigned_dataset);
        let dataset_status = dataset.and_then(|dataset| dataset.status.clone()).unwrap_or_default();
        Self {
            inputs: Inputs { dataset, ..*inputs },
            action: inputs.operation.spec.action(),
            status,
            dataset_status,
            chosen: None,
            charge: None,
            awaits_listing: false,
        }
    }

    /// Turns the edited statuses and the next action into the step's plan. The dataset's status is included only if it
    /// has changed.
    pub(super) fn into_plan(mut self, next: Next) -> Plan {
        let assignment = if let Next::Assign(cluster, work) = next { Some((cluster, *work)) } else { None };
        self.mark_pass(assignment.as_ref().map(|(_, work)| work));
        self.mark_first_sync(assignment.as_ref().map(|(_, work)| work));
        self.status.operation.data_left_out = self.data_left_out();
        let before = self.inputs.dataset.and_then(|dataset| dataset.status.as_ref());
        Plan {
            serving: assignment.as_ref().and_then(|(executor, work)| serving(&self.inputs, work, executor)),
            assignment,
            charge: self.charge,
            dataset: Some(self.dataset_status).filter(|after| before.is_some_and(|before| before != after)),
            remove_finalizer: self.status.operation.phase.is_final(),
            status: self.status,
        }
    }

    /// How many entries with data the last pass of a sync or migration has left out; with several targets, the most at
    /// any of them. A cutover has none, because it fails unless the user has accepted them.
    fn data_left_out(&self) -> Option<NonZeroU64> {
        let is_copy = matches!(self.action, MigrateAction::Copy | MigrateAction::Move | MigrateAction::Sync(_));
        if !is_copy || self.inputs.operation.spec.common.dry_run {
            return None;
        }
        // The pass and the scan may have reported the same entries, so their counts are not added.
        let reports = self.status.operation.report.iter().chain(self.status.source_report.as_deref());
        let of_targets = self.status.targets.iter().filter_map(|target| target.data_left_out);
        reports.filter_map(|report| NonZeroU64::new(report.data_left_out())).chain(of_targets).max()
    }

    /// Marks the copy that `work` updates as being written by this operation, and clears that mark from all other
    /// copies.
    ///
    /// The mark is in the Dataset, as tags are. Tagging a version and starting a pass therefore conflict, so whichever
    /// comes second sees the other.
    fn mark_pass(&mut self, work: Option<&MigrateWork>) {
        let name = &self.inputs.operation.metadata.name;
        for copy in &mut self.dataset_status.homes {
            copy.keeping.pass.take_if(|operation| operation == name);
        }
        if let Some(copy) = work
            .filter(|work| work.updates_mirror() || matches!(work.pass, Pass::Import(_)))
            .and_then(|work| self.home_of(work))
        {
            copy.keeping.pass = Some(name.clone());
        }
        // Late writes go to the copy that is the source, which the operation does not name.
        let status = &mut self.dataset_status;
        if work.is_some_and(|work| matches!(work.pass, Pass::LateWrites(_)))
            && let Some(switch) = status.cutover.as_deref()
            && let Some(copy) = status.homes.iter_mut().find(|copy| cutover::is_mirror(switch, copy))
        {
            copy.keeping.pass = Some(name.clone());
        }
    }

    /// Records in the dataset's status whether this sync is about to create the first version of a dataset whose
    /// sources are all buckets or folders.
    fn mark_first_sync(&mut self, work: Option<&MigrateWork>) {
        let DataMigrate { metadata, spec, .. } = self.inputs.operation;
        self.dataset_status.first_sync.take_if(|sync| *sync == metadata.uid);
        // If the first scan has stopped early so that this sync can finish the listing, the sync is recorded even while
        // it waits for a Link's window or its agent. It is not recorded while an earlier operation comes first, because
        // that operation may need a complete scan.
        let is_next = self.inputs.earlier.is_none() && !self.status.operation.phase.is_final();
        let will_list = self.size_is_unknown() && is_next && spec.version.is_empty();
        let reads_sources = self.awaits_listing || will_list || work.is_some_and(|work| work.root.is_none());
        let has_plain_sources = |dataset: &Dataset| {
            route::mount_endpoints(dataset).iter().all(|source| source.uri.is_object_store() || source.uri.is_folder())
        };
        // A sync to several targets waits for a version, so that all of them get the same one.
        let is_sync_to_one_storage =
            spec.mode == MigrateMode::Sync && !self.inputs.operation.fans_out() && spec.to.external_storage.is_none();
        let makes_first_version = self.dataset_status.root.is_none() && reads_sources && !spec.common.dry_run;
        if makes_first_version
            && is_sync_to_one_storage
            && hold::is_active(self.inputs.operation)
            && self.inputs.dataset.is_some_and(has_plain_sources)
        {
            self.dataset_status.first_sync.get_or_insert_with(|| metadata.uid.clone());
        }
    }

    /// Whether the first scan has stopped early, so that [`Self::total_bytes`] and [`Self::total_files`] cover only the
    /// files that it has listed.
    pub(super) fn size_is_unknown(&self) -> bool {
        self.inputs.dataset.is_some_and(first_sync::has_stopped_early)
    }

    /// The size of the version that is to be copied.
    pub(super) fn total_bytes(&self) -> u64 {
        self.chosen.as_ref().map_or(self.dataset_status.total_bytes, |chosen| chosen.version.bytes)
    }

    /// The number of files in the version that is to be copied.
    pub(super) fn total_files(&self) -> u64 {
        self.chosen.as_ref().map_or(self.dataset_status.files, |chosen| chosen.version.files)
    }

    /// Whether the operation copies a chosen version that is not the current one.
    pub(super) fn copies_other_version(&self) -> bool {
        self.status.version.is_some_and(|number| number != self.dataset_status.version)
    }

    /// The dataset, with the changes that this step has made to its status so far.
    pub(super) fn dataset(&self) -> Option<Dataset> {
        self.inputs.dataset.map(|dataset| Dataset { status: Some(self.dataset_status.clone()), ..dataset.clone() })
    }

    /// The Storage that the operation names, or that a cutover from a lost source has chosen.
    pub(super) fn storage(&self) -> Option<&'a Storage> {
        let operation = self.inputs.operation;
        let name = match operation.target() {
            Some(name) => name,
            None if self.action.replaces_lost_source() => self.status.copies.first()?.storage.as_str(),
            None => return None,
        };
        self.inputs.storages.get(name)
    }

    /// The record of the dataset's copy at `uri` in `storage`, whatever its state.
    pub(super) fn copy_at(&self, storage: &Storage, uri: &Uri) -> Option<&DatasetCopy> {
        self.dataset_status.homes.iter().find(|copy| copy.is_in(storage) && copy.uri == uri.to_string())
    }

    /// The record of the dataset's copy that a pass writes to, unless that copy is being removed.
    pub(super) fn home_of(&mut self, work: &MigrateWork) -> Option<&mut DatasetCopy> {
        let storage = self.storage()?;
        let uri = work.target.uri.to_string();
        self.dataset_status
            .homes
            .iter_mut()
            .find(|copy| copy.uri == uri && copy.is_in(storage) && copy.state != CopyState::Removing)
    }

    /// Whether `source` reads one of the dataset's copies rather than the dataset's original sources.
    pub(super) fn is_copy(&self, source: &Source) -> bool {
        let is_in =
            |copy: &DatasetCopy| source.endpoints.iter().all(|endpoint| endpoint.place(&copy.cluster) == copy.place());
        self.dataset_status.homes.iter().any(is_in)
    }

    /// A new catalog entry, without a version yet, for the copy at the target of a pass.
    pub(super) fn new_copy_record(&self, storage: &Storage, work: &MigrateWork) -> DatasetCopy {
        let operation = self.inputs.operation;
        let is_mirror = !operation.spec.mode.makes_new_copy();
        let rule = operation.metadata.annotations.get(FOR_RULE).cloned().unwrap_or_default();
        DatasetCopy {
            rule,
            ..DatasetCopy::new(storage, &work.target.uri, &operation.metadata.uid, is_mirror, self.inputs.now)
        }
    }

    /// Whether the version that a pass has copied is no longer the dataset's current version.
    pub(super) fn is_superseded(&self, work: &MigrateWork, report: &MigrateReport) -> bool {
        // A pass that was given a root copied a fixed version. Any other pass listed the sources itself.
        let (Some(dataset), None) = (self.inputs.dataset, &work.root) else {
            // This pass may itself have given the version a new root, so compare with the reported root too.
            return self.dataset_status.root != work.root
                && self.dataset_status.root.as_ref() != report.version.as_ref().map(|version| &version.root);
        };
        let listed_root = report.result.as_ref().and_then(|result| result.listed_as.as_ref());
        let has_same_contents = self.dataset_status.root.as_ref()
            == report.version.as_ref().map(|version| &version.root)
            || self.dataset_status.scanned_root.as_ref() == listed_root;
        // The last scan takes precedence over the pass if it ran later, or if the pass listed only some paths.
        let was_listed_since = self.dataset_status.scanned_time > Some(work.assigned) || !knows_all(work);

        // The version is superseded if the dataset has other sources now, or a better listing has found other contents.
        route::refreshed_sources(&work.sources, dataset, self.inputs.storages).is_none()
            || (was_listed_since && !has_same_contents)
    }

    /// Returns the manifest under which a complete pass's copy is recorded. It may differ from the reported `manifest`,
    /// so that all copies of one version have the same root hash.
    pub(super) fn share_root(&mut self, work: &MigrateWork, report: &MigrateReport, manifest: &Version) -> Version {
        let result = report.result.as_deref();
        let listed_as = result.and_then(|result| result.listed_as.as_deref());
        let pass = shared_root::Pass {
            operation: &self.inputs.operation.metadata.name,
            source_root: work.root.as_deref().filter(|_| work.without_lost().is_none()),
            has_rewrites: result.is_some_and(|result| result.has_rewrites),
        };
        let copied_version = Found { manifest, listed_as, cause: Cause::Sync, time: self.inputs.now };
        shared_root::share_root(&mut self.dataset_status, &copied_version, pass)
    }

    /// Builds the entry for the version history from a pass's manifest. If the manifest is new and the pass found
    /// rewritten files, first records the rewrite in the dataset's status.
    fn found<'r>(&mut self, report: &'r MigrateReport, manifest: &'r Version) -> Found<'r> {
        if report.result.as_ref().is_some_and(|result| result.has_rewrites)
            && self.dataset_status.version_of(&manifest.root).is_none()
        {
            versions::record_rewrite(&mut self.dataset_status);
        }
        let cause = if self.inputs.operation.spec.mode.makes_new_copy() { Cause::Migration } else { Cause::Sync };
        let listed_as = report.result.as_ref().and_then(|result| result.listed_as.as_deref());
        Found { manifest, listed_as, cause, time: self.inputs.now }
    }

    /// Adds a copied version to the history, without making it the current version.
    pub(super) fn record_version(&mut self, report: &MigrateReport, version: &Version) {
        let found = self.found(report, version);
        versions::record(&mut self.dataset_status, &found);
    }

    /// Makes a copied version the dataset's current version. A pass that has listed the sources also counts as a scan.
    pub(super) fn make_current(&mut self, work: &MigrateWork, report: &MigrateReport, version: &Version) {
        let is_first_version = self.dataset_status.root.is_none();
        let copied_version = self.found(report, version);
        records::make_current(&mut self.dataset_status, &copied_version);
        derive_size_texts(&mut self.dataset_status);
        if let (None, Some(result)) = (&work.root, &report.result)
            && knows_all(work)
        {
            let is_partial = work.follows().is_some_and(Follows::is_partial);
            self.dataset_status.scan.full_scan_time = if is_partial {
                self.dataset_status.scan.full_scan_time.or(self.dataset_status.scanned_time)
            } else {
                None
            };
            self.dataset_status.scanned_root.clone_from(&result.listed_as);
            self.dataset_status.scanned_time = self.dataset_status.scanned_time.max(Some(work.assigned));
            self.dataset_status.report = result.files.unsupported();
            if is_first_version && let Some(dataset) = self.inputs.dataset {
                first_sync::end_scan(
                    dataset,
                    &mut self.dataset_status,
                    &self.inputs.operation.metadata.name,
                    self.inputs.now,
                );
            }
        }
    }

    /// Returns the last scan's report of left-out entries, if the pass read the current version from a copy. That copy
    /// lacks these entries, so the target does too.
    pub(super) fn left_out_by_scan(&self, is_from_copy: bool) -> Option<Summary> {
        self.dataset_status
            .report
            .clone()
            .filter(|scan| is_from_copy && !self.copies_other_version() && scan.left_out > 0)
    }

    /// Adds a note for the user to the operation's status, unless it is there already.
    pub(super) fn note(&mut self, note: impl Into<String>) {
        let note = note.into();
        if !self.status.operation.notes.contains(&note) {
            self.status.operation.notes.push(note);
        }
    }

    /// Adds notes to the operation's status on which version was copied and which source entries it lacks. Returns a
    /// remark on left-out files for the final message.
    ///
    /// The remark is empty if the status has entry counts (`account`), because the final message then names those files
    /// anyway.
    pub(super) fn remarks(&mut self, is_from_copy: bool) -> String {
        let scan_report = self.left_out_by_scan(is_from_copy);
        if let Some(version) = self.status.version.and_then(|number| self.dataset_status.version_numbered(number)) {
            let is_rollback = self.inputs.operation.spec.version.is_empty() && self.dataset_status.rollback.is_some();
            let rollback_clause = if is_rollback { ", to which the dataset is rolled back" } else { "" };
            self.note(format!("this is {}{rollback_clause}", kept::label(version)));
        } else if is_from_copy
            && let Some(remark) = self.status.operation.scan.as_ref().and_then(|scan| scan.remark.clone())
        {
            self.note(remark);
        }

        // The scan's report becomes the operation's, or is shown beside it if the pass has a different one.
        let report = &mut self.status.operation.report;
        if report.is_none() {
            *report = scan_report;
        } else if let Some(scan) = scan_report.filter(|scan| report.as_ref() != Some(scan)) {
            self.status.source_report = Some(Box::new(scan));
        }
        let report = self.status.operation.report.as_ref().filter(|_| self.status.account.is_none());
        report.map(Summary::remark).unwrap_or_default()
    }

    /// Marks the copy that a failed pass has read as damaged, if its files differed from what the catalog records.
    /// Returns a remark for the result message.
    pub(super) fn blame_source(&mut self, work: &MigrateWork, reason: &Reason) -> String {
        let is_source =
            |copy: &&mut DatasetCopy| work.sources.iter().any(|source| source.place(&copy.cluster) == copy.place());
        let Some((source, dataset)) = self.dataset_status.homes.iter_mut().find(is_source).zip(self.inputs.dataset)
        else {
            return String::new();
        };

        // A copy that is being synced, or that serves as a source, may change without being damaged.
        let may_change = source.mirror && (source.keeping.pass.is_some() || dataset.has_source_in(source));
        let should_have_version = work.root.as_ref().is_some_and(|root| source.is_ready_with(root));
        if *reason != Reason::SourceChanged || may_change || !should_have_version {
            return String::new();
        }
        copy_state::distrusted(source);
        format!("; the copy in {} is damaged, so the next run reads another", source.storage)
    }

    /// Whether the user has cancelled or deleted the operation.
    pub(super) fn is_stopping(&self) -> bool {
        self.inputs.operation.spec.common.cancel || self.inputs.operation.metadata.deletion_timestamp.is_some()
    }

    pub(super) fn wait(&mut self, message: String) -> Next {
        self.status.operation.wait(message);
        Next::Idle
    }

    pub(super) fn fail(&mut self, reason: Reason, message: &str) -> Next {
        self.finish(OperationPhase::Failed, reason, message)
    }

    pub(super) fn cancel(&mut self, message: &str) -> Next {
        self.finish(OperationPhase::Cancelled, Reason::Cancelled, message)
    }

    /// Records why the run that a dry run has planned would stop. Returns the clause that says so in the message.
    pub(super) fn record_dry_run_refusal(&mut self, reason: Reason, message: String) -> String {
        let clause = format!("; the real run would stop: {message}");
        self.status.refusal = Some(DryRunRefusal { reason, message });
        clause
    }

    /// Ends the operation with a final phase. A complete operation shows its average rate.
    pub(super) fn finish(&mut self, phase: OperationPhase, reason: Reason, message: &str) -> Next {
        let operation = &mut self.status.operation;
        let now = self.inputs.now;
        operation.finish(phase, reason, message, now);
        if phase == OperationPhase::Complete {
            operation.progress.bytes_per_second = operation.average_rate(now);
        }
        Next::Idle
    }
}

/// Whether a pass covers all paths of the sources: it lists them all, or a folder watch has reported every change.
fn knows_all(work: &MigrateWork) -> bool {
    work.follows().is_none_or(|follows| follows.is_watched || !follows.is_partial())
}

/// The reason and message of a pass that has failed.
pub(crate) fn failure(report: &MigrateReport) -> (Reason, &str) {
    match &report.problem {
        Some(problem) => (problem.reason.clone(), &problem.message),
        None => (Reason::Internal, "the agent gave no reason"),
    }
}

/// Builds the assignment with which the relay cluster serves the sources of `work` to `executor`, and returns it with
/// the relay's name. `None` if the pass has no relay or is being cancelled.
fn serving(inputs: &Inputs<'_>, work: &MigrateWork, executor: &str) -> Option<(String, ServeWork)> {
    if work.cancel {
        return None;
    }
    let through = work.relay.as_ref()?;
    let path = inputs.path(Some(through), executor)?;
    let serve = ServeWork {
        dataset: work.dataset.clone(),
        operation: work.operation.clone(),
        peer: executor.to_owned(),
        peer_address: path.peer_address,
        through_hub: path.through_hub,
        sources: work.sources.clone(),
        for_mirror: work.mirror().is_some() || matches!(work.pass, Pass::LateWrites(_)),
        folders: work.folders.clone(),
        cache: None,
    };
    Some((through.cluster.clone(), serve))
}
