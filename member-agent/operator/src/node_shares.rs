//! ⑧ Each node's share of a version, for a Dataset's `status.nodes` and for the webhook. Pure.
//!
//! Invariants: the status has the same size for any number of nodes; its figures alone cause at most one write in
//! `REFRESH_INTERVAL`.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use fluvial_base::cache::CacheReport;
use fluvial_base::reporting::problem::Problem;
use fluvial_kinds::display::fluid_bytes;
use fluvial_kinds::kinds::data::dataset::{DatasetStatus, NodeShare, NodeShares};
use fluvial_model::protocol::desired::PinnedVersion;
use jiff::{SignedDuration, Timestamp};

use crate::agent::DatasetState;

/// How many nodes a status lists.
const MAX_LISTED: usize = 20;
const MESSAGE_CHARS: usize = 300;
const REFRESH_INTERVAL: SignedDuration = SignedDuration::from_secs(10);

/// The size of a version, and the bytes of it that each node has. The version is the current one unless it is `pinned`.
pub(crate) fn cached_bytes(
    state: &DatasetState,
    pinned: Option<&PinnedVersion>,
) -> Option<(u64, BTreeMap<String, u64>)> {
    let report = state.cache_report.as_ref()?;
    let mut by_node = BTreeMap::<String, u64>::new();
    // An external engine has no versions, so all that its nodes hold counts.
    if state.cache.as_ref()?.external.is_some() {
        for usage in &report.nodes {
            *by_node.entry(usage.node.clone()).or_default() +=
                usage.media.iter().map(|medium| medium.cached_bytes).sum::<u64>();
        }
        return Some((report.total_bytes, by_node));
    }
    let root = pinned.map_or(&report.root, |version| &version.root);
    for (node, of_node) in &*state.node_reports {
        by_node.insert(node.clone(), of_node.of_root(root).map_or(0, |version| version.cached_bytes));
    }
    Some((report.of_root(root)?.total_bytes, by_node))
}

/// Why a node fails to load or read a `pinned` version, or else any version.
fn problem<'a>(of_node: &'a CacheReport, pinned: Option<&PinnedVersion>) -> Option<&'a Problem> {
    let failed_read = of_node.failed_read.as_deref();
    let Some(version) = pinned else { return failed_read.map(|read| &read.problem).or(of_node.problem.as_ref()) };
    let failed_read = failed_read.filter(|read| read.root == version.root || version.aliases.contains(&read.root));
    failed_read.map(|read| &read.problem).or_else(|| of_node.of_root(&version.root)?.problem.as_ref())
}

/// The nodes that cache the current or `pinned` version, or fail to. `None` if there are none.
pub(crate) fn of_version(state: &DatasetState, pinned: Option<&PinnedVersion>) -> Option<Box<NodeShares>> {
    let (total_bytes, by_node) = cached_bytes(state, pinned)?;
    let with_problem = |(node, bytes): (String, u64)| {
        let problem = state.node_reports.get(&node).and_then(|of_node| problem(of_node, pinned));
        (bytes > 0 || problem.is_some()).then_some((node, bytes, problem))
    };
    let mut nodes: Vec<(String, u64, Option<&Problem>)> = by_node.into_iter().filter_map(with_problem).collect();
    if nodes.is_empty() {
        return None;
    }
    nodes.sort_by_key(|(_, bytes, problem)| (problem.is_none(), Reverse(*bytes)));
    let mut shares = NodeShares::default();
    for (node, bytes, problem) in nodes {
        shares.caching += u32::from(bytes > 0);
        shares.complete += u32::from(bytes > 0 && bytes >= total_bytes);
        shares.failing += u32::from(problem.is_some());
        if shares.shares.len() < MAX_LISTED {
            let per_mille = (u128::from(bytes) * 1000 / u128::from(total_bytes.max(1))).min(1000);
            shares.shares.push(NodeShare {
                node,
                cached: fluid_bytes(bytes),
                cached_percentage: format!("{}.{}%", per_mille / 10, per_mille % 10),
                reason: problem.map(|problem| problem.reason.to_string()).unwrap_or_default(),
                message: problem.iter().flat_map(|problem| problem.message.chars()).take(MESSAGE_CHARS).collect(),
            });
        }
    }
    Some(Box::new(shares))
}

/// Removes the messages, which may name the sources of another namespace's Dataset.
pub(crate) fn hide_messages(status: &mut DatasetStatus) {
    for share in status.nodes.iter_mut().flat_map(|nodes| &mut nodes.shares) {
        share.message.clear();
    }
}

/// Dates the nodes' figures in a new status. If only they differ from the `written` status, whose figures are recent,
/// puts those back and returns when to try again. The first failure and the last recovery are never put off.
pub(crate) fn throttle(
    status: &mut DatasetStatus,
    written: Option<&DatasetStatus>,
    now: Timestamp,
) -> Option<Duration> {
    let earlier = written.and_then(|written| written.nodes.clone());
    let mut fresh = status.nodes.take()?;
    if let Some(earlier) = earlier {
        fresh.updated_time = earlier.updated_time;
        let is_same = fresh == earlier;
        let is_urgent = (fresh.failing == 0) != (earlier.failing == 0);
        let age = now.duration_since(earlier.updated_time.unwrap_or_default());
        status.nodes = Some(earlier);
        if is_same {
            return None;
        }
        if !is_urgent && written == Some(&*status) && (SignedDuration::ZERO..REFRESH_INTERVAL).contains(&age) {
            return Some((REFRESH_INTERVAL - age).unsigned_abs());
        }
    }
    fresh.updated_time = Some(now);
    status.nodes = Some(fresh);
    None
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use fluvial_base::cache::FailedRead;
    use fluvial_model::protocol::desired::CacheWork;

    use super::*;

    /// A report on the current version and on the pinned version `old`, of 1000 bytes each.
    fn report(current: u64, old: u64) -> CacheReport {
        let version = |root: &str, cached_bytes| CacheReport {
            root: root.into(),
            cached_bytes,
            total_bytes: 1000,
            ..CacheReport::default()
        };
        CacheReport { versions: vec![version("old", old)], ..version("current", current) }
    }

    fn failing_on_old(report: CacheReport) -> CacheReport {
        let problem = Problem { reason: "SourceChanged".into(), message: "x".repeat(10_000), retrying: false };
        CacheReport { failed_read: Some(Box::new(FailedRead { root: "old".into(), problem })), ..report }
    }

    fn state(nodes: impl IntoIterator<Item = (String, CacheReport)>) -> DatasetState {
        DatasetState {
            cache: Some(CacheWork::default()),
            cache_report: Some(report(1000, 1000)),
            node_reports: Arc::new(nodes.into_iter().collect()),
            ..DatasetState::default()
        }
    }

    #[test]
    fn a_node_counts_with_the_bytes_and_failures_of_the_version_that_is_asked_for() {
        let state = state([("full".to_owned(), report(5, 1000)), ("new".to_owned(), failing_on_old(report(1000, 0)))]);
        let [old, current] =
            ["old", "current"].map(|root| PinnedVersion { root: root.into(), ..PinnedVersion::default() });
        let by_node = BTreeMap::from([("full".to_owned(), 1000), ("new".to_owned(), 0)]);
        assert_eq!(cached_bytes(&state, Some(&old)), Some((1000, by_node)));
        let listed = |version: &PinnedVersion| {
            let shares = of_version(&state, Some(version)).unwrap().shares;
            Vec::from_iter(
                shares.iter().map(|share| format!("{} {} {}", share.node, share.cached_percentage, share.reason)),
            )
        };
        assert_eq!(listed(&old), ["new 0.0% SourceChanged", "full 100.0% "]);
        assert_eq!(listed(&current), ["new 100.0% ", "full 0.5% "]);
    }

    // A Dataset's `status.nodes` counts the nodes that cache its version or fail, and lists 20 of them, failing ones
    // first.
    #[test]
    fn a_thousand_nodes_are_counted_and_those_that_fail_are_listed_first() {
        let of_node = |bytes: u64| if bytes <= 5 { failing_on_old(report(bytes, 0)) } else { report(bytes, 0) };
        let nodes = of_version(&state((1..=1000).map(|bytes| (format!("n{bytes}"), of_node(bytes)))), None).unwrap();
        assert_eq!([nodes.caching, nodes.complete, nodes.failing], [1000, 1, 5]);
        assert_eq!([&nodes.shares[4].node, &nodes.shares[5].node], ["n1", "n1000"]);
        assert!(serde_json::to_string(&nodes).unwrap().len() < 4000);
    }

    #[test]
    fn growing_caches_cause_one_write_in_ten_seconds_and_a_failure_one_at_once() {
        let mut written = DatasetStatus::default();
        let mut writes = Vec::new();
        for second in 1..40_u32 {
            let of_node = report(u64::from(second).min(30), 0);
            let of_node = if second >= 24 { failing_on_old(of_node) } else { of_node };
            let nodes = of_version(&state([("n".to_owned(), of_node)]), None);
            let mut status = DatasetStatus { nodes, ..DatasetStatus::default() };
            let delay = throttle(&mut status, Some(&written), Timestamp::from_second(second.into()).unwrap());
            assert_eq!(delay.is_some(), status == written && second < 34, "{second}");
            if status != written {
                writes.push(second);
                written = status;
            }
        }
        assert_eq!(writes, [1, 11, 21, 24, 34]);
    }
}
