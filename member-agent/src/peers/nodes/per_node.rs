//! ⑦ What the merged reports lose: which node has a problem, and what each node has cached.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::cache::CacheReport;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::reporting::problem::Problem;
use fluvial_model::protocol::report::Report;
use fluvial_operator::agent::NodeReports;
use tokio::time::Instant;

use super::{Nodes, Table};

/// The shortest pause between two collections of the nodes' reports.
const MIN_PAUSE: Duration = Duration::from_millis(200);
/// The pause after a collection, as a multiple of the time that it took.
const PAUSE_FACTOR: u32 = 10;

/// The problems of a cache, of its pods' reads and of its pinned versions.
fn cache_problems(cache: &CacheReport) -> impl Iterator<Item = &Problem> {
    let of_versions = cache.versions.iter().flat_map(|version| &version.problem);
    cache.problem.iter().chain(cache.failed_read.iter().map(|read| &read.problem)).chain(of_versions)
}

fn has_problem(report: &Report, problem: &Problem) -> bool {
    match report {
        Report::Cache(cache) => cache_problems(cache).any(|own| own == problem),
        Report::Load(load) => load.problem.as_ref() == Some(problem),
        _ => false,
    }
}

/// Adds to each problem of a merged report the first of the nodes whose `reports` have it, and how many more do.
fn name_nodes(merged: &mut Report, reports: &[(&str, &Report)]) {
    let problems: Vec<&mut Problem> = match merged {
        Report::Cache(CacheReport { problem, failed_read, versions, .. }) => {
            let of_versions = versions.iter_mut().flat_map(|version| &mut version.problem);
            problem.iter_mut().chain(failed_read.iter_mut().map(|read| &mut read.problem)).chain(of_versions).collect()
        }
        Report::Load(load) => load.problem.iter_mut().collect(),
        _ => Vec::new(),
    };
    for problem in problems {
        let failing = reports.iter().filter(|(_, report)| has_problem(report, problem));
        let nodes: Vec<&str> = failing.map(|(node, _)| *node).collect();
        match nodes[..] {
            [] => {}
            [node] => problem.message += &format!(" (on node {node})"),
            [node, ..] => problem.message += &format!(" (on node {node} and {} more)", nodes.len() - 1),
        }
    }
}

/// Whether a node has cached anything of a dataset, or fails to.
fn is_involved(cache: &CacheReport) -> bool {
    cache.cached_bytes > 0
        || cache.versions.iter().any(|version| version.cached_bytes > 0)
        || cache_problems(cache).next().is_some()
}

impl Table {
    /// This machine's unmerged report on an assignment, with the failed read of its pods.
    fn own_report(&self, id: &str) -> Option<Report> {
        let mut report = self.own.get(id)?.1.clone();
        if let Report::Cache(cache) = &mut report {
            let failed_read = self.failed_reads.iter().find(|((cache_id, _), _)| cache_id == id);
            cache.failed_read = failed_read.map(|(_, read)| Box::new(read.clone()));
        }
        Some(report)
    }

    /// The reports of the nodes that are involved in each cache. `own_name` is set if this machine caches too.
    fn node_reports(&self, own_name: Option<&str>) -> HashMap<String, NodeReports> {
        let mut by_cache = HashMap::<String, BTreeMap<String, CacheReport>>::new();
        let mut add = |node: &str, id: &str, report: &Report| {
            if let Report::Cache(cache) = report
                && is_involved(cache)
            {
                by_cache.entry(id.to_owned()).or_default().insert(node.to_owned(), cache.clone());
            }
        };
        for (node, state) in &self.nodes {
            for (id, stored) in &state.reports {
                add(node, id, &stored.report);
            }
        }
        if let Some(own_name) = own_name {
            for id in self.own.keys() {
                if let Some(report) = self.own_report(id) {
                    add(own_name, id, &report);
                }
            }
        }
        by_cache.into_iter().map(|(id, reports)| (id, Arc::new(reports))).collect()
    }
}

impl Nodes {
    /// This machine's name as a node, if it caches.
    fn own_name(&self) -> Option<String> {
        self.shared.own.locked().as_ref().filter(|_| self.shared.caches).map(|own| own.name.clone())
    }

    /// Makes the problems of a merged report name their nodes, unless the cluster is a single machine.
    pub(super) fn name_failing_nodes(&self, id: &str, merged: &mut Report) {
        let own_name = self.own_name();
        let table = self.table();
        if table.nodes.is_empty() {
            return;
        }
        let own_report = table.own_report(id);
        let of_nodes = table.nodes.iter().filter_map(|(node, state)| Some((&**node, &state.reports.get(id)?.report)));
        let reports: Vec<_> = of_nodes.chain(own_name.as_deref().zip(own_report.as_ref())).collect();
        name_nodes(merged, &reports);
    }

    /// Keeps giving the operator each node's cache reports. Returns immediately if no operator serves the Datasets.
    pub async fn report_per_node(&self) {
        let kubernetes = self.shared.kubernetes.as_ref();
        let Some(kubernetes) = kubernetes.filter(|kubernetes| kubernetes.serves_datasets()) else { return };
        let mut node_changes = self.changed();
        let mut report_changes = self.shared.ledger.report_changes();
        loop {
            let started = Instant::now();
            let own_name = self.own_name();
            let by_cache = self.table().node_reports(own_name.as_deref());
            kubernetes.record_node_reports(by_cache);
            tokio::time::sleep(MIN_PAUSE.max(started.elapsed() * PAUSE_FACTOR)).await;
            tokio::select! {
                Ok(()) = node_changes.changed() => {}
                Ok(()) = report_changes.changed() => {}
                else => return,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use fluvial_base::cache::FailedRead;
    use fluvial_model::protocol::report::LoadReport;

    use super::*;

    #[test]
    fn a_merged_problem_names_the_nodes_that_have_it() {
        let problem =
            |message: &str| Problem { reason: "NoSpace".into(), message: message.to_owned(), retrying: false };
        let cache = |load: Option<&str>, read: Option<&str>| {
            let failed_read = read.map(|read| Box::new(FailedRead { root: "r".into(), problem: problem(read) }));
            Report::Cache(CacheReport { problem: load.map(problem), failed_read, ..CacheReport::default() })
        };
        let [healthy, full, broken] = [cache(None, None), cache(Some("full"), None), cache(Some("full"), Some("EIO"))];
        let mut merged = broken.clone();
        name_nodes(&mut merged, &[("a", &healthy), ("b", &full), ("c", &broken)]);
        assert_eq!(merged, cache(Some("full (on node b and 1 more)"), Some("EIO (on node c)")));

        let load =
            |message: &str| Report::Load(LoadReport { problem: Some(problem(message)), ..LoadReport::default() });
        for (of_node, expected) in [("full", "full (on node a)"), ("another", "full")] {
            let mut merged = load("full");
            name_nodes(&mut merged, &[("a", &load(of_node))]);
            assert_eq!(merged, load(expected));
        }
    }
}
