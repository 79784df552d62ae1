//! Operations of all kinds in three clusters while hubs and agents are repeatedly killed: each succeeds, nothing runs
//! twice, and the data arrives intact.
//!
//! `FLUVIAL_SEED=N` repeats the sequence; `FLUVIAL_OPERATIONS=N` makes it longer.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use fluvial_simulation::random::{Random, number, seed};
use fluvial_tests::federation::{Federation, stdout_of};
use fluvial_tests::steps::file_uri;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

const CLUSTERS: [&str; 3] = ["a", "b", "c"];
/// The default number of operations, which is as many as CI has time for.
const OPERATIONS: u64 = 10;
/// Operations per batch. More would only be slower, not a harder test.
const AT_ONCE: usize = 10;
/// Timeout for a batch, allowing for the kills.
const LONG: Duration = Duration::from_secs(120);

/// The fleet under test, with the random generator that chooses its operations and kills.
struct World {
    federation: Federation,
    random: Random,
    source: PathBuf,
    /// Where each process writes a line when it begins.
    start_log: PathBuf,
    killed: usize,
}

impl World {
    fn start(seed: u64) -> Self {
        let mut federation = Federation::start(3, &[]);
        federation.member_arguments = ["--process-user", "root"].map(str::to_owned).into();
        CLUSTERS.iter().for_each(|cluster| federation.add_member(cluster));
        let folder = federation.folder().to_owned();
        let source = folder.join("source");
        let start_log = folder.join("begun");
        tree::make(&source, 61, 60, 20_000);
        fs::write(source.join("large"), tree::bytes(62, 12 << 20)).unwrap();
        fs::create_dir(&start_log).unwrap();
        let api = &federation.api;
        for cluster in CLUSTERS {
            api.path_storage(&format!("disk-{cluster}"), cluster, &folder.join(format!("disk-{cluster}")));
        }
        let vault = file_uri(&folder.join("vault"));
        let vault = ["repository", "create", "vault", "--uri", &vault, "--cluster", "a", "--password", "correct horse"];
        api.fluvial(&vault).unwrap();
        api.path_dataset("first", &source);
        api.fluvial(&["backup", "first", "--repository", "vault", "--wait", "--timeout", "60s"]).unwrap();
        Self { federation, random: Random::new(seed), source, start_log, killed: 0 }
    }

    fn pick(&mut self, count: usize) -> usize {
        usize::try_from(self.random.below(count as u64)).unwrap()
    }

    /// Applies an object, trying each hub until one succeeds. An unknown outcome is simply retried.
    fn apply(&mut self, object: &Value) {
        let file = self.federation.folder().join("object.json");
        fs::write(&file, object.to_string()).unwrap();
        wait_for(LONG, "a hub to accept an object", || {
            let apply = ["apply", "--request-timeout=10s", "-f", file.to_str().unwrap()];
            any(&self.federation.running(), |hub| self.federation.on(hub, &apply))
        });
    }

    /// Kills a random agent or hub and restarts it after a pause.
    fn kill(&mut self) {
        let pause = Duration::from_millis(self.random.below(1500));
        let which = self.pick(5);
        match CLUSTERS.get(which) {
            Some(cluster) => {
                self.federation.kill_member(cluster);
                std::thread::sleep(pause);
                self.federation.run_member(cluster);
            }
            None => {
                let hub = self.pick(3) + 1;
                self.federation.kill_hub(hub);
                std::thread::sleep(pause);
                self.federation.run_hub(hub);
            }
        }
        self.killed += 1;
    }

    /// Generates a random operation named after `number`, and returns its kind and manifest.
    fn operation(&mut self, number: usize) -> (&'static str, Value) {
        let name = format!("op-{number}");
        let cluster = CLUSTERS[self.pick(3)];
        let dataset = json!({ "name": format!("set-{}", number / 5), "namespace": "default" });
        let (kind, spec) = match number % 5 {
            0 => ("DataLoad", json!({ "dataset": dataset })),
            1 => {
                let to = json!({ "storage": { "name": format!("disk-{cluster}") } });
                ("DataMigrate", json!({ "from": { "dataset": dataset }, "to": to }))
            }
            2 => ("DataBackup", json!({ "dataset": dataset["name"], "repository": "vault" })),
            3 => {
                let line =
                    format!("echo begun >> {}\nsleep 1\ncat large > /dev/null", self.start_log.join(&name).display());
                let seen = json!({ "name": dataset["name"], "namespace": "default", "mountPath": "/mnt" });
                let script = format!("cd /mnt\n{line}\n");
                ("DataProcess", json!({ "dataset": seen, "processor": { "script": { "source": script } } }))
            }
            _ => {
                let folder = self.federation.folder().join(&name);
                // Only cluster `a` has the repository.
                let directory = json!({ "cluster": "a", "path": folder });
                ("DataRestore", json!({ "dataset": "first", "repository": "vault", "directory": directory }))
            }
        };
        let group = if kind == "DataRestore" { "fluvial.io" } else { "data.fluid.io" };
        let version = format!("{group}/v1alpha1");
        let metadata = json!({ "name": name, "namespace": "default" });
        (kind, json!({ "apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec }))
    }

    /// Creates a dataset for the next operations, and places it in a random cluster.
    fn dataset(&mut self, number: usize) {
        let name = format!("set-{number}");
        let cluster = CLUSTERS[self.pick(3)];
        let mounts = json!([{ "mountPoint": file_uri(&self.source), "name": "all", "path": "/" }]);
        self.apply(&json!({
            "apiVersion": "data.fluid.io/v1alpha1", "kind": "Dataset",
            "metadata": { "name": name, "namespace": "default" }, "spec": { "mounts": mounts },
        }));
        self.apply(&json!({
            "apiVersion": "fluvial.io/v1alpha1", "kind": "Placement", "metadata": { "name": name, "namespace": "default" },
            "spec": { "datasets": { "names": [name] }, "clusters": { "names": [cluster] } },
        }));
    }

    /// Each operation's status by name, from any hub.
    fn phases(&self, kinds: &BTreeMap<String, &str>) -> Result<BTreeMap<String, Value>, String> {
        let kinds: BTreeSet<&str> = kinds.values().copied().collect();
        let kinds = kinds.into_iter().collect::<Vec<_>>().join(",");
        let get = ["get", "--request-timeout=10s", &kinds, "-o", "json"];
        let listed = any(&self.federation.running(), |hub| self.federation.on(hub, &get))?;
        let listed: Value = serde_json::from_str(&listed).map_err(|error| error.to_string())?;
        let named = |item: &Value| (item["metadata"]["name"].as_str().unwrap().to_owned(), item["status"].clone());
        Ok(listed["items"].as_array().unwrap().iter().map(named).collect())
    }

    /// Verifies the result of a completed operation.
    fn check(&self, name: &str, kind: &str, dataset: &str) {
        let same = |folder: &Path| assert_eq!(tree::difference(&self.source, folder), "", "{name}");
        match kind {
            "DataRestore" => same(&self.federation.folder().join(name)),
            "DataProcess" => {
                assert_eq!(fs::read_to_string(self.start_log.join(name)).unwrap(), "begun\n", "{name} ran twice")
            }
            "DataMigrate" => {
                // The kubeconfig's hub may still be starting after the last kill.
                let found = self.federation.api.wait_until("dataset", dataset, "/status", Value::is_object);
                let homes = &found["status"]["homes"];
                assert_eq!(homes.as_array().map(Vec::len), Some(1), "{name}: {homes}");
                same(Path::new(homes[0]["uri"].as_str().unwrap().strip_prefix("file://").unwrap()));
            }
            _ => {}
        }
    }
}

/// The first successful answer from a hub, or else the last error.
fn any<T>(hubs: &[usize], ask: impl Fn(usize) -> Result<T, String>) -> Result<T, String> {
    let mut output = Err("no hub is running".to_owned());
    for hub in hubs {
        output = ask(*hub);
        if output.is_ok() {
            break;
        }
    }
    output
}

#[test]
fn every_operation_succeeds_despite_random_kills() {
    let seed = seed();
    let operations = usize::try_from(number("FLUVIAL_OPERATIONS").unwrap_or(OPERATIONS)).unwrap();
    println!("seed {seed}: FLUVIAL_SEED={seed} cargo nextest run -p fluvial-tests every_operation_succeeds");
    let mut world = World::start(seed);

    let mut made: BTreeMap<String, &str> = BTreeMap::new();
    for from in (0..operations).step_by(AT_ONCE) {
        for at in from..operations.min(from + AT_ONCE) {
            if at % 5 == 0 {
                world.dataset(at / 5);
            }
            let (kind, object) = world.operation(at);
            world.apply(&object);
            made.insert(format!("op-{at}"), kind);
            if world.pick(3) == 0 {
                world.kill();
            }
        }
        // Kill three more hubs or agents while the first operations run, then let the operations finish.
        for _ in 0..3 {
            std::thread::sleep(Duration::from_millis(world.random.below(2000)));
            world.kill();
        }
        wait_for(LONG, "the operations to finish", || {
            let phases = world.phases(&made)?;
            let is_over = |name: &String| {
                let phase = phases.get(name).map_or(&Value::Null, |status| &status["phase"]);
                ["Complete", "Failed", "Cancelled"].iter().any(|end| phase == end)
            };
            let open: Vec<_> = made.keys().filter(|name| !is_over(name)).collect();
            let shown = |name: &&String| format!("{name} {}: {:?}", made[*name], phases.get(*name));
            if open.is_empty() { Ok(()) } else { Err(open.iter().map(shown).collect::<Vec<_>>().join("\n")) }
        });
    }

    let phases = wait_for(LONG, "a hub to respond", || world.phases(&made));
    let bad: Vec<_> = made.keys().filter(|name| phases[*name]["phase"] != "Complete").collect();
    let shown: Vec<_> = bad.iter().map(|name| format!("{name} {}: {}", made[*name], phases[*name])).collect();
    assert!(bad.is_empty(), "after {} kills:\n{}", world.killed, shown.join("\n"));
    for (name, kind) in &made {
        let number: usize = name.trim_start_matches("op-").parse().unwrap();
        world.check(name, kind, &format!("set-{}", number / 5));
    }
    // Each backup has written one snapshot, the first one included.
    let backups = made.values().filter(|kind| **kind == "DataBackup").count() + 1;
    let mut restic = Command::new("restic");
    restic.args(["--no-cache", "snapshots", "--json", "--repo"]).arg(world.federation.folder().join("vault"));
    let snapshots = stdout_of(restic.env("RESTIC_PASSWORD", "correct horse").output().unwrap()).unwrap();
    let snapshots: Value = serde_json::from_str(&snapshots).unwrap();
    assert_eq!(snapshots.as_array().map(Vec::len), Some(backups));
    println!("{} operations, {} kills", made.len(), world.killed);
}
