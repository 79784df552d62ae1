//! Tests of the reports that agents send.

use fluvial_base::cache::{CacheShare, NodeUsage};
use fluvial_kinds::kinds::parts::operation::Progress;

use std::collections::BTreeSet;

use fluvial_base::cache::CachePhase;

use super::*;

fn cache_report(node: &str, phase: CachePhase, root: &str, cached_bytes: u64) -> CacheReport {
    let nodes = vec![NodeUsage { node: node.to_owned(), ..NodeUsage::default() }];
    let root = root.to_owned();
    CacheReport { phase, root, cached_bytes, total_bytes: 100, nodes, ..CacheReport::default() }
}

// A cluster reports the cached size of the node with the most data, and is `Ready` only when all nodes are.
#[test]
fn merged_report_has_the_worst_phase_and_the_most_cached_bytes() {
    let ready = cache_report("a", CachePhase::Ready, "r", 100);
    let filling = cache_report("b", CachePhase::Filling, "r", 40);
    let merged = merge(ready.clone(), [&filling].into_iter());
    assert_eq!((merged.phase, merged.cached_bytes, merged.nodes.len()), (CachePhase::Filling, 100, 2));
    let merged = merge(filling, [&ready].into_iter());
    assert_eq!((merged.phase, merged.cached_bytes, merged.nodes.len()), (CachePhase::Filling, 100, 2));
    let older = cache_report("b", CachePhase::Ready, "before", 300);
    let merged = merge(ready.clone(), [&older].into_iter());
    assert_eq!((merged.phase, merged.cached_bytes), (CachePhase::Filling, 100), "it holds another version");
    let problem = Some(Problem { reason: "AccessDenied".into(), message: "no".into(), retrying: false });
    let stuck = CacheReport { problem: problem.clone(), ..cache_report("b", CachePhase::Failed, "before", 300) };
    let merged = merge(ready.clone(), [&stuck].into_iter());
    assert_eq!((merged.phase, merged.cached_bytes, merged.problem), (CachePhase::Failed, 100, problem));
    assert_eq!(merge(ready.clone(), std::iter::empty()), ready);
}

fn with_share(phase: CachePhase, cached_bytes: u64, share: CacheShare) -> CacheReport {
    CacheReport { share: Some(share), ..cache_report("n", phase, "r", cached_bytes) }
}

fn of_cluster(nodes: &[CacheReport]) -> (CachePhase, u64) {
    let mut merged = merge(nodes[0].clone(), nodes[1..].iter());
    count_shares(&mut merged);
    (merged.phase, merged.cached_bytes)
}

#[test]
fn shares_add_up_but_borrowed_copies_do_not() {
    let node =
        |cached_bytes| with_share(CachePhase::OnDemand, 45, CacheShare { pool: 1, cached_bytes, placed_bytes: 0 });
    assert_eq!(of_cluster(&[node(30), node(20), node(25)]), (CachePhase::OnDemand, 75));
    assert_eq!(of_cluster(&[node(10), node(20)]), (CachePhase::OnDemand, 45));
}

#[test]
fn a_spread_placement_is_ready_only_while_its_shares_cover_it() {
    let node = with_share(CachePhase::Ready, 55, CacheShare { pool: 1, cached_bytes: 50, placed_bytes: 100 });
    assert_eq!(of_cluster(&[node.clone(), node.clone()]), (CachePhase::Ready, 100));
    let whole = cache_report("large", CachePhase::Ready, "r", 100);
    assert_eq!(of_cluster(&[node.clone(), whole]), (CachePhase::Ready, 100));
    assert_eq!(of_cluster(&[node]), (CachePhase::Filling, 55));
}

#[test]
fn shares_of_different_pools_do_not_add_up() {
    let node = |pool| with_share(CachePhase::Ready, 55, CacheShare { pool, cached_bytes: 50, placed_bytes: 100 });
    assert_eq!(of_cluster(&[node(1), node(3)]), (CachePhase::Filling, 55));
    assert_eq!(of_cluster(&[node(1), node(3), node(1)]), (CachePhase::Ready, 100));
}

#[test]
fn cluster_is_not_ready_while_a_node_reports_earlier_paths() {
    let ready =
        |digest: &str| CacheReport { paths_digest: digest.into(), ..cache_report("a", CachePhase::Ready, "r", 100) };
    let phase = |own: &str, node: &str| merge(ready(own), [ready(node)].iter()).phase;
    assert_eq!(phase("new", "old"), CachePhase::Filling);
    assert_eq!(phase("new", "new"), CachePhase::Ready);
    assert_eq!(phase("new", ""), CachePhase::Ready, "an unknown digest is no difference");
}

#[test]
fn merged_write_token_changes_when_any_node_writes() {
    let wrote = |node: &str, written: &str| CacheReport {
        written: written.into(),
        ..cache_report(node, CachePhase::Ready, "r", 1)
    };
    let of = |a: &str, b: &str| {
        merge(cache_report("own", CachePhase::Ready, "r", 1), [wrote("a", a), wrote("b", b)].iter()).written
    };
    assert_eq!(of("", ""), "");
    let all = BTreeSet::from([of("1", ""), of("2", ""), of("", "1"), of("1", "1"), of("1", "2"), of("2", "1")]);
    // Only five of the six tokens differ, because a token does not say which node has written. That is enough,
    // since two nodes do not write at the same instant.
    assert_eq!(all.len(), 5);
}

fn load(phase: LoadPhase, bytes_done: u64) -> LoadReport {
    let progress = Progress { bytes_done, bytes_total: 10, ..Progress::default() };
    LoadReport { phase, progress, ..LoadReport::default() }
}

// A load completes when all nodes of its clusters are done.
#[test]
fn a_load_on_several_nodes_is_over_when_all_of_them_have_ended() {
    use LoadPhase::{Done, Failed, Loading};
    let phase = |reported: &[LoadReport]| merge_loads("r", reported).phase;
    assert_eq!(phase(&[load(Done, 10), load(Loading, 3)]), Loading);
    assert_eq!(phase(&[load(Done, 10), load(Done, 10)]), Done);
    assert_eq!(phase(&[load(Done, 10), load(Failed, 3)]), Failed);
    let progress = merge_loads("r", &[load(Done, 10), load(Loading, 3)]).progress;
    assert_eq!((progress.bytes_done, progress.bytes_total), (13, 20));
    let nobody = merge_loads("r", &[]);
    assert_eq!((nobody.phase, nobody.problem.unwrap().reason.as_str()), (Loading, "NodeAway"));
}

#[test]
fn a_load_counts_its_bytes_once_and_needs_all_shares() {
    let merged = |nodes: usize, bytes: u64| {
        let node = LoadReport { whole: Some(Totals { bytes, ..Totals::default() }), ..load(LoadPhase::Done, 10) };
        let merged = merge_loads("r", &vec![node; nodes]);
        (merged.phase, merged.progress.bytes_done, merged.progress.bytes_total)
    };
    assert_eq!(merged(3, 10), (LoadPhase::Done, 10, 10), "each node has all of it");
    assert_eq!(merged(3, 30), (LoadPhase::Done, 30, 30));
    assert_eq!(merged(2, 30), (LoadPhase::Loading, 20, 30), "a node is gone");
}
