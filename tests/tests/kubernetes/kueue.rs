//! Kueue and ClusterProfiles, on their real CRDs and with the rights that the charts grant.
//!
//! Here the test writes what Kueue's controller would. [`controller`] runs the real one, in a suite of its own (`./test kueue`).

mod check;
pub(super) mod common;
mod controller;
mod dispatcher;
mod profiles;

use std::collections::BTreeSet;

use fluvial_tests::federation::Federation;
use fluvial_tests::kubernetes::Cluster;
use fluvial_tests::kubernetes::privileges::granted;
use fluvial_tests::servers::minio::Minio;

use self::common::{Bed, apply_server_side, define, kubeconfig_of, multicluster, object, upload};

// - An imported ClusterProfile sets the labels of its Cluster. Its loss never deletes a Cluster that an agent has
//   joined.
// - The dispatcher nominates the active worker cluster that ranks best for all of the Workload's datasets together. A
//   cluster stays nominated as long as it fits, even if it becomes `Suspect`.
// - With `--place`, the dispatcher places the datasets in the clusters that it nominates.
// - Fluvial never changes another manager's ClusterProfile, even one with the name of its own cluster.
// - A Workload's admission check becomes `Ready` once each of its datasets is fully cached or has been loaded. If it
//   has several and one needed a load, all are then loaded once more together, in case one has evicted another.
// - The check reports `Rejected` if a path does not exist even after a new scan, or if no retries are left. The Job
//   gets an event with the cause.
// - Data is loaded only for Workloads that have quota. Workloads that need the same paths share one load.
// A Workload's admission check reports `Rejected` if a path does not exist, if the datasets do not fit into a node's
// cache together, or if no retries are left. While no hub is reachable, nominations stay as they are, and new Workloads
// that mount claims wait.
// Promise: kubernetes/ready
#[test]
fn jobs_follow_their_data_and_clusters_are_exchanged_as_profiles() {
    let cluster = Cluster::start();
    let minio = Minio::start();
    define(&cluster, "kueue-crds");
    define(&cluster, "cluster-inventory-crds");
    let mut federation = Federation::start(1, &["cold", "warm"]);
    // Without nodes the agent's pod never starts, so an agent beside the cluster uses its service account.
    let manifest = federation.api.fluvial(&["member", "manifest", "--hub=h", "--token=t", "--kueue"]).unwrap();
    apply_server_side(&cluster, &manifest, &[]);
    cluster.define_kinds();
    let kubeconfig = kubeconfig_of(&cluster, "fluvial-system", "fluvial-member", federation.folder());
    federation.member_arguments = vec!["--platform=kubernetes".into(), format!("--cluster-kubeconfig={kubeconfig}")];
    federation.add_member("k");
    for dataset in ["images", "texts", "outputs"] {
        upload(&minio, &federation.api, dataset);
    }
    for namespace in ["fleet", "others"] {
        cluster.kubectl(&["create", "namespace", namespace]).unwrap();
    }
    let values = "dispatcher.enabled=true,dispatcher.place=true,dispatcher.widenAfter=1h,profiles.publish=fleet,\
                  profiles.import={fleet,others},profiles.importSelector=env!=dev";
    let multicluster = Some(multicluster(&cluster, &federation, values));
    let mut bed = Bed { multicluster, federation, cluster };

    check::run(&mut bed);
    dispatcher::run(&mut bed, values);
    profiles::run(&mut bed);

    for (namespace, role) in [("fluvial-system", "fluvial-kueue"), ("management", "management-multicluster")] {
        let requests = bed.cluster.requests_of(namespace);
        assert_eq!(requests.refused, BTreeSet::new());
        let role = object(&bed.cluster, &format!("/apis/rbac.authorization.k8s.io/v1/clusterroles/{role}"));
        let unused: Vec<String> = granted(&role).into_iter().filter(|right| !requests.needed(right)).collect();
        assert_eq!(unused, Vec::<String>::new(), "{namespace}");
    }
}
