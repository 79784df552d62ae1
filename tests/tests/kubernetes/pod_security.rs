//! Installations into a namespace whose Pod Security level refuses the node agents.

use std::process::Command;

use fluvial_tests::bed::bed_bin;
use fluvial_tests::federation::{DEADLINE, Federation, stdout_of};
use fluvial_tests::kubernetes::{Cluster, deployed};
use fluvial_tests::wait::wait_for;

#[test]
fn helm_names_the_label_that_admits_node_agents_and_join_warns_before_setting_it() {
    let cluster = Cluster::start();
    // A node without a kubelet is enough for the DaemonSet to create a pod.
    let labels = "{kubernetes.io/os: linux, kubernetes.io/arch: amd64}";
    cluster.create(&format!("apiVersion: v1\nkind: Node\nmetadata: {{name: one, labels: {labels}}}")).unwrap();
    let kubectl = |line: &str| cluster.kubectl(&line.split(' ').collect::<Vec<_>>());
    let until_listed = |line: &str, text: &str| {
        wait_for(DEADLINE, text, || {
            kubectl(line).and_then(|list| if list.contains(text) { Ok(()) } else { Err(list) })
        });
    };
    let federation = Federation::start_at(&cluster.network.address(0));
    let hub = &federation.urls[0];
    let token = federation.token(&["--cluster=k"]);
    let install = || {
        let mut helm = Command::new(bed_bin("helm"));
        helm.args(["upgrade", "--install", "fluvial", &deployed("chart"), "--namespace=shared"]);
        helm.arg(format!("--set=hub={hub},token={token}")).arg("--kubeconfig").arg(&cluster.kubeconfig);
        stdout_of(helm.output().unwrap()).unwrap()
    };
    let enforce = "label namespace shared pod-security.kubernetes.io/enforce=baseline --overwrite";
    kubectl("create namespace shared").unwrap();
    kubectl(enforce).unwrap();

    let notes = install();
    assert!(notes.contains("WARNING: this namespace enforces the Pod Security level baseline"), "{notes}");
    until_listed("get events --namespace=shared", "violates PodSecurity");
    kubectl(notes.lines().find_map(|line| line.strip_prefix("  kubectl ")).unwrap()).unwrap();
    until_listed("get pods --namespace=shared", "fluvial-node-");
    assert!(!install().contains("Pod Security"));

    // No pod runs, so the command gives up after it has applied everything.
    kubectl(enforce).unwrap();
    let join = [
        "member",
        "join",
        "--platform=kubernetes",
        "--namespace=shared",
        "--timeout=1s",
        "--hub",
        hub,
        "--token",
        &token,
    ];
    let printed = cluster.fluvial(&join).unwrap_err();
    assert!(printed.contains("warning: the existing namespace shared gets the label"), "{printed}");
}
