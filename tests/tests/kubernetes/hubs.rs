//! The hubs' chart on a real cluster: it forms a fleet, clusters register, and no command fails while pods are replaced.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::time::Duration;

use fluvial_tests::bed::{bed_bin, fluvial_bin};
use fluvial_tests::federation::{Api, Process, stdout_of};
use fluvial_tests::kubernetes::{Cluster, IMAGE, Node, deployed, load_fluvial};
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

const LONG: Duration = Duration::from_secs(240);
const NODE_PORT: u16 = 30461;
/// The machine number of a cluster's first node.
const NODE: usize = 2;

struct Bed {
    node: Node,
    cluster: Cluster,
}

impl Bed {
    /// A cluster with one node.
    fn start() -> Self {
        let mut cluster = Cluster::start();
        Self { node: cluster.node("one"), cluster }
    }

    fn helm(&self, release: &str, chart: &str, more: &[&str]) {
        let mut helm = Command::new(bed_bin("helm"));
        helm.args(["upgrade", "--install", release, &deployed(chart), "--reuse-values", "--timeout=4m"]);
        helm.args(["--set", &format!("image={IMAGE}")]).args(more).arg("--kubeconfig").arg(&self.cluster.kubeconfig);
        stdout_of(helm.output().unwrap()).unwrap();
    }

    /// Creates a PersistentVolume for this claim, in a directory of the node.
    fn volume(&self, claim: &str) {
        let path = format!("/var/lib/kubelet/disks/{claim}");
        fs::create_dir_all(self.node.path(&path)).unwrap();
        fs::set_permissions(self.node.path(&path), fs::Permissions::from_mode(0o777)).unwrap();
        let spec = json!({
            "accessModes": ["ReadWriteOnce"], "capacity": { "storage": "10Gi" }, "hostPath": { "path": path },
            "claimRef": { "namespace": "default", "name": claim },
        });
        let volume =
            json!({ "apiVersion": "v1", "kind": "PersistentVolume", "metadata": { "name": claim }, "spec": spec });
        self.cluster.apply(&volume.to_string()).unwrap();
    }

    fn admin_kubeconfig(&self) -> String {
        let template = "--output=go-template={{.data.kubeconfig | base64decode}}";
        wait_for(LONG, "the kubeconfig", || self.cluster.kubectl(&["get", "secret", "hub-admin", template]))
    }

    /// Deletes the pods of hubs, and their data.
    fn lose(&self, pods: &[&str]) {
        for pod in pods {
            let volume = self.node.path(format!("/var/lib/kubelet/disks/data-{pod}"));
            // Move the data away instead of deleting it: the running hub keeps its open files, and the next pod finds
            // an empty volume.
            fs::rename(volume.join("hub"), tempfile::tempdir_in(&volume).unwrap().keep().join("lost")).unwrap();
        }
        self.cluster.kubectl(&[&["delete", "pod", "--grace-period=1"], pods].concat()).unwrap();
    }
}

impl Drop for Bed {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for arguments in [
                "get pods,pvc --all-namespaces",
                "logs --selector=app.kubernetes.io/instance=hub --prefix --tail=40",
                "logs --namespace=fluvial-system deployment/fluvial-member --tail=20",
            ] {
                eprintln!("{}", self.cluster.kubectl(&arguments.split(' ').collect::<Vec<_>>()).unwrap_or_else(|e| e));
            }
        }
    }
}

/// Waits until the fleet has exactly `count` ready voters, and returns them.
fn voters(api: &Api, count: usize) -> Vec<Value> {
    wait_for(LONG, "the hubs to be ready", || {
        let hubs: Vec<Value> = serde_json::from_str(&api.fluvial(&["hub", "members", "-o", "json"])?).unwrap();
        let is_ready = hubs.len() == count && hubs.iter().all(|hub| hub["role"] == "voter" && hub["state"] == "Ready");
        if is_ready { Ok(hubs) } else { Err(json!(hubs).to_string()) }
    })
}

fn recover_from_the_last_volume(bed: &Bed, api: &Api) {
    bed.lose(&["hub-0", "hub-2"]);
    bed.cluster.kubectl(&["delete", "pod", "hub-1", "--grace-period=1"]).unwrap();
    wait_for(LONG, "a waiting pod to name the remedy", || {
        let log = bed.cluster.kubectl(&["logs", "hub-0"])?;
        if log.contains("annotate secret hub-admin fluvial.io/recover-from=POD") { Ok(()) } else { Err(log) }
    });
    bed.cluster.kubectl(&["annotate", "secret", "hub-admin", "fluvial.io/recover-from=hub-1"]).unwrap();
    bed.cluster.kubectl(&["delete", "pod", "hub-1", "--grace-period=1"]).unwrap();
    voters(api, 3);
    assert!(api.fluvial(&["dataset", "ls", "set"]).unwrap().contains("round-0"));
    assert!(!bed.cluster.kubectl(&["describe", "secret", "hub-admin"]).unwrap().contains("recover-from"));
}

#[test]
fn the_hubs_chart_forms_a_fleet_that_outlives_its_pods_and_volumes() {
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path();
    let bed = Bed::start();
    let image = load_fluvial(&bed.node, folder);
    for claim in ["data-hub-0", "data-hub-1", "data-hub-2", "snapshots"] {
        bed.volume(claim);
    }
    let claim = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: snapshots}, \
                 spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}";
    bed.cluster.apply(claim).unwrap();
    bed.cluster.kubectl(&["create", "secret", "generic", "password", "--from-literal=password=a long one"]).unwrap();
    let public = format!("{}:{NODE_PORT}", bed.node.address);
    let values = format!(
        "--set=service.type=NodePort,service.nodePort={NODE_PORT},publicAddresses={{{public}}},\
         snapshots.claim=snapshots,snapshots.passwordSecret=password,resources.requests.cpu=10m,separateTeams=false"
    );
    // Pods must join even if the event that says so is not logged.
    let quiet_pods = r#"--set-json=env=[{"name":"RUST_LOG","value":"info,fluvial::commands=warn"}]"#;
    bed.helm("hub", "hub-chart", &[&values, quiet_pods, "--wait"]);
    let api = Api { kubeconfig: folder.join("kubeconfig") };
    fs::write(&api.kubeconfig, bed.admin_kubeconfig()).unwrap();
    api.fluvial(&["status", "--wait", "--hubs=3"]).unwrap();

    // Two clusters with the same values and issuer register with their service accounts, and a machine with a reusable token.
    let edge = Bed::start();
    edge.node.load(&image);
    edge.cluster.network.connect(NODE, &bed.cluster.network, NODE);
    let values = format!("--set=hub=https://{public},hubPin={}", api.fluvial(&["hub", "pin"]).unwrap().trim());
    for (name, member) in [("lab", &bed), ("edge", &edge)] {
        let keys = member.cluster.read("/openid/v1/jwks").unwrap();
        let spec = json!({ "issuer": "https://kubernetes.default.svc", "keys": keys });
        let issuer = json!({ "apiVersion": "fluvial.io/v1alpha1", "kind": "ClusterIssuer", "metadata": { "name": name }, "spec": spec });
        api.apply(&issuer.to_string()).unwrap();
        member.helm("fluvial", "chart", &[&values, "--namespace=fluvial-system", "--create-namespace"]);
    }
    for name in ["lab", "edge"] {
        api.wait_long(LONG, "cluster", name, "/spec/approval", |approval| approval == "Pending");
        api.fluvial(&["cluster", "approve", name]).unwrap();
    }
    let token = api.fluvial(&["token", "create", "--reusable", "--approve=*"]).unwrap();
    let data_dir = folder.join("host").display().to_string();
    api.fluvial(&["member", "join", "--hub", &public, "--token", &token, "--cluster=host", "--data-dir", &data_dir])
        .unwrap();
    let mut agent = Command::new(fluvial_bin());
    let _agent = Process::start(agent.args(["member", "run", "--data-dir", &data_dir]), &folder.join("host.log"));
    for name in ["lab", "edge", "host"] {
        api.wait_long(LONG, "cluster", name, "/status/state", |state| state == "Ready");
    }

    // Run one sync after another while the leader's pod is deleted, and during a rolling upgrade.
    let source = folder.join("source");
    let copy = folder.join("archive");
    tree::make(&source, 1, 20, 10_000);
    api.path_storage("disk", "host", &source);
    api.fluvial(&["dataset", "create", "set", "--mount", source.to_str().unwrap(), "--wait"]).unwrap();
    api.path_storage("archive", "host", &copy);
    std::thread::scope(|scope| {
        let replace = scope.spawn(|| {
            let hubs = voters(&api, 3);
            let leader = hubs.iter().find(|hub| hub["leader"] == true).unwrap()["address"].as_str().unwrap();
            bed.cluster.kubectl(&["delete", "pod", leader.split('.').next().unwrap()]).unwrap();
            voters(&api, 3);
            bed.helm("hub", "hub-chart", &["--set=names={hub.example}", "--wait"]);
        });
        for round in (0..).take_while(|_| !replace.is_finished()) {
            fs::write(source.join(format!("round-{round}")), tree::bytes(round, 1 << 20)).unwrap();
            api.fluvial(&["sync", "set", "--to=archive", "--wait"]).unwrap();
        }
    });
    assert_eq!(tree::difference(&source, &copy.join("set")), "");
    api.kubectl(&["--tls-server-name=hub.example", "get", "dataset", "set"]).unwrap();

    // The other cluster reaches only the public address, and has found the new hub pods behind that address.
    let dataset = "{apiVersion: data.fluid.io/v1alpha1, kind: Dataset, metadata: {name: from-edge}, \
                   spec: {mounts: [{name: data, mountPoint: 'local:///data'}]}}";
    edge.cluster.apply(dataset).unwrap();
    wait_for(LONG, "the hubs to learn of it", || api.kubectl(&["get", "dataset", "from-edge"]));
    drop(edge);

    // The first pod, which created the fleet, joins it after losing its volume.
    bed.lose(&["hub-0"]);
    wait_for(LONG, "a new hub in the first pod", || {
        let hubs = voters(&api, 3);
        if hubs.iter().any(|hub| hub["id"] == 1) { Err(hubs) } else { Ok(()) }
    });

    recover_from_the_last_volume(&bed, &api);

    // After the loss of every volume, the scheduled snapshot brings the fleet back.
    bed.cluster.kubectl(&["create", "job", "now", "--from=cronjob/hub-snapshot"]).unwrap();
    bed.cluster.wait_long(LONG, "job", "now", "/status/succeeded", |count| count == 1);
    let saved = fs::read_dir(bed.node.path("/var/lib/kubelet/disks/snapshots")).unwrap().next().unwrap().unwrap();
    bed.cluster.kubectl(&["delete", "statefulset", "hub"]).unwrap();
    wait_for(LONG, "the hubs to stop", || {
        let left =
            bed.cluster.kubectl(&["get", "pods", "--selector=app.kubernetes.io/name=fluvial-hub", "--output=name"])?;
        if left.is_empty() { Ok(()) } else { Err(left) }
    });
    fs::remove_dir_all(bed.node.path("/var/lib/kubelet/disks/data-hub-0/hub")).unwrap();
    bed.helm(
        "hub",
        "hub-chart",
        &[&format!("--set=replicas=1,snapshots.restore={}", saved.file_name().display()), "--wait"],
    );
    voters(&api, 1);
    assert!(api.fluvial(&["dataset", "ls", "set"]).unwrap().contains("round-0"));
}
