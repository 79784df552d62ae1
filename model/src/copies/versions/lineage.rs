//! ⑧ The graph of versions and the jobs between them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::kinds::dataset::history::{Lineage, Producer, Run, VersionId};
use crate::kinds::{DataProcess, Dataset};

/// The record of a job that has started.
#[must_use]
pub fn producer(process: &DataProcess) -> Option<Producer> {
    let (meta, status) = (&process.metadata, process.status.as_ref()?);
    Some(Producer {
        name: meta.name.clone(),
        uid: meta.uid.clone(),
        creator: meta.creator().unwrap_or_default().to_owned(),
        time: status.exited_time.or(status.operation.started_time)?,
        inputs: status.inputs.clone(),
    })
}

/// The jobs of one namespace, with the versions that they read and wrote.
#[derive(Debug, Default)]
pub struct Graph {
    /// The jobs, by uid.
    runs: BTreeMap<String, Run>,
    /// The uid and name that a renamed dataset has now, by its earlier uids.
    renamed: BTreeMap<String, (String, String)>,
}

impl Graph {
    /// Adds the jobs that wrote the dataset's versions.
    pub fn add_dataset(&mut self, dataset: &Dataset) {
        let (meta, Some(status)) = (&dataset.metadata, &dataset.status) else { return };
        self.renamed.extend(status.earlier_uids.iter().map(|uid| (uid.clone(), (meta.uid.clone(), meta.name.clone()))));
        for version in &status.versions {
            for job in &version.made_by {
                let new = || Run { job: job.clone(), outputs: Vec::new() };
                self.runs.entry(job.uid.clone()).or_insert_with(new).outputs.push(dataset.version_id(version));
            }
        }
    }

    /// Adds a job, even if it wrote no version. Call it after all datasets were added.
    pub fn add_process(&mut self, process: &DataProcess) {
        if let Some((job, status)) = producer(process).zip(process.status.as_ref()) {
            self.runs.insert(job.uid.clone(), Run { job, outputs: status.outputs.clone() });
        }
    }

    /// The jobs upstream and downstream of a version of the dataset with this uid. Without `version`, all its versions
    /// count.
    #[must_use]
    pub fn lineage(self, uid: &str, version: Option<u64>) -> Lineage {
        let mut runs: Vec<Run> = self.runs.into_values().collect();
        runs.sort_by_key(|run| std::cmp::Reverse(run.job.time));
        for id in runs.iter_mut().flat_map(|run| run.job.inputs.iter_mut().chain(&mut run.outputs)) {
            if let Some(renamed) = self.renamed.get(&id.uid) {
                (id.uid, id.dataset) = renamed.clone();
            }
        }
        let (inputs, outputs): (Side, Side) = (|run| &run.job.inputs, |run| &run.outputs);
        Lineage {
            version,
            upstream: reachable(&runs, uid, version, outputs, inputs),
            downstream: reachable(&runs, uid, version, inputs, outputs),
        }
    }
}

type Side = fn(&Run) -> &[VersionId];

/// Finds jobs by a breadth-first search from a version. A job is entered through its `near` versions, and the search
/// continues from its `far` versions.
fn reachable(runs: &[Run], uid: &str, version: Option<u64>, near: Side, far: Side) -> Vec<Run> {
    let mut edges: BTreeMap<(&str, u64), Vec<&Run>> = BTreeMap::new();
    for run in runs {
        near(run).iter().for_each(|id| edges.entry((&id.uid, id.version)).or_default().push(run));
    }
    let start = edges.range((uid, version.unwrap_or(0))..=(uid, version.unwrap_or(u64::MAX)));
    let mut queue: VecDeque<_> = start.rev().map(|(key, _)| *key).collect();
    let (mut seen, mut found) = (BTreeSet::new(), Vec::new());
    while let Some(key) = queue.pop_front() {
        for run in edges.remove(&key).into_iter().flatten().filter(|run| seen.insert(&run.job.uid)) {
            queue.extend(far(run).iter().map(|id| (id.uid.as_str(), id.version)));
            found.push(run.clone());
        }
    }
    found
}
