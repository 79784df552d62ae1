//! Sets up the two-cluster fleet of `docs/guides/another-cluster.md`, and provides the helpers that the test's steps
//! share.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use fluvial_tests::bed::{bed_bin, fluvial_bin, repo_root};
use fluvial_tests::federation::{Api, DEADLINE, stdout_of};
use fluvial_tests::kubernetes::reader::with_claim;
use fluvial_tests::kubernetes::{BUSYBOX, IMAGE, Site, load_fluvial};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};
use tempfile::TempDir;

/// The team's namespace, on the hub and in both clusters.
pub const TEAM: &str = "vision";
const GUIDE: &str = "docs/guides/another-cluster.md";
/// How long one script may take, as an argument of `timeout`.
const SCRIPT_DEADLINE: &str = "200s";

/// The member clusters `a` and `b`, both granted to [`TEAM`], and a hub that runs in `a` and keeps teams separate. In
/// `a`, the Dataset `photos` is bound, with the PVC `uploads` as its source.
pub struct Fleet {
    pub a: Site,
    pub b: Site,
    /// The hub, as its administrator.
    pub admin: Api,
    /// The hub, as an editor of [`TEAM`].
    pub team: Api,
    folder: TempDir,
}

impl Fleet {
    pub fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let home = folder.path();
        let [a, b] = Site::pair();
        b.node.load(&load_fluvial(&a.node, home));
        fs::create_dir(home.join("bin")).unwrap();
        for (name, original) in [
            ("a.kubeconfig", a.cluster.kubeconfig.clone()),
            ("b.kubeconfig", b.cluster.kubeconfig.clone()),
            ("deploy", repo_root().join("deploy")),
            ("bin/fluvial", fluvial_bin()),
            ("bin/helm", bed_bin("helm")),
            ("bin/kubectl", bed_bin("kubectl")),
        ] {
            symlink(original.canonicalize().unwrap(), home.join(name)).unwrap();
        }
        for site in [&a, &b] {
            site.cluster.kubectl(&["create", "namespace", TEAM]).unwrap();
        }
        a.volume("fluvial-hub", "data-fluvial-hub-0");
        fs::write(a.claim(TEAM, "uploads").join("cat.jpg"), tree::bytes(1, 9 << 20)).unwrap();

        let admin = Api { kubeconfig: home.join("admin.kubeconfig") };
        let team = Api { kubeconfig: home.join("team.kubeconfig") };
        let fleet = Self { a, b, admin, team, folder };
        for heading in ["Install", "Grant the team both clusters", "Create the Dataset"] {
            fleet.follow_guide(heading);
        }
        fleet
    }

    /// Runs the commands of one section of `docs/guides/another-cluster.md` as they are printed, and returns their
    /// output.
    #[track_caller]
    pub fn follow_guide(&self, heading: &str) -> String {
        self.follow_page(GUIDE, heading)
    }

    /// Like [`Self::follow_guide`], for any page of the manual.
    #[track_caller]
    pub fn follow_page(&self, page: &str, heading: &str) -> String {
        let guide = fs::read_to_string(repo_root().join(page)).unwrap();
        let section = guide.split("\n## ").find(|section| section.lines().next() == Some(heading));
        let blocks = section.unwrap_or_default().split("```sh\n").skip(1);
        let script: String = blocks.map(|rest| rest.split_once("```").unwrap().0).collect();
        assert!(!script.is_empty(), "{page} has no commands under the heading {heading:?}");
        self.shell(&script)
    }

    /// Runs a script with the files and variables that `docs/guides/another-cluster.md` assumes, and returns its
    /// output.
    #[track_caller]
    pub fn shell(&self, script: &str) -> String {
        let home = self.folder.path();
        let public = self.a.cluster.network.public_address();
        let store = &self.b.store;
        let output = Command::new("timeout")
            .args([SCRIPT_DEADLINE, "bash", "-eux", "-o", "pipefail", "-c", &format!("PS4='+$SECONDS '\n{script}")])
            .current_dir(home)
            .env_clear()
            .env("PATH", format!("{}/bin:{}", home.display(), std::env::var("PATH").unwrap()))
            .env("HOME", home)
            .envs([("IMAGE", IMAGE), ("APP_IMAGE", BUSYBOX), ("AWS_EC2_METADATA_DISABLED", "true")])
            .envs([("HUB", &public), ("A_HOST", &public)])
            .envs([("B_ENDPOINT", &store.endpoint), ("B_KEY", &store.access_key), ("B_SECRET", &store.secret_key)])
            .stderr(Stdio::inherit())
            .output()
            .unwrap();
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        eprint!("{printed}");
        assert!(output.status.success(), "this script ended with {}:\n{script}", output.status);
        printed
    }

    /// Places `NAME` or `NAME@TAG` in `b` as the team, and waits for the Placement, which is called `NAME` or `NAME-TAG`.
    #[track_caller]
    pub fn place_in_b(&self, dataset: &str) {
        let name = dataset.replace('@', "-");
        let create = ["placement", "create", &name, "--dataset", dataset, "--cluster=b", "--wait", "--timeout=90s"];
        self.team.fluvial(&create).unwrap();
    }

    /// Prints objects and logs that help to explain a failure.
    pub fn print_state(&self) {
        let print = |name: &str, api: &Api, command: &str| {
            let output = api.kubectl(&command.split(' ').collect::<Vec<_>>());
            eprintln!("--- {name}: kubectl {command}\n{}", output.unwrap_or_else(|error| error));
        };
        let statuses = r#"--output=jsonpath={range.items[*]}{.kind}/{.metadata.name}={.status}{"\n"}{end}"#;
        print("hub", &self.admin, &format!("get datasets,placements,datamigrates --all-namespaces {statuses}"));
        print("a", &self.a.cluster, "logs --namespace=fluvial-hub fluvial-hub-0 --tail=30");
        for (name, site) in [("a", &self.a), ("b", &self.b)] {
            for command in [
                "get pods,pvc,datasets --all-namespaces",
                "get events --all-namespaces --field-selector=type=Warning",
                "logs --namespace=fluvial-system deployment/fluvial-member --tail=30",
                "logs --namespace=fluvial-system daemonset/fluvial-node --tail=30",
            ] {
                print(name, &site.cluster, command);
            }
        }
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.print_state();
        }
    }
}

/// Waits until the status of the team's object of one of Fluid's kinds satisfies `good`, and returns that status.
#[track_caller]
pub fn until_status(site: &Site, plural: &str, name: &str, good: impl Fn(&Value) -> bool) -> Value {
    until_status_at(site, &format!("/apis/data.fluid.io/v1alpha1/namespaces/{TEAM}/{plural}/{name}"), good)
}

#[track_caller]
fn until_status_at(site: &Site, path: &str, good: impl Fn(&Value) -> bool) -> Value {
    wait_for(DEADLINE, &format!("the status of {path}"), || {
        let status = serde_json::from_str::<Value>(&site.cluster.read(path)?).unwrap()["status"].take();
        if good(&status) { Ok(status) } else { Err(status.to_string()) }
    })
}

/// Applies an object of one of Fluid's kinds in the team's namespace.
#[track_caller]
pub fn apply(site: &Site, kind: &str, name: &str, spec: &Value) {
    let metadata = json!({ "namespace": TEAM, "name": name });
    let object = json!({ "apiVersion": "data.fluid.io/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec });
    site.cluster.apply(&object.to_string()).unwrap();
}

/// Creates a Dataset with a runtime, and waits until it is bound.
#[track_caller]
pub fn bind_dataset(site: &Site, name: &str, spec: &Value) {
    apply(site, "Dataset", name, spec);
    apply(site, "AlluxioRuntime", name, &json!({ "replicas": 1 }));
    until_status(site, "datasets", name, |status| status["phase"] == "Bound");
}

/// Creates the PVC `NAME-disk` with `text` in its file `file`, and a Dataset with that source. Returns the PVC's folder
/// once the Dataset is bound.
#[track_caller]
pub fn claim_dataset(site: &Site, name: &str, text: &str) -> PathBuf {
    let folder = site.claim(TEAM, &format!("{name}-disk"));
    fs::write(folder.join("file"), text).unwrap();
    let mount = json!({ "mountPoint": format!("pvc://{name}-disk"), "name": "data", "path": "/" });
    bind_dataset(site, name, &json!({ "mounts": [mount] }));
    folder
}

/// Creates a bucket in the cluster's store, with `text` in `file`, and grants the store's keys to the cluster's agent.
/// Returns a Dataset's mount of that bucket.
#[track_caller]
pub fn private_bucket(site: &Site, name: &str, text: &str) -> Value {
    let Site { store, cluster, .. } = site;
    store.create_bucket(name);
    store.put_object(name, "file", text.as_bytes());
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": { "namespace": TEAM, "name": "store" },
        "stringData": { "access_key_id": store.access_key, "secret_access_key": store.secret_key },
    });
    cluster.apply(&secret.to_string()).unwrap();
    cluster.apply(&cluster.fluvial(&["member", "grants", TEAM, "--secret=store"]).unwrap()).unwrap();
    let option = |key: &str| json!({ "name": key, "valueFrom": { "secretKeyRef": { "name": "store", "key": key } } });
    json!({
        "mountPoint": format!("s3://{name}"), "name": "data", "path": "/",
        "options": { "endpoint": store.endpoint, "region": Minio::REGION },
        "encryptOptions": [option("access_key_id"), option("secret_access_key")],
    })
}

/// Runs a script in a new pod of the team that has the claim at `/data`, and returns its output. It must succeed.
#[track_caller]
pub fn run_pod(site: &Site, claim: &str, script: &str) -> String {
    let mut pod = with_claim("", claim, script);
    pod["metadata"] = json!({ "namespace": TEAM, "generateName": "script-" });
    let created = site.cluster.create(&pod.to_string()).unwrap();
    let name = created.split(['/', ' ']).nth(1).unwrap();
    let path = format!("/api/v1/namespaces/{TEAM}/pods/{name}");
    let status = until_status_at(site, &path, |status| status["phase"] == "Succeeded" || status["phase"] == "Failed");
    let output = site.cluster.read(&format!("{path}/log?container=main")).unwrap();
    assert_eq!(status["phase"], "Succeeded", "{script}: {output}");
    // Even a finished pod would keep its claim from being deleted.
    site.cluster.kubectl(&["delete", "pod", name, "--namespace", TEAM]).unwrap();
    output
}

/// Runs kubectl in the team's namespace.
#[track_caller]
pub fn kubectl(site: &Site, line: &str) -> String {
    let arguments: Vec<&str> = ["--namespace", TEAM].into_iter().chain(line.split(' ')).collect();
    site.cluster.kubectl(&arguments).unwrap()
}

/// Starts an idle pod of the team that has the claim at `/data`, and waits until it runs.
#[track_caller]
pub fn start_pod(site: &Site, name: &str, claim: &str) {
    let mut pod = with_claim(name, claim, "sleep 3000");
    pod["metadata"]["namespace"] = TEAM.into();
    site.cluster.create(&pod.to_string()).unwrap();
    kubectl(site, &format!("wait pod/{name} --for=condition=Ready --timeout=90s"));
}

/// The reason of the condition `Ready` of one of the team's Datasets.
#[track_caller]
pub fn ready_reason(site: &Site, dataset: &str) -> String {
    kubectl(
        site,
        &format!(r#"get dataset {dataset} --output=jsonpath={{.status.conditions[?(@.type=="Ready")].reason}}"#),
    )
}

/// Deletes the pod of a cluster's agent, with all that the agent knows, and waits for the next one.
#[track_caller]
pub fn replace_agent(site: &Site) {
    let pods = kubectl(site, "get pods --namespace=fluvial-system --output=name");
    for pod in pods.lines().filter(|pod| pod.starts_with("pod/fluvial-member")) {
        kubectl(site, &format!("delete {pod} --namespace=fluvial-system --grace-period=1"));
    }
    kubectl(site, "rollout status deployment/fluvial-member --namespace=fluvial-system --timeout=90s");
}

/// A file's SHA-256, as `sha256sum` prints it.
pub fn digest_of(file: &Path) -> String {
    let output = stdout_of(Command::new("sha256sum").arg(file).output().unwrap()).unwrap();
    output.split_once(' ').unwrap().0.to_owned()
}
