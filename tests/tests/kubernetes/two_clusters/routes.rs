//! The ways between the clusters: through the hub by default, and directly to an exposed agent.

use std::fs;

use fluvial_tests::federation::DEADLINE;
use fluvial_tests::kubernetes::Site;
use fluvial_tests::wait::wait_for;

use super::fleet::{Fleet, TEAM, claim_dataset, run_pod};

/// Checks the test's own network, without which the other steps would prove nothing.
pub fn the_clusters_reach_only_each_others_load_balancers(fleet: &Fleet) {
    for (own, other) in [(&fleet.a, &fleet.b), (&fleet.b, &fleet.a)] {
        let kubelet = format!("{}:10250", own.node.address);
        for private in [own.store.endpoint.trim_start_matches("http://"), &kubelet] {
            assert!(own.reaches(private) && !other.reaches(private), "{private}");
        }
        assert!(own.reaches(&format!("{}:7461", fleet.a.cluster.network.public_address())));
    }
    for (kind, field) in [("pods", "status.podIP"), ("services", "spec.clusterIP")] {
        let subnet = |site: &Site| {
            let output = format!("--output=jsonpath={{.items[0].{field}}}");
            let address = site.cluster.kubectl(&["get", kind, "--namespace=fluvial-system", &output]).unwrap();
            address.rsplit_once('.').unwrap().0.to_owned()
        };
        assert_eq!(subnet(&fleet.a), subnet(&fleet.b), "{kind}");
    }
}

pub fn a_claim_of_a_is_synced_to_a_private_bucket_of_b(fleet: &Fleet) {
    let store = &fleet.b.store;
    store.create_bucket("archive");

    fleet.follow_guide("Keep a copy in the other cluster");

    let keys = store.keys("archive");
    let key = keys.iter().find(|key| key.ends_with("photos/cat.jpg")).unwrap_or_else(|| panic!("{keys:?}"));
    let original = fs::read(fleet.a.files_of(TEAM, "uploads").join("cat.jpg")).unwrap();
    assert!(store.get_object("archive", key) == original, "the copy differs");
    let described = fleet.team.kubectl(&["describe", "datamigrates"]).unwrap();
    assert!(described.contains("through a hub"), "{described}");
}

pub fn an_exposed_agent_is_read_without_the_hub(fleet: &Fleet) {
    fleet.follow_guide("Connect the clusters directly");
    let exposed = format!("{}:7462", fleet.a.cluster.network.public_address());
    wait_for(DEADLINE, "b to reach the agent of a", || fleet.b.reaches(&exposed).then_some(()).ok_or(&exposed));
    // Once the hub relays nothing, the files can only take the direct route.
    fleet.shell(
        "helm --kubeconfig a.kubeconfig upgrade fluvial-hub deploy/hub-chart -n fluvial-hub --reuse-values --wait \
         --set relayLimit=off\n\
         fluvial --kubeconfig admin.kubeconfig status --wait",
    );
    claim_dataset(&fleet.a, "videos", "sent directly");

    fleet.place_in_b("videos");

    assert_eq!(run_pod(&fleet.b, "videos", "cat /data/file"), "sent directly");
}
