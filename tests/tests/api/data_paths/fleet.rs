//! The fleet on which the cases of `table.yaml` run: two host clusters with all engines, an S3 server, and a Kubernetes
//! member.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use fluvial_kinds::kinds::KINDS;
use fluvial_kinds::resource::Scope;
use fluvial_tests::bed::fluvial_bin;
use fluvial_tests::connection::{Call, Connection, Protocol, kubeconfig_tls};
use fluvial_tests::federation::{Api, DEADLINE, Federation};
use fluvial_tests::kubernetes::Cluster;
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::wait::wait_for;
use fluvial_tests::{engines, mount};
use http::Method;
use serde_json::{Value, json};

use super::table::Row;

const HOSTS: [&str; 2] = ["annex", "lab"];

/// All the output that the user saw, on success or on failure.
type Outcome = Result<String, String>;

pub struct Fleet {
    federation: Federation,
    /// A user with the role `edit` in `team-a`.
    editor: Api,
    minio: Minio,
    kubernetes: Option<Cluster>,
}

/// Creates an object, by default in `team-a`, and returns its path. It costs far less than `kubectl`.
fn post(api: &Api, object: &Value, is_dry_run: bool) -> Result<String, String> {
    let info = &KINDS.iter().find(|kind| object["kind"] == kind.info.kind).unwrap().info;
    let mut object = object.clone();
    object["apiVersion"] = json!(info.api_version());
    let namespace = object["metadata"]["namespace"].as_str().unwrap_or("team-a");
    let scope = if info.scope == Scope::Namespaced { format!("/namespaces/{namespace}") } else { String::new() };
    let root = if info.group.is_empty() { "api" } else { "apis" };
    let collection = format!("/{root}/{}{scope}/{}", info.api_version(), info.plural);
    let path = format!("{collection}?fieldValidation=Strict{}", if is_dry_run { "&dryRun=All" } else { "" });
    let call = Call { method: Method::POST, path, content_type: "application/json", body: object.to_string().into() };
    let config: Value = serde_yaml_ng::from_str(&fs::read_to_string(&api.kubeconfig).unwrap()).unwrap();
    let address = config["clusters"][0]["cluster"]["server"].as_str().unwrap().trim_start_matches("https://");
    let tls = kubeconfig_tls(&api.kubeconfig).unwrap();
    let exchange = async { Connection::open(address, &tls, Protocol::Http1).await?.call(call).await };
    let reply = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(exchange).unwrap();
    if !reply.status.is_success() {
        return Err(format!("{}: {}", reply.status, String::from_utf8_lossy(&reply.body)));
    }
    Ok(format!("{collection}/{}", object["metadata"]["name"].as_str().unwrap()))
}

/// Waits until an object is ready, has failed for good or shows the refusal, and returns its status.
fn settled(api: &Api, path: &str, refusal: Option<&str>) -> Outcome {
    let started = Instant::now();
    wait_for(DEADLINE * 2, path, || -> Result<Outcome, String> {
        let status = serde_json::from_str::<Value>(&api.read(path)?).unwrap()["status"].take();
        let text = status.to_string();
        let mut conditions = status["conditions"].as_array().into_iter().flatten();
        if conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True") {
            return Ok(Ok(text));
        }
        let is_over = status["finishedTime"].is_string() && status["phase"] == "Failed";
        let is_refused = refusal.is_some_and(|words| text.contains(words));
        if is_over || is_refused || started.elapsed() > DEADLINE { Ok(Err(text)) } else { Err(text) }
    })
}

impl Fleet {
    /// Starts the hosts and runs the script, which must write `editor.kubeconfig`.
    pub fn start(setup: &str) -> Self {
        let mut federation = Federation::start_with_init_arguments(1, &[], &["--separate-teams"]);
        federation.member_arguments = engines::agent_arguments();
        federation.agent_environment = vec![("PATH".to_owned(), engines::search_path())];
        for name in HOSTS {
            federation.add_member(name);
            federation.api.wait_until("cluster", name, "/status/state", |state| state == "Ready");
        }
        let editor = Api { kubeconfig: federation.folder().join("editor.kubeconfig") };
        let fleet = Self { federation, editor, minio: Minio::start(), kubernetes: None };
        fleet.administer(setup).unwrap_or_else(|output| panic!("{output}"));
        fleet
    }

    /// Joins the cluster `kube`, an API server without nodes, unless that is done.
    pub fn join_kubernetes(&mut self) {
        self.kubernetes.get_or_insert_with(|| {
            let cluster = Cluster::start();
            cluster.define_kinds();
            for name in ["team-a", "team-b"] {
                post(&cluster, &json!({ "kind": "Namespace", "metadata": { "name": name } }), false).unwrap();
            }
            let kubeconfig = format!("--cluster-kubeconfig={}", cluster.kubeconfig.display());
            self.federation.member_arguments = vec!["--platform=kubernetes".to_owned(), kubeconfig];
            self.federation.add_member("kube");
            self.federation.api.wait_until("cluster", "kube", "/status/state", |state| state == "Ready");
            cluster
        });
    }

    /// Replaces the placeholders that are the same in all test cases, such as `$DIR` and `$S3_ENDPOINT`.
    fn fill_in(&self, text: &str) -> String {
        text.replace("$DIR", self.federation.folder().to_str().unwrap())
            .replace("$S3_ENDPOINT", &self.minio.endpoint)
            .replace("$S3_ID", &self.minio.access_key)
            .replace("$S3_KEY", &self.minio.secret_key)
    }

    fn shell(&self, user: &Api, script: &str) -> Outcome {
        let folder = self.federation.folder();
        let output = Command::new("bash")
            .args(["-eu", "-o", "pipefail", "-c", &self.fill_in(script)])
            .current_dir(folder)
            .env("PATH", format!("{}:{}", fluvial_bin().with_file_name("").display(), engines::search_path()))
            .env("FLUVIAL_KUBECONFIG", &user.kubeconfig)
            .env("XDG_CACHE_HOME", folder.join("client-cache"))
            .envs(self.kubernetes.iter().map(|cluster| ("KUBECONFIG", &cluster.kubeconfig)))
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    /// Runs a script as the administrator.
    pub fn administer(&self, script: &str) -> Outcome {
        self.shell(&self.federation.api, script)
    }

    /// Creates an object as the editor.
    pub fn create(&self, object: &Value) -> Result<String, String> {
        post(&self.editor, object, false)
    }

    /// Runs a test case (`row`) with `value` in place of `$X`. Objects that have no name of their own are named `name`.
    pub fn attempt(&self, row: &Row, name: &str, value: &Value, refusal: Option<&str>) -> Outcome {
        let script = |text: &str| text.replace("$X", value.as_str().unwrap_or_default()).replace("$NAME", name);
        self.administer(&script(&row.given)).unwrap_or_else(|output| panic!("{name}: {output}"));
        let objects = row.objects(value);
        let mut status = String::new();
        for (at, object) in objects.iter().enumerate() {
            let text = self.fill_in(&object.to_string()).replace("$NAME", name);
            let mut object: Value = serde_json::from_str(&text).unwrap();
            if object["metadata"]["name"].is_null() {
                object["metadata"]["name"] = json!(name);
            }
            let is_in_member = object.as_object_mut().unwrap().remove("in").is_some();
            let api = if is_in_member { self.kubernetes.as_deref().unwrap() } else { &self.editor };
            let is_last = at + 1 == objects.len();
            let is_dry_run = is_last && row.admit_only && refusal.is_none();
            let path = post(api, &object, is_dry_run)?;
            if is_last && !is_dry_run {
                status = settled(api, &path, refusal)?;
            }
        }
        self.shell(&self.editor, &script(&row.then)).map(|output| status + &output)
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        // Engines and mounts outlive their agents, so killing the agents is only the first step of the clean-up.
        for name in HOSTS {
            self.federation.kill_member(name);
        }
        let folder = self.federation.folder();
        engines::processes(folder).into_iter().chain(mount::mount_processes(folder)).for_each(mount::kill);
        let table = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        let points = table.lines().rev().filter_map(|line| line.split(' ').nth(4));
        for point in points.filter(|point| Path::new(point).starts_with(folder)) {
            let _ = Command::new("umount").args(["-l", point]).status();
        }
    }
}
