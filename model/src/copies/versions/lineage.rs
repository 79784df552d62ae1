//! ⑧ The graph of versions and the jobs between them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::dataset::history::{Lineage, Producer, Run, Version, VersionId};
use fluvial_kinds::kinds::operations::dataprocess::DataProcess;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;

use super::lineage_gaps::{self, Waiting};

/// Builds the record that names a job as the producer of a version. `None` if the job has not started.
pub fn producer(process: &DataProcess) -> Option<Producer> {
    let meta = &process.metadata;
    let status = process.status.as_ref()?;
    Some(Producer {
        name: meta.name.clone(),
        uid: meta.uid.clone(),
        creator: meta.creator().unwrap_or_default().to_owned(),
        time: status.exited_time.or(status.operation.started_time)?,
        inputs: status.inputs.clone(),
        failed: matches!(status.operation.phase, OperationPhase::Failed | OperationPhase::Cancelled),
        ..Producer::default()
    })
}

/// Jobs, with the versions that they read and wrote. Within the graph, every version's id includes its namespace.
#[derive(Debug, Default)]
pub struct Graph {
    /// The jobs, by their uid and the user who reported them, if any. The user is part of the key because clients
    /// choose the uids of their runs, so two users could choose the same one.
    /// A record that was merged or cut may differ from others with its uid, so its version is the last part of its key.
    runs: BTreeMap<(String, String, Option<VersionId>), Run>,
    waiting: Vec<Waiting>,
    /// The uid and name that a renamed dataset has now, by its earlier uids.
    renamed: BTreeMap<String, (String, String)>,
}

/// Gives `namespace` to the ids that have none.
fn in_namespace(ids: &mut [VersionId], namespace: &str) {
    ids.iter_mut().filter(|id| id.namespace.is_empty()).for_each(|id| namespace.clone_into(&mut id.namespace));
}

/// All versions that a job's run refers to: its inputs, its outputs, and the later versions that inherit its files.
fn versions_of(run: &mut Run) -> impl Iterator<Item = &mut VersionId> {
    run.job.inputs.iter_mut().chain(&mut run.outputs).chain(&mut run.inherited_by)
}

impl Graph {
    /// The graph's entry for a job of `namespace`, whose record is in the version `made`. It is added if it is new.
    fn run(&mut self, job: &Producer, namespace: &str, made: Option<VersionId>) -> &mut Run {
        let made = made.filter(|_| job.run_count() > 1 || job.omitted_inputs > 0 || job.omitted_runs > 0);
        let reporter = if job.reported { job.creator.clone() } else { String::new() };
        self.runs.entry((job.uid.clone(), reporter, made)).or_insert_with(|| {
            let mut job = Producer { start_version: None, ..job.clone() };
            in_namespace(&mut job.inputs, namespace);
            Run { job, outputs: Vec::new(), inherited_by: Vec::new() }
        })
    }

    /// Adds the jobs that wrote the dataset's versions.
    pub fn add_dataset(&mut self, dataset: &Dataset) {
        let (meta, Some(status)) = (&dataset.metadata, &dataset.status) else { return };
        self.renamed.extend(status.earlier_uids.iter().map(|uid| (uid.clone(), (meta.uid.clone(), meta.name.clone()))));
        let id = |version: &Version| VersionId { namespace: meta.namespace.clone(), ..dataset.version_id(version) };
        for version in &status.versions {
            for job in &version.made_by {
                self.run(job, &meta.namespace, Some(id(version))).outputs.push(id(version));
            }
            let ancestors = version.inherited().iter().filter_map(|number| status.version_numbered(*number));
            for made in ancestors {
                for job in &made.made_by {
                    self.run(job, &meta.namespace, Some(id(made))).inherited_by.push(id(version));
                }
            }
        }
        for reported in &status.reported_runs {
            self.waiting.push(Waiting { job: reported.run.clone(), output: (meta.uid.clone(), meta.name.clone()) });
        }
    }

    /// Adds a job, even if it wrote no version. Call it after all datasets were added.
    pub fn add_process(&mut self, process: &DataProcess) {
        if let Some((job, status)) = producer(process).zip(process.status.as_ref()) {
            let run = self.run(&job, &process.metadata.namespace, None);
            run.job.failed |= job.failed;
            run.outputs.clone_from(&status.outputs);
            in_namespace(&mut run.outputs, &process.metadata.namespace);
        }
    }

    /// The jobs upstream and downstream of a version of a dataset. Without `version`, all its versions count. Only the
    /// versions in other namespaces have a namespace in the result.
    pub fn lineage(self, dataset: &Dataset, version: Option<u64>) -> Lineage {
        let mut runs: Vec<Run> = self.runs.into_values().collect();
        runs.sort_by_key(|run| std::cmp::Reverse(run.job.time));
        for id in runs.iter_mut().flat_map(versions_of) {
            if let Some(new_identity) = self.renamed.get(&id.uid) {
                (id.uid, id.dataset) = new_identity.clone();
            }
            if id.namespace == dataset.metadata.namespace {
                id.namespace.clear();
            }
        }
        let inputs: Side = |run| run.job.inputs.iter().collect();
        let outputs: Side = |run| run.outputs.iter().chain(&run.inherited_by).collect();
        let requested_version =
            dataset.status.as_ref().zip(version).and_then(|(status, number)| status.version_numbered(number));
        let mut lineage = Lineage {
            version,
            upstream: reachable(&runs, &dataset.metadata.uid, version, outputs, inputs),
            downstream: reachable(&runs, &dataset.metadata.uid, version, inputs, outputs),
            truncated: requested_version
                .and_then(|version| version.inherits.as_ref())
                .is_some_and(|inherits| inherits.truncated),
            warnings: Vec::new(),
        };
        lineage.warnings = lineage_gaps::warnings(&lineage, &dataset.metadata.uid, &runs, &self.waiting);
        lineage
    }
}

/// All versions that a lineage names.
pub fn versions_in(lineage: &mut Lineage) -> impl Iterator<Item = &mut VersionId> {
    lineage.upstream.iter_mut().chain(&mut lineage.downstream).flat_map(versions_of)
}

/// Selects the versions that a job has read, or those that it has written.
type Side = fn(&Run) -> Vec<&VersionId>;

/// Finds the jobs that are connected to a version of the dataset `uid`, or to any of its versions if `version` is
/// `None`.
///
/// The search is breadth-first. It enters a job through the versions on its `entry_side` and continues from those on
/// its `exit_side`, so inputs and outputs in that order lead downstream.
fn reachable(runs: &[Run], uid: &str, version: Option<u64>, entry_side: Side, exit_side: Side) -> Vec<Run> {
    // For each (dataset uid, version number), the indices of the runs that have it on their `entry_side`.
    let mut runs_by_version: BTreeMap<(&str, u64), Vec<usize>> = BTreeMap::new();
    for (index, run) in runs.iter().enumerate() {
        entry_side(run)
            .into_iter()
            .for_each(|id| runs_by_version.entry((&id.uid, id.version)).or_default().push(index));
    }
    let start_entries = runs_by_version.range((uid, version.unwrap_or(0))..=(uid, version.unwrap_or(u64::MAX)));
    let mut queue: VecDeque<_> = start_entries.rev().map(|(key, _)| *key).collect();
    let mut seen_indexes = BTreeSet::new();
    let mut connected_runs = Vec::new();
    while let Some(key) = queue.pop_front() {
        for run in runs_by_version
            .remove(&key)
            .into_iter()
            .flatten()
            .filter(|index| seen_indexes.insert(*index))
            .map(|index| &runs[index])
        {
            queue.extend(exit_side(run).into_iter().map(|id| (id.uid.as_str(), id.version)));
            connected_runs.push(run.clone());
        }
    }
    connected_runs
}
