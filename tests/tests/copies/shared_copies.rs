//! One copy on several nodes: how its work is spread, nodes that come, go and fall silent, and its limits.
//!
//! Each machine signs its writes with a key of its own name. The target holds every write until the test lets it pass,
//! so a copy is in a known state whenever something happens to a node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Instant;

use fluvial_base::compatibility::PROTOCOL;
use fluvial_model::protocol::report::AgentReport;
use fluvial_tests::federation::{DEADLINE, Federation};
use fluvial_tests::mount::signal;
use fluvial_tests::servers::memory_s3::{MemoryS3, Verdict};
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use http::request::Parts;
use nix::sys::signal::Signal;
use serde_json::json;

use crate::members::other_protocols::channel_of_node;
use crate::reading::nodes::Caller;

/// The name of the cluster, which is also the name of its agent's machine.
const AGENT: &str = "a";
/// The target refuses all requests of this node.
const STRANGER: &str = "stranger";
const SECRET: &str = "the-secret-of-the-source";
/// The number of objects in the target besides the dataset's files: the one record of the copy's owner.
const CLAIM: usize = 1;
const ALL: usize = usize::MAX;
const MEDIUM: usize = 256 << 10;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Write {
    machine: String,
    /// The file's path in the dataset.
    path: String,
    is_part: bool,
}

#[derive(Default)]
struct Gate {
    /// How many more writes of each machine may pass.
    quotas: BTreeMap<String, usize>,
    holds_parts: bool,
    arrived: BTreeSet<Write>,
    passed: BTreeSet<Write>,
}

impl Gate {
    fn judge(&mut self, request: &Parts) -> Verdict {
        let signature = request.headers["authorization"].to_str().unwrap();
        let machine = signature.split_once("Credential=").unwrap().1.split_once('/').unwrap().0.to_owned();
        if machine == STRANGER {
            return Verdict::Deny;
        }
        if request.method != "PUT" {
            return Verdict::Pass;
        }
        let Some((_, name)) = request.uri.path().split_once("/files/") else { return Verdict::Pass };
        let is_part = request.uri.query().is_some_and(|query| query.contains("partNumber="));
        let write = Write { machine: machine.clone(), path: format!("files/{name}"), is_part };
        self.arrived.insert(write.clone());
        let quota = self.quotas.entry(machine).or_default();
        if *quota == 0 || (is_part && self.holds_parts) {
            return Verdict::Hold;
        }
        *quota -= 1;
        self.passed.insert(write);
        Verdict::Pass
    }
}

/// A cluster with the dataset `set` in one store, and the Storage `far` in another.
struct Bed {
    federation: Federation,
    source: MemoryS3,
    target: MemoryS3,
    gate: Arc<Mutex<Gate>>,
    files: BTreeMap<String, Vec<u8>>,
}

fn environment(machine: &str) -> Vec<(String, String)> {
    let variables = [
        ("AWS_ACCESS_KEY_ID", machine),
        ("AWS_SECRET_ACCESS_KEY", MemoryS3::KEY),
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("RUST_LOG", "warn,fluvial_stores=debug,fluvial_transfer=debug,fluvial_member_agent=info"),
    ];
    variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
}

impl Bed {
    /// Starts the fixture with these nodes, and a dataset that has one file for each of `sizes`, in that order.
    fn start(nodes: &[&str], sizes: impl Iterator<Item = usize>) -> Self {
        let source = MemoryS3::start();
        let gate = Arc::new(Mutex::new(Gate::default()));
        let judge = gate.clone();
        let target = MemoryS3::start_with_gate(move |request| judge.lock().unwrap().judge(request));
        let file = |(number, size)| (format!("files/{number:04}"), tree::bytes(number, size));
        let files: BTreeMap<_, _> = (0..).zip(sizes).map(file).collect();
        files.iter().for_each(|(path, contents)| source.put_object("source", path, contents));

        let mut federation = Federation::start(1, &[]);
        federation.member_arguments = vec!["--listen".to_owned(), "127.0.0.1:0".to_owned()];
        federation.agent_environment = environment(AGENT);
        federation.add_member(AGENT);
        federation
            .api
            .wait_until("cluster", AGENT, "/status/address", |at| at.as_str().is_some_and(|at| !at.is_empty()));
        let mut bed = Self { federation, source, target, gate, files };
        nodes.iter().for_each(|node| bed.add_node(node));
        let from = bed.source.endpoint();
        let to = bed.target.endpoint();
        let region = MemoryS3::REGION;
        bed.run(&format!(
            "dataset create set --mount s3://source --option endpoint={from} --option region={region} \
             --secret-option access_key_id=reader --secret-option secret_access_key={SECRET} --wait"
        ));
        bed.run(&format!(
            "storage create far --cluster {AGENT} --uri s3://target --option endpoint={to} --option region={region} \
             --option credentials=agent --cloud far --no-check"
        ));
        bed.federation.api.until_checked("far");
        let has_all = |known: &serde_json::Value| known.as_array().map(Vec::len) == Some(nodes.len() + 1);
        bed.federation.api.wait_until("cluster", AGENT, "/status/nodes", has_all);
        bed
    }

    #[track_caller]
    fn run(&self, line: &str) -> String {
        self.federation.api.fluvial(&line.split_whitespace().collect::<Vec<_>>()).unwrap()
    }

    fn add_node(&mut self, node: &str) {
        self.federation.agent_environment = environment(node);
        self.federation.add_node(AGENT, node);
    }

    fn gate(&self) -> MutexGuard<'_, Gate> {
        self.gate.lock().unwrap()
    }

    fn allow(&self, machines: &[&str], writes: usize) {
        self.gate().quotas.extend(machines.iter().map(|machine| ((*machine).to_owned(), writes)));
    }

    #[track_caller]
    fn until_copying_on(&self, machines: u64) {
        self.federation.api.wait_until("datamigrate", "copy", "/status/progress/nodes", |nodes| nodes == machines);
    }

    /// Waits until the target store is holding back a write from this machine, and returns that write.
    #[track_caller]
    fn held_write(&self, machine: &str, is_part: bool) -> Write {
        wait_for(DEADLINE, "a write to be held", || {
            let gate = self.gate();
            let mut held = gate.arrived.difference(&gate.passed);
            held.find(|write| write.machine == machine && write.is_part == is_part).cloned().ok_or(machine)
        })
    }

    /// Returns the paths of the files that these machines have uploaded to the target in a single request.
    fn written_by(&self, machines: &[&str]) -> BTreeSet<String> {
        let is_theirs = |write: &&Write| !write.is_part && machines.contains(&write.machine.as_str());
        self.gate().passed.iter().filter(is_theirs).map(|write| write.path.clone()).collect()
    }

    /// Waits for a line in the log of a process that has all these words.
    #[track_caller]
    fn until_logged(&self, process: &str, words: &[&str]) {
        wait_for(DEADLINE, "a line in the log", || {
            let log = self.federation.log(process);
            if log.lines().any(|line| words.iter().all(|word| line.contains(word))) { Ok(()) } else { Err(log) }
        });
    }

    #[track_caller]
    fn assert_mirrored(&self) {
        for (path, contents) in &self.files {
            let found = self.target.get_object("target", &format!("set/{path}"));
            assert!(found.is_some_and(|found| found == *contents), "{path} is missing or differs");
        }
        assert_eq!(self.target.count_objects_and_uploads("target"), (self.files.len() + CLAIM, 0));
    }
}

// A copy of at least 64 MiB from a server to an object store is shared among the cluster's nodes.
// `status.progress.nodes` shows how many take part.
// A node accepts copy work only from the agent of its own cluster, and does not log the Secrets that come with it.
//
// Limits: the agent does not share restores, the replacement of small files, or copies with a claim, an engine, a relay
// or a kept version at one end.
#[test]
fn files_and_parts_are_spread_while_one_node_joins_and_another_is_killed() {
    let mut bed = Bed::start(&["n1", "n2"], [1000; 300].into_iter().chain([(64 << 20) + 1]));
    bed.gate().holds_parts = true;
    // Only 64 files are in flight at a time, so the large file, which is last, starts after all nodes have joined.
    bed.run("sync set --to far --name copy --parallelism 16");
    bed.until_copying_on(3);
    bed.add_node("n3");
    bed.until_copying_on(4);

    let survivors = [AGENT, "n2", "n3"];
    bed.allow(&["n1"], 1);
    bed.allow(&survivors, ALL);
    for machine in [AGENT, "n1", "n2", "n3"] {
        bed.held_write(machine, true);
    }
    bed.held_write("n1", false);
    let finished = wait_for(DEADLINE, "all written files to be in the journal", || {
        let finished = bed.written_by(&["n1"]);
        let done = bed.federation.api.get("datamigrate", "copy").unwrap()["status"]["progress"]["filesDone"].clone();
        let written = bed.written_by(&[AGENT, "n1", "n2", "n3"]).len();
        if !finished.is_empty() && done == written { Ok(finished) } else { Err((done, written)) }
    });
    bed.federation.kill_node("n1");
    bed.gate().holds_parts = false;

    bed.federation.api.complete("copy");
    bed.assert_mirrored();
    assert!(bed.written_by(&survivors).is_disjoint(&finished), "what the killed node had finished was copied again");
    for machine in survivors {
        assert!(!bed.written_by(&[machine]).is_empty(), "{machine} copied no file");
    }
    bed.until_logged("member-a", &["left out of a copy", "n1"]);
    for process in ["member-a", "node-n1", "node-n2", "node-n3"] {
        assert!(!bed.federation.log(process).contains(SECRET), "{process}");
    }
}

// The unfinished work of a node that is lost goes to the other nodes. Its finished files are not copied again.
// A write of a lost node may still arrive. If the source file has changed meanwhile, the copy therefore fails and
// reports that file, and the next sync copies it.
//
// Limit: if a write of a lost node arrives after the operation has ended, only the next `sync` or `verify` finds it.
#[test]
fn the_work_of_a_silent_node_goes_to_others_and_its_late_writes_do_no_harm() {
    let mut bed = Bed::start(&["n1", STRANGER], [MEDIUM; 300].into_iter());
    bed.run("sync set --to far --name copy");
    bed.until_logged("member-a", &["left out of a copy", STRANGER, "denied"]);
    bed.until_copying_on(2);
    bed.allow(&[AGENT], ALL);
    let late = bed.held_write("n1", false);
    signal(bed.federation.member_process("n1"), Signal::SIGSTOP);
    bed.source.put_object("source", &late.path, b"newer");
    bed.files.insert(late.path.clone(), b"newer".into());

    // The copy must fail: the lost node's held write could still overwrite the newer file.
    assert_eq!(bed.federation.api.ended("copy").0, "Failed");
    let report = bed.run("op report copy -o csv");
    assert!(report.lines().any(|row| row.contains(&late.path) && row.contains("node that was lost")), "{report}");
    assert_eq!(bed.target.count_objects_and_uploads("target"), (bed.files.len() - 1 + CLAIM, 0));
    bed.until_logged("member-a", &["left out of a copy", "n1", "silent"]);

    bed.allow(&["n1"], ALL);
    wait_for(DEADLINE, "the late write", || bed.target.get_object("target", &format!("set/{}", late.path)).ok_or(()));
    signal(bed.federation.member_process("n1"), Signal::SIGCONT);
    bed.until_logged("node-n1", &["stops its part in a copy"]);
    bed.run("sync set --to far --wait --keep 0");
    bed.assert_mirrored();
}

// Links and `--parallelism` limit all nodes together. The cleanup of a cancelled copy waits for the nodes' writes.
#[test]
fn a_link_limits_all_nodes_together_and_cancelling_stops_them() {
    const FILES_PER_SECOND: usize = 8;
    let bed = Bed::start(&["n1", "n2"], [MEDIUM; 600].into_iter());
    let spec = json!({ "from": "*", "to": "*", "bandwidthBytesPerSecond": FILES_PER_SECOND * MEDIUM });
    let link = json!({ "apiVersion": "fluvial.io/v1alpha1", "kind": "Link", "metadata": {"name": "l"}, "spec": spec });
    bed.federation.api.apply(&link.to_string()).unwrap();
    let machines = [AGENT, "n1", "n2"];
    bed.allow(&machines, ALL);

    let started = Instant::now();
    bed.run("migrate set --to far --name copy");
    wait_for(DEADLINE, "each machine to copy for a while", || {
        let counts = machines.map(|machine| bed.written_by(&[machine]).len());
        // Allow two files above the rate limit, because a copy may be one file ahead and has a small burst.
        let allowed = started.elapsed().as_secs_f64() * FILES_PER_SECOND as f64 + 2.0;
        assert!(counts.iter().sum::<usize>() as f64 <= allowed, "{counts:?} are more than {allowed} files");
        if counts.iter().all(|count| *count >= FILES_PER_SECOND) { Ok(()) } else { Err(counts) }
    });

    // The clean-up must wait for a write that is under way on a node.
    bed.allow(&["n1"], 0);
    bed.held_write("n1", false);
    bed.run("op cancel copy");
    bed.until_logged("node-n1", &["stops its part in a copy"]);
    bed.until_logged("node-n2", &["stops its part in a copy"]);
    bed.allow(&["n1"], ALL);
    assert_eq!(bed.federation.api.ended("copy").0, "Cancelled");
    bed.until_logged("member-a", &["has ended its part in a copy", "n1"]);
    assert_eq!(bed.target.count_objects_and_uploads("target"), (0, 0));
}

#[test]
fn parallelism_bounds_all_nodes_together_and_pausing_stops_them() {
    let bed = Bed::start(&["n1"], [MEDIUM; 260].into_iter());
    bed.run("sync set --to far --name copy --parallelism 1");
    bed.until_copying_on(2);
    bed.allow(&[AGENT], ALL);
    let held = wait_for(DEADLINE, "the agent to copy all files that the node does not hold", || {
        let gate = bed.gate();
        let begun: BTreeSet<_> = gate.arrived.iter().map(|write| &write.path).collect();
        let held = gate.arrived.iter().filter(|write| write.machine == "n1").count();
        if begun.len() == bed.files.len() { Ok(held) } else { Err(begun.len()) }
    });
    assert!((1..=4).contains(&held), "a stream carries four files, but the node has {held}");

    bed.run("op pause copy");
    bed.until_logged("node-n1", &["reads no more"]);
    bed.allow(&["n1"], ALL);
    bed.until_logged("member-a", &["has ended its part in a copy", "n1"]);
    bed.run("op resume copy");
    bed.federation.api.complete("copy");
    bed.assert_mirrored();
}

// A node is left out if it has another protocol, if it does not listen for peers, or if the store refuses it. The agent
// then logs `a node is left out of a copy`. A store with a loopback address is used only by nodes that listen on such
// an address.
#[test]
fn a_node_is_left_out_if_it_has_another_protocol_does_not_listen_or_means_another_store() {
    // Use 260 files, because a smaller copy would not be spread over nodes.
    let bed = Bed::start(&[], [MEDIUM; 260].into_iter());
    // The stores have loopback addresses. `elsewhere` is not one, and has no port, so it can never be dialled.
    let nodes = [
        ("outdated", 0, "", "upgrade the node"),
        ("unlistening", PROTOCOL, "", "does not listen"),
        ("distant", PROTOCOL, "elsewhere", "is at a loopback address"),
    ];
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _sessions = nodes.map(|(name, protocol, address, _)| {
        let report = AgentReport { instance: name.into(), protocol, address: address.into(), ..AgentReport::default() };
        runtime.block_on(async { Caller::welcomed(&channel_of_node(&bed.federation, name), &report).await })
    });
    bed.run("sync set --to far --name copy");
    for (name, _, _, why) in nodes {
        bed.until_logged("member-a", &["a node is left out of a copy", name, why]);
    }
    bed.allow(&[AGENT], ALL);
    bed.federation.api.complete("copy");
    bed.assert_mirrored();
}
