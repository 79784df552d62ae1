//! A fleet whose machines have every engine enabled, and the steps that the engine tests share.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use fluvial_tests::bed::repo_root;
use fluvial_tests::engines::{self, object};
use fluvial_tests::federation::{Api, Federation};
use fluvial_tests::mount::{self, Mounted};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

/// The timeout for each wait. It is long because several JVMs start slowly on a busy machine.
pub const DEADLINE: Duration = Duration::from_secs(300);
const FILES: [(&str, usize); 4] = [("large.bin", 20 << 20), ("a b/ü.txt", 70_001), ("a b/deep/x", 4096), ("empty", 0)];
pub const BYTES: u64 = (20 << 20) + 70_001 + 4096;

pub struct Fleet {
    pub federation: Federation,
    pub api: Api,
    pub minio: Minio,
    /// A local directory with the same files as `s3://data/set`.
    pub source: PathBuf,
    agents: Vec<&'static str>,
}

/// Writes the test files into a directory.
pub fn write_files(directory: &Path) {
    for (seed, (name, size)) in (0..).zip(FILES) {
        fs::create_dir_all(directory.join(name).parent().unwrap()).unwrap();
        fs::write(directory.join(name), tree::bytes(seed, size)).unwrap();
    }
}

pub fn writable(mount: &Value) -> Value {
    json!({ "accessModes": ["ReadWriteMany"], "mounts": [mount] })
}

/// A JuiceFS volume whose data is in a directory.
pub fn local_volume(fleet: &Fleet, name: &str, metaurl: &str) -> Value {
    let bucket = fleet.federation.folder().join(name);
    writable(&engines::mount("juicefs:///", &json!({ "metaurl": metaurl, "storage": "file", "bucket": bucket }), &[]))
}

impl Fleet {
    /// Starts these agents: clusters, and the node `n1` of cluster `a`.
    pub fn start(agents: &[&'static str]) -> Self {
        let mut federation = Federation::start(1, &[]);
        let minio = Minio::start();
        let class = format!("--engine={}", repo_root().join("tests/tests/reading/engines/class.yaml").display());
        federation.node_arguments = [engines::agent_arguments(), vec![class]].concat();
        federation.member_arguments = [&federation.node_arguments[..], &["--listen=127.0.0.1:0".to_owned()]].concat();
        federation.agent_environment = vec![("PATH".to_owned(), engines::search_path())];
        let api = federation.api.clone();
        for agent in agents {
            if *agent == "n1" {
                federation.add_node("a", agent);
                api.wait_until("cluster", "a", "/status/nodes/1", |_| true);
            } else {
                federation.add_member(agent);
                api.wait_until("cluster", agent, "/status/address", |address| address != "");
            }
        }
        let source = federation.folder().join("source");
        write_files(&source);
        minio.create_bucket("data");
        for (name, _) in FILES {
            minio.put_object("data", &format!("set/{name}"), &fs::read(source.join(name)).unwrap());
        }
        let fleet = Self { federation, api, minio, source, agents: agents.to_vec() };
        fleet.apply(&engines::secret(&fleet.minio, &[]));
        fleet
    }

    #[track_caller]
    pub fn apply(&self, object: &Value) {
        self.api.apply(&object.to_string()).unwrap();
    }

    /// Creates a Dataset with its runtime, and returns the engine's status once it is Bound.
    #[track_caller]
    pub fn serve(&self, name: &str, dataset: &Value, kind: &str, runtime: &Value) -> Value {
        self.apply(&object(kind, name, runtime));
        self.apply(&object("Dataset", name, dataset));
        self.until(name, |status| status["phase"] == "Bound" && status["engines"][0]["ready"] == true)["engines"][0]
            .take()
    }

    /// Waits until a Dataset's status satisfies `good`, and returns that status.
    #[track_caller]
    pub fn until(&self, name: &str, good: impl Fn(&Value) -> bool) -> Value {
        self.api.wait_long(DEADLINE, "dataset", name, "/status", good)["status"].take()
    }

    /// Waits until the catalog has these rows.
    #[track_caller]
    pub fn until_rows(&self, sql: &str, expected: &Value) {
        wait_for(DEADLINE, sql, || {
            let rows = self.api.query(sql).unwrap();
            let cells = |row: &Value| row.as_object().unwrap().values().cloned().collect::<Value>();
            let rows: Value = rows.as_array().unwrap().iter().map(cells).collect();
            if rows == *expected { Ok(()) } else { Err(rows.to_string()) }
        });
    }

    #[track_caller]
    pub fn until_cached(&self, name: &str, engine: &str, bytes: u64) {
        let sql =
            format!("select max(cached_bytes) from cache_locations where dataset = '{name}' and engine = '{engine}'");
        self.until_rows(&sql, &json!([[bytes]]));
    }

    #[track_caller]
    pub fn load(&self, name: &str, engine: &str, bytes: u64) {
        self.api.fluvial(&["load", name, "--metadata", "--wait", "--timeout=150s"]).unwrap();
        self.until_cached(name, engine, bytes);
    }

    /// Patches a runtime's spec, and waits until it has `workers` ready workers with a cache capacity of `capacity`
    /// bytes each.
    #[track_caller]
    pub fn edit(&self, kind: &str, name: &str, spec: &Value, workers: u32, capacity: u64) {
        self.api.kubectl(&["patch", kind, name, "--type=merge", "-p", &json!({ "spec": spec }).to_string()]).unwrap();
        let sql = format!(
            "select count(*), min(capacity_bytes), max(capacity_bytes) from cache_nodes where dataset = '{name}'"
        );
        self.until_rows(&sql, &json!([[workers, capacity, capacity]]));
        self.api.wait_until(kind, name, "/status/workerNumberReady", |ready| *ready == workers);
    }

    /// Edits a ThinRuntime's options, and waits until a new client serves with them.
    #[track_caller]
    pub fn edit_options(&self, name: &str) {
        let pid = wait_for(DEADLINE, "a client", || self.pid(name, "client").ok_or("none"));
        let patch = json!({ "spec": { "fuse": { "options": { "edited": "1" } } } }).to_string();
        self.api.kubectl(&["patch", "thinruntime", name, "--type=merge", "-p", &patch]).unwrap();
        self.until(name, |status| {
            let engine = &status["engines"][0];
            engine["ready"] == true && engine["settings"]["fuse.options.edited"] == "1"
        });
        assert_ne!(self.pid(name, "client"), Some(pid));
    }

    /// Mounts a dataset on one of the agents.
    #[track_caller]
    pub fn mount(&self, name: &str, agent: &str) -> Mounted {
        let on = if agent == "n1" { ["--cluster=a", "--node=n1"] } else { ["--cluster", agent] };
        Mounted::with(&self.api, name, self.federation.folder().join(format!("{name}-{agent}")), &on)
    }

    /// Waits until a directory has the test files again.
    #[track_caller]
    pub fn until_identical(&self, directory: &Path) {
        wait_for(DEADLINE, "identical files", || match tree::difference(&self.source, directory) {
            difference if difference.is_empty() => Ok(()),
            difference => Err(difference),
        });
    }

    /// The process of a component on the machine `a`.
    pub fn pid(&self, name: &str, role: &str) -> Option<u32> {
        let dataset = self.api.get("dataset", name)?;
        let file = format!("engines/{}/{role}.pid", dataset["metadata"]["uid"].as_str()?);
        fs::read_to_string(self.federation.member_dir("a").join(file)).ok()?.split(' ').next()?.parse().ok()
    }

    /// Kills a component, and waits until another process replaces it.
    #[track_caller]
    pub fn kill(&self, name: &str, role: &str) {
        let pid = self.pid(name, role).unwrap();
        mount::kill(pid);
        wait_for(DEADLINE, "a restart", || self.pid(name, role).filter(|new| *new != pid).ok_or("none"));
    }

    /// Asserts that no command line, status or agent log has a secret.
    #[track_caller]
    pub fn assert_hidden(&self, secret: &str) {
        let processes = engines::processes(self.federation.folder());
        assert!(!processes.is_empty());
        let commands = processes.iter().filter_map(|pid| fs::read_to_string(format!("/proc/{pid}/cmdline")).ok());
        let objects = self.api.kubectl(&["get", "datasets,cachelocations", "-o", "json"]).unwrap();
        for text in commands.chain([objects, self.federation.log("member-a")]) {
            assert!(!text.contains(secret), "{text}");
        }
    }

    fn mounts(&self) -> Vec<String> {
        let table = fs::read_to_string("/proc/self/mountinfo").unwrap();
        let points = table.lines().filter_map(|line| line.split(' ').nth(4));
        points.filter(|point| Path::new(point).starts_with(self.federation.folder())).map(str::to_owned).collect()
    }

    fn engine_directories(&self) -> Vec<PathBuf> {
        let all =
            self.agents.iter().flat_map(|name| [self.federation.member_dir(name), self.federation.node_dir(name)]);
        all.flat_map(|data| fs::read_dir(data.join("engines"))).flatten().flatten().map(|entry| entry.path()).collect()
    }

    /// Removes the cluster `a`, whose engines must be gone when the command returns.
    #[track_caller]
    pub fn remove_cluster(&self) {
        assert!(!self.engine_directories().is_empty());
        self.api.fluvial(&["cluster", "remove", "a"]).unwrap();
        assert_eq!(self.engine_directories(), Vec::<PathBuf>::new());
    }

    /// Deletes all runtimes of these kinds, and waits until no process, mount or file of theirs is left.
    #[track_caller]
    pub fn remove(&self, kinds: &str) {
        assert!(!self.engine_directories().is_empty());
        self.api.kubectl(&["delete", &format!("datasetmounts,{kinds}"), "--all"]).unwrap();
        wait_for(DEADLINE, "no residue", || {
            let residue = (engines::processes(self.federation.folder()), self.mounts(), self.engine_directories());
            if residue == Default::default() { Ok(()) } else { Err(residue) }
        });
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        // Engines outlive their agents, so a failed test would leave them running.
        for agent in &self.agents {
            if *agent == "n1" { self.federation.kill_node(agent) } else { self.federation.kill_member(agent) }
        }
        engines::processes(self.federation.folder()).into_iter().for_each(mount::kill);
        for point in self.mounts() {
            let _ = Command::new("umount").args(["-l", &point]).status();
        }
        for directory in self.engine_directories() {
            for role in ["master", "worker", "client"] {
                let log = fs::read_to_string(directory.join(role).with_extension("log")).unwrap_or_default();
                log.lines()
                    .filter(|line| !line.starts_with('\t'))
                    .rev()
                    .take(10)
                    .for_each(|line| eprintln!("{role}: {line}"));
            }
        }
    }
}
