//! Table-driven and property tests of cluster selection.

use fluvial_kinds::kinds::fleet::cluster::{ClusterSpec, ClusterStatus};
use fluvial_kinds::selector::LabelSelector;
use proptest::prelude::*;

use super::*;

fn cluster(name: &str, cloud: &str, state: ClusterState) -> Cluster {
    let mut cluster = Cluster::new("", name, ClusterSpec::default());
    cluster.metadata.labels.insert(CLOUD_LABEL.to_owned(), cloud.to_owned());
    cluster.status = Some(ClusterStatus { state, ..ClusterStatus::default() });
    cluster
}

// A cluster whose agent uses another protocol than the hub is not lost, and gets no new work.
#[test]
fn a_cluster_that_needs_an_upgrade_keeps_its_place_but_gets_no_new_one() {
    let mut all =
        [cluster_in_state("a", ClusterState::NeedsUpgrade, 3600), cluster_in_state("b", ClusterState::Ready, 600)];
    all[0].status.as_mut().unwrap().protocol = Some(1);
    let choice = ClusterChoice { count: Some(1), ..ClusterChoice::default() };
    let failover = || Some(Failover { after: SignedDuration::from_secs(60), now: now() });
    assert_eq!(place(&choice, &all, &["a".to_owned()], failover()).clusters, ["a"]);
    assert_eq!(place(&choice, &all, &["a".to_owned(), "b".to_owned()], failover()).clusters, ["a"]);
    let new = place(&choice, &all, &[], failover());
    assert_eq!(new.clusters, ["b"]);
    assert!(new.reasons["a"].contains("upgrade the agent of cluster \"a\""), "{:?}", new.reasons);
}

fn three() -> Vec<Cluster> {
    vec![
        cluster("a1", "a", ClusterState::Ready),
        cluster("a2", "a", ClusterState::Ready),
        cluster("b1", "b", ClusterState::Ready),
    ]
}

fn names(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

// A Placement's status says why each cluster was or was not chosen.
#[test]
fn names_labels_count_and_spread_are_respected() {
    let all = three();
    let named = ClusterChoice { names: vec!["b1".into(), "nowhere".into()], ..Default::default() };
    assert_eq!(place(&named, &all, &[], None).clusters, ["b1"]);
    let labelled =
        ClusterChoice { selector: Some(LabelSelector::parse("fluvial.io/cloud=a").unwrap()), ..Default::default() };
    assert_eq!(place(&labelled, &all, &[], None).clusters, ["a1", "a2"]);
    let spread = ClusterChoice { count: Some(2), spread_by: "cloud".into(), ..Default::default() };
    let decision = place(&spread, &all, &[], None);
    assert_eq!(decision.clusters, ["a1", "b1"]);
    assert_eq!(decision.reasons["a2"], "not chosen: eligible, but only 2 of 3 are needed");
    let one = ClusterChoice { count: Some(1), ..Default::default() };
    assert_eq!(place(&one, &all, &[], None).reasons["a2"], "not chosen: eligible, but only 1 of 3 are needed");
}

// Promise: clusters/failover
#[test]
fn unreachable_cluster_is_kept_but_never_newly_chosen() {
    let all = [cluster("a", "x", ClusterState::Unreachable), cluster("b", "x", ClusterState::Ready)];
    assert_eq!(place(&ClusterChoice::default(), &all, &names(&["a"]), None).clusters, ["a", "b"]);
    assert_eq!(place(&ClusterChoice::default(), &all, &[], None).clusters, ["b"]);
    let one = ClusterChoice { count: Some(1), ..Default::default() };
    assert_eq!(place(&one, &all, &names(&["a"]), None).clusters, ["a"], "without failover nothing replaces it");
}

#[test]
fn drained_cluster_is_deselected() {
    let mut all = three();
    all[0].spec.drain = true;
    assert_eq!(place(&ClusterChoice::default(), &all, &names(&["a1"]), None).clusters, ["a2", "b1"]);
}

/// A cluster that has been in `state` for `seconds`.
fn cluster_in_state(name: &str, state: ClusterState, seconds: i64) -> Cluster {
    let mut cluster = cluster(name, "x", state);
    let since = now().checked_sub(SignedDuration::from_secs(seconds)).unwrap();
    cluster.status.as_mut().unwrap().state_since = Some(since);
    cluster
}

fn now() -> Timestamp {
    Timestamp::from_second(1_000_000).unwrap()
}

// Promise: clusters/failover
#[test]
fn failover_adds_a_cluster_after_the_grace_period_and_keeps_data() {
    use ClusterState::{Ready, Suspect, Unreachable};
    let after = SignedDuration::from_secs(60);
    let two = ClusterChoice { count: Some(2), ..Default::default() };
    // Columns: state and its age for `a`, `b` and `c`; previous selection; expected selection; seconds until
    // re-evaluation.
    #[rustfmt::skip]
    let table = [
        ("all is well",                [(Ready, 900), (Ready, 900), (Ready, 900)],           "ab",  "ab",  None),
        ("Suspect changes nothing",    [(Ready, 900), (Suspect, 900), (Ready, 900)],         "ab",  "ab",  None),
        ("not long enough",            [(Ready, 900), (Unreachable, 59), (Ready, 900)],      "ab",  "ab",  Some(1)),
        ("long enough",                [(Ready, 900), (Unreachable, 60), (Ready, 900)],      "ab",  "abc", None),
        ("and again",                  [(Ready, 900), (Unreachable, 999), (Ready, 900)],     "abc", "abc", None),
        ("it is back",                 [(Ready, 900), (Ready, 1), (Ready, 900)],             "abc", "abc", Some(59)),
        ("it flaps",                   [(Ready, 900), (Unreachable, 3), (Ready, 900)],       "abc", "abc", Some(57)),
        ("it is back for good",        [(Ready, 900), (Ready, 60), (Ready, 900)],            "abc", "ac",  None),
        ("and is no longer chosen",    [(Ready, 900), (Ready, 600), (Ready, 900)],           "ac",  "ac",  None),
        ("now the other one is gone",  [(Ready, 900), (Ready, 600), (Unreachable, 70)],      "ac",  "abc", None),
        ("no replacement is left",     [(Ready, 900), (Unreachable, 70), (Unreachable, 70)], "ab",  "ab",  None),
        ("all are gone: all are kept", [(Unreachable, 70), (Unreachable, 70), (Ready, 1)],   "ab",  "abc", None),
    ];
    for (what, states, previous, expected, requeue_at) in table {
        let all: Vec<Cluster> = ["a", "b", "c"]
            .iter()
            .zip(states)
            .map(|(name, (state, for_))| cluster_in_state(name, state, for_))
            .collect();
        let previous: Vec<String> = previous.chars().map(String::from).collect();
        let decision = place(&two, &all, &previous, Some(Failover { after, now: now() }));
        assert_eq!(decision.clusters.concat(), expected, "{what}: {:?}", decision.reasons);
        let requeue_at = requeue_at.map(|seconds| now().checked_add(SignedDuration::from_secs(seconds)).unwrap());
        assert_eq!(decision.requeue_at, requeue_at, "{what}");
        assert_eq!(decision.reasons.len(), 3, "{what}");
    }
}

// A Placement's status says why each cluster was or was not chosen. If it cannot list all, the rejected ones come
// first.
#[test]
fn truncated_reasons_prefer_rejected_clusters() {
    let mut all: Vec<Cluster> = (0..500).map(|n| cluster(&format!("c{n:03}"), "x", ClusterState::Ready)).collect();
    all[400].spec.drain = true;
    let decision = place(&ClusterChoice::default(), &all, &[], None);
    assert_eq!(decision.top_reasons(500), decision.reasons);
    let reported = decision.top_reasons(10);
    assert_eq!(reported["c400"], "not chosen: it is being drained or removed");
    assert_eq!(reported["*"], "490 more clusters are chosen, 0 more are not");
    assert_eq!(reported.len(), 11);
}

proptest! {
    // A Placement's status says why each cluster was or was not chosen.
    #[test]
    fn placement_is_idempotent_and_explains_every_cluster(
        inputs in prop::collection::btree_map("[a-z]{1,3}", (0..3_u8, 0..5_u8, 0..200_i64), 0..12),
        count in prop::option::of(1..6_u32),
        spread in any::<bool>(),
        failover in any::<bool>(),
    ) {
        let states = [ClusterState::Pending, ClusterState::Ready, ClusterState::Suspect, ClusterState::Unreachable, ClusterState::Leaving];
        let all: Vec<_> = inputs.iter()
            .map(|(name, (cloud, state, since))| {
                let mut cluster = cluster_in_state(name, states[usize::from(*state)], *since);
                cluster.metadata.labels.insert(CLOUD_LABEL.to_owned(), format!("c{cloud}"));
                cluster
            })
            .collect();
        let choice = ClusterChoice { count, spread_by: if spread { "cloud".into() } else { String::new() }, ..Default::default() };
        let failover = failover.then(|| Failover { after: SignedDuration::from_secs(100), now: now() });
        let first = place(&choice, &all, &[], failover);
        let second = place(&choice, &all, &first.clusters, failover);
        prop_assert_eq!(&first.clusters, &second.clusters);
        prop_assert_eq!(first.reasons.len(), all.len());
        prop_assert!(count.is_none_or(|n| first.clusters.len() <= n as usize));
    }

    #[test]
    fn holder_is_only_replaced_by_an_available_cluster(
        states in prop::collection::vec((1..4_usize, 0..200_i64, any::<bool>()), 1..10),
        count in 1..5_u32,
    ) {
        let of = [ClusterState::Pending, ClusterState::Ready, ClusterState::Suspect, ClusterState::Unreachable];
        let all: Vec<_> = states.iter().enumerate()
            .map(|(n, (state, since, _))| cluster_in_state(&format!("c{n}"), of[*state], *since))
            .collect();
        let previous: Vec<String> = states.iter().enumerate()
            .filter(|(_, (.., held))| *held)
            .map(|(n, _)| format!("c{n}"))
            .collect();
        let choice = ClusterChoice { count: Some(count), ..Default::default() };
        let failover = Failover { after: SignedDuration::from_secs(100), now: now() };
        let decision = place(&choice, &all, &previous, Some(failover));
        let lost = previous.iter().filter(|name| !decision.clusters.contains(name)).count();
        let there = all.iter()
            .filter(|c| decision.clusters.contains(&c.metadata.name) && c.state() != ClusterState::Unreachable)
            .count();
        prop_assert!(lost == 0 || there >= count as usize, "{:?}", decision.reasons);
    }
}
