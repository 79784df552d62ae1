//! Multi-node clusters: the shared cache, and node failures.

mod cheaper_cache;
mod pool;

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::compatibility::PROTOCOL;
use fluvial_certs::identity::Identity;
use fluvial_model::protocol::desired::Work;
use fluvial_model::protocol::report::AgentReport;
use fluvial_proto::clients::{AgentServiceClient, RequestStream};
use fluvial_proto::v1;
use fluvial_proto::v1::agent_message::Message as FromNode;
use fluvial_proto::v1::hub_message::Message as ToNode;
use fluvial_tests::federation::{DEADLINE, Federation};
use fluvial_tests::machines::proxy::{Fault, Plan, Proxy};
use fluvial_tests::mount::Mounted;
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

use crate::members::other_protocols::{channel_of_node, channel_to_agent, session};

type Files = Arc<Vec<(String, Vec<u8>)>>;

/// Fills a bucket with one object spanning several ranges, some needing several fetches, and many small ones.
fn fill(minio: &Minio, large: usize) -> Files {
    minio.create_bucket("data");
    let mut files = vec![("large.bin".to_owned(), tree::bytes(1, large))];
    files.extend((0..3).map(|n| (format!("middle-{n}"), tree::bytes(10 + n, 9_000_001))));
    files.extend((0..40).map(|n| (format!("small/{n}"), tree::bytes(100 + n, 200_000 + 977 * n as usize))));
    for (name, contents) in &files {
        minio.put_object("data", name, contents);
    }
    Arc::new(files)
}

fn total(files: &Files) -> u64 {
    files.iter().map(|(_, contents)| contents.len() as u64).sum()
}

/// Starts the cluster `a` with its agent and the nodes `n1` and `n2`, and waits until they have discovered each other.
fn three(federation: &mut Federation) {
    federation.member_arguments = vec!["--listen".to_owned(), "127.0.0.1:0".to_owned()];
    federation.add_member("a");
    let api = federation.api.clone();
    api.wait_until("cluster", "a", "/status/address", |address| address.as_str().is_some_and(|a| !a.is_empty()));
    for node in ["n1", "n2"] {
        federation.add_node("a", node);
    }
    wait_for_nodes(federation, 3);
}

/// Waits until the cluster has `count` nodes.
#[track_caller]
fn wait_for_nodes(federation: &Federation, count: usize) {
    federation.until_machines("a", count);
}

/// The dataset mounted on each of the three machines.
fn mounts(federation: &Federation) -> Vec<Mounted> {
    let place = |name: &str| federation.folder().join(format!("mount-{name}"));
    let on = |name: &str, arguments: &[&str]| Mounted::with(&federation.api, "set", place(name), arguments);
    vec![on("a", &["--cluster", "a"]), on("n1", &["--cluster", "a", "--node", "n1"]), on("n2", &["--node", "n2"])]
}

/// Reads and verifies all files, starting at index `first`.
fn read(directory: &Path, files: &Files, first: usize) {
    for at in 0..files.len() {
        let (name, contents) = &files[(at + first) % files.len()];
        let found = fs::read(directory.join(name));
        let found = found.unwrap_or_else(|error| panic!("{name} in {}: {error}", directory.display()));
        assert!(found == *contents, "wrong bytes for {name} in {}", directory.display());
    }
}

fn read_all(mounted: &[Mounted], files: &Files) {
    std::thread::scope(|scope| {
        for (number, mount) in mounted.iter().enumerate() {
            scope.spawn(move || read(&mount.directory, files, number * 13));
        }
    });
}

// A cluster reports the cached size of the node with the most data, and is `Ready` only when all nodes are. The SQL
// table `cache_nodes` shows the bytes on each node.
//
// The SQL table `cache_nodes` shows each node's share. Spread files are read without passthrough, except where they are
// whole. A spread file of more than 8 MiB is compared with its digest only on a node that has it whole, or if its
// ranges have hashes.
// Promise: clusters/cache-sharing
#[test]
fn three_nodes_fetch_a_cold_dataset_from_the_source_once() {
    let minio = Minio::start();
    let files = fill(&minio, 140_000_000);
    let proxy = Proxy::start(&minio.endpoint);
    let mut federation = Federation::start(1, &[]);
    three(&mut federation);
    let api = federation.api.clone();
    api.s3_dataset_at("set", "data", &minio, &proxy.endpoint);
    let mounted = mounts(&federation);
    proxy.take_bytes();

    read_all(&mounted, &files);

    let given = proxy.bytes();
    let once = total(&files);
    assert!(given >= once, "{given} of {once}");
    assert!(given <= once + once / 10, "the source served {given} bytes for a dataset of {once} bytes");
    // Each node caches and reports exactly the bytes of the files opened on it.
    wait_for(DEADLINE, "each node to report its cached bytes", || {
        let rows = api.query("select node, sum(cached_bytes) as held from cache_nodes group by node order by node")?;
        let held: Vec<Option<u64>> = rows.as_array().into_iter().flatten().map(|row| row["held"].as_u64()).collect();
        if held == [Some(once); 3] { Ok(()) } else { Err(rows.to_string()) }
    });
    for mount in &mounted {
        api.fluvial(&["unmount", mount.directory.to_str().unwrap()]).unwrap();
    }

    // Deleting the dataset empties the caches of all nodes.
    api.fluvial(&["dataset", "delete", "set"]).or_else(|_| api.kubectl(&["delete", "dataset", "set"])).unwrap();
    for node in ["n1", "n2"] {
        Federation::until_cache_is_empty(&federation.node_dir(node));
    }
}

// Promise: clusters/cache-sharing
#[test]
fn an_owner_is_killed_in_mid_read_and_no_reader_notices() {
    let minio = Minio::start();
    let files = fill(&minio, 90_000_000);
    let proxy = Proxy::start(&minio.endpoint);
    let mut federation = Federation::start(1, &[]);
    three(&mut federation);
    let api = federation.api.clone();
    api.s3_dataset_at("set", "data", &minio, &proxy.endpoint);
    let mut mounted = mounts(&federation);
    // No reader uses the node that will be killed.
    let gone = mounted.pop().unwrap();
    proxy.set(Some(Plan { fault: Fault::Slow, every: 2 }));
    proxy.take_bytes();

    std::thread::scope(|scope| {
        for (number, mount) in mounted.iter().enumerate() {
            let files = &files;
            scope.spawn(move || read(&mount.directory, files, number * 13));
        }
        wait_for(DEADLINE, "some bytes to be read", || {
            if proxy.bytes() > 10_000_000 { Ok(()) } else { Err(proxy.bytes().to_string()) }
        });
        federation.kill_node("n2");
    });

    proxy.set(None);
    wait_for_nodes(&federation, 2);
    // The node rejoins and owns its share again.
    federation.run_node("n2");
    wait_for_nodes(&federation, 3);
    // Without the cluster's agent, a node keeps reading from its peers and the source.
    federation.kill_member("a");
    read(&gone.directory, &files, 0);
    federation.run_member("a");
    wait_for_nodes(&federation, 3);
    for mount in mounted.iter().chain([&gone]) {
        api.fluvial(&["unmount", mount.directory.to_str().unwrap()]).unwrap();
    }
}

// `fluvial node remove` disconnects a node and revokes its certificates, even if the machines' clocks differ.
#[test]
fn duplicate_or_removed_nodes_are_rejected() {
    let mut federation = Federation::start(1, &[]);
    let token = {
        federation.member_arguments = vec!["--listen".to_owned(), "127.0.0.1:0".to_owned()];
        federation.add_member("a");
        federation.token(&["--cluster", "a"])
    };
    let api = federation.api.clone();
    federation.add_node("a", "n1");
    wait_for_nodes(&federation, 2);

    // A second machine that joins with the same node name is refused.
    let other = federation.folder().join("other");
    let join = ["node", "join", "--hub", &federation.urls[0], "--token", &token, "--node-name", "n1", "--data-dir"];
    api.fluvial(&[&join[..], &[other.to_str().unwrap()]].concat()).unwrap();
    let mut command = api.command();
    command.args(["node", "run", "--listen", "127.0.0.1:0", "--data-dir"]).arg(&other);
    let log = federation.folder().join("other.log");
    let process = fluvial_tests::federation::Process::start(&mut command, &log);
    wait_for(DEADLINE, "the duplicate node to be refused", || {
        let log = fs::read_to_string(&log).unwrap_or_default();
        if log.contains("another machine is node \"n1\"") { Ok(()) } else { Err(log) }
    });
    process.kill();

    // A removed node is disconnected, and can rejoin with a new token.
    api.fluvial(&["node", "remove", "a", "n1"]).unwrap();
    assert_eq!(api.kubectl(&["get", "cluster", "a", "-o", "jsonpath={.spec.revokedNodes}"]).unwrap(), "");
    wait_for(DEADLINE, "the node to be disconnected", || {
        let log = federation.log("node-n1");
        if log.contains("was revoked") { Ok(()) } else { Err(log) }
    });
    wait_for_nodes(&federation, 1);
    federation.kill_node("n1");
    federation.add_node("a", "n1");
    wait_for_nodes(&federation, 2);

    // A mount on an unknown node reports that. The command gives up by itself once the problem has lasted.
    let missing = federation.folder().join("mount");
    let source = federation.folder().join("source");
    tree::make(&source, 3, 5, 1000);
    api.path_dataset("set", &source);
    let refused =
        api.fluvial(&["mount", "set", missing.to_str().unwrap(), "--cluster", "a", "--node", "n9", "--timeout", "60s"]);
    let refused = refused.unwrap_err();
    assert!(refused.contains("n9") && refused.contains("no session"), "{refused}");
    api.kubectl(&["delete", "dataset", "set"]).unwrap();

    api.fluvial(&["cluster", "remove", "a", "--timeout", "60s"]).unwrap();
    wait_for(DEADLINE, "the node to be refused", || {
        let log = federation.log("node-n1");
        if log.contains("join again") { Ok(()) } else { Err(log) }
    });
}

// A sidecar's certificate gives access to only one dataset.
#[tokio::test(flavor = "multi_thread")]
async fn a_sidecars_session_gets_only_its_own_dataset_without_sources_or_secrets() {
    let minio = Minio::start();
    minio.create_bucket("data");
    let mut federation = Federation::start(1, &[]);
    federation.member_arguments = vec!["--listen".to_owned(), "127.0.0.1:0".to_owned()];
    federation.add_member("a");
    let api = &federation.api;
    api.wait_until("cluster", "a", "/status/address", |address| address.as_str().is_some_and(|text| !text.is_empty()));
    for name in ["own", "other"] {
        minio.put_object("data", &format!("{name}/file"), name.as_bytes());
        api.s3_dataset(name, &format!("data/{name}"), &minio);
        api.run(&format!("placement create {name} --dataset {name} --cluster a --wait"));
    }
    let uid = api.get("dataset", "own").unwrap()["metadata"]["uid"].as_str().unwrap().to_owned();

    let channel = channel_to_agent(&federation, &Identity::Reader { cluster: "a".into(), dataset: uid.clone() });
    let sidecar = session(&channel, "pod", PROTOCOL, (0, 0)).await;
    let [assign] = sidecar.received.as_slice() else { panic!("the sidecar got {:?}", sidecar.assigned) };
    let Work::Cache(cache) = Work::from_json(&assign.work).unwrap() else { panic!("{} is no cache", assign.id) };
    assert_eq!(cache.dataset.uid, uid);
    assert!(cache.sources.is_empty(), "{cache:?}");
    assert!(assign.secrets.is_empty());

    // Unlike the sidecar, a node receives its assignments with their secrets.
    let node = session(&channel_of_node(&federation, "n"), "node", PROTOCOL, (0, 0)).await;
    let with_secrets = node.received.iter().filter(|assign| !assign.secrets.is_empty());
    assert_eq!(with_secrets.count(), 2, "{:?}", node.assigned);
}

/// The session of a simulated node, which sends only heartbeats.
pub(crate) struct Caller {
    out: mpsc::Sender<v1::AgentMessage>,
    inbound: tonic::Streaming<v1::HubMessage>,
    _heartbeats: JoinSet<()>,
}

impl Caller {
    /// Opens a session, and waits for the welcome.
    pub(crate) async fn welcomed(channel: &Channel, report: &AgentReport) -> Self {
        let hello = v1::Hello { agent_report: report.to_json().unwrap().into(), ..Default::default() };
        let (out, queue) = mpsc::channel(8);
        let sender = out.clone();
        let mut heartbeats = JoinSet::new();
        heartbeats.spawn(async move {
            let mut message = FromNode::Hello(hello);
            let mut every = tokio::time::interval(Duration::from_secs(1));
            while sender.send(v1::AgentMessage { message: Some(message) }).await.is_ok() {
                every.tick().await;
                message = FromNode::Heartbeat(v1::Heartbeat::default());
            }
        });
        let mut client = AgentServiceClient::new(channel.clone());
        let inbound = client.session(RequestStream::new(ReceiverStream::new(queue))).await.unwrap().into_inner();
        let mut caller = Self { out, inbound, _heartbeats: heartbeats };
        let first = caller.next().await;
        assert!(matches!(first, ToNode::Welcome(v1::Welcome { full: true, protocol: PROTOCOL, .. })), "{first:?}");
        caller
    }

    async fn next(&mut self) -> ToNode {
        tokio::time::timeout(DEADLINE, self.inbound.message()).await.unwrap().unwrap().unwrap().message.unwrap()
    }

    /// Sends a report that cannot be read, and asserts that the session goes on and has carried no work so far.
    async fn assert_frozen(&mut self) {
        let report = FromNode::Report(v1::WorkReport { report: "of another protocol".into(), ..Default::default() });
        for message in [report, FromNode::Heartbeat(v1::Heartbeat { sequence: 1 })] {
            self.out.send(v1::AgentMessage { message: Some(message) }).await.unwrap();
        }
        loop {
            let message = self.next().await;
            assert!(matches!(message, ToNode::Heartbeat(_) | ToNode::Denied(_)), "{message:?}");
            if matches!(message, ToNode::Heartbeat(v1::Heartbeat { sequence: 1 })) {
                return;
            }
        }
    }
}

// A node with another protocol than its cluster's agent keeps its caches and mounts, but gets no work and is no peer.
// A node whose agent uses another protocol gets no new work, and caches and loads are not complete while it is
// connected.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_another_protocol_gets_no_work_and_statuses_say_what_to_upgrade() {
    let mut federation = Federation::start(1, &[]);
    federation.member_arguments = vec!["--listen".to_owned(), "127.0.0.1:0".to_owned()];
    federation.add_member("a");
    let api = &federation.api;
    api.wait_until("cluster", "a", "/status/address", |address| address.as_str().is_some_and(|text| !text.is_empty()));
    let source = federation.folder().join("source");
    tree::make(&source, 3, 5, 1000);
    api.path_dataset("set", &source);
    api.run("placement create here --dataset set --cluster a --wait");
    let spec = json!({ "dataset": "set", "cluster": "a", "node": "n", "directory": federation.folder().join("m") });
    let mount = json!({ "apiVersion": "fluvial.io/v1alpha1", "kind": "DatasetMount", "metadata": { "name": "m" }, "spec": spec });
    api.apply(&mount.to_string()).unwrap();

    for (protocol, advice) in [(0, "upgrade node"), (PROTOCOL + 1, "upgrade the cluster's agent")] {
        let report = AgentReport { instance: "node".into(), protocol, ..AgentReport::default() };
        let mut node = Caller::welcomed(&channel_of_node(&federation, "n"), &report).await;
        for (kind, name) in [("cachelocation", "set.a"), ("datasetmount", "m")] {
            api.wait_until(kind, name, "/status", |status| status.to_string().contains(advice));
        }
        node.assert_frozen().await;
    }
    api.wait_until("cachelocation", "set.a", "/status", |status| !status.to_string().contains("uses protocol"));

    let upgraded = session(&channel_of_node(&federation, "n"), "node", PROTOCOL, (0, 0)).await;
    assert_eq!(upgraded.assigned.len(), 2, "the cache and the mount: {:?}", upgraded.assigned);
}
