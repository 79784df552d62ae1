//! Agents and nodes that lack a feature get no work that needs it, and statuses say so.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use fluvial_certs::tls::ALPN_H2;
use fluvial_certs::{Bundle, Identity, KeyPair, Reloadable};
use fluvial_hub::data_dir::DataDirectory;
use fluvial_member_agent::network::connect::connect;
use fluvial_member_agent::network::denied::Denials;
use fluvial_member_agent::network::dial::Dialler;
use fluvial_model::protocol::features;
use fluvial_model::protocol::report::AgentReport;
use fluvial_proto::v1;
use fluvial_proto::v1::agent_message::Message as FromAgent;
use fluvial_proto::v1::agent_service_client::AgentServiceClient;
use fluvial_proto::v1::hub_message::Message as FromHub;
use fluvial_tests::federation::{Api, DEADLINE, Federation};
use fluvial_tests::members::CertificateIssuer;
use serde_json::json;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

/// A simulated agent's session that only sends heartbeats, with the assignments that it received on connecting.
pub(crate) struct Session {
    pub(crate) assigned: Vec<String>,
    /// The messages that brought these assignments.
    pub(crate) received: Vec<v1::Assign>,
    kept: Vec<String>,
    /// The position in the stream of assignments from which a later session can resume: the epoch and the cursor.
    position: (u64, u64),
    _inbound: tonic::Streaming<v1::HubMessage>,
    _heartbeats: tokio::task::JoinSet<()>,
}

pub(crate) async fn session(channel: &Channel, instance: &str, features: Vec<String>, position: (u64, u64)) -> Session {
    let report = AgentReport {
        platform: "host".into(),
        version: "0.0.1".into(),
        instance: instance.into(),
        features,
        ..AgentReport::default()
    };
    session_reporting(channel, &report, position).await
}

pub(crate) async fn session_reporting(channel: &Channel, report: &AgentReport, position: (u64, u64)) -> Session {
    let (mut epoch, cursor) = position;
    let hello = v1::Hello { epoch, cursor, agent_report: report.to_json().unwrap().into(), ..Default::default() };
    let (out, queue) = mpsc::channel(8);
    let mut heartbeats = tokio::task::JoinSet::new();
    heartbeats.spawn(async move {
        let mut message = FromAgent::Hello(hello);
        let mut every = tokio::time::interval(Duration::from_secs(1));
        while out.send(v1::AgentMessage { message: Some(message) }).await.is_ok() {
            every.tick().await;
            message = FromAgent::Heartbeat(v1::Heartbeat::default());
        }
    });
    let mut client = AgentServiceClient::new(channel.clone());
    let mut inbound = Box::pin(client.session(ReceiverStream::new(queue))).await.unwrap().into_inner();
    let mut received: Vec<v1::Assign> = Vec::new();
    loop {
        match tokio::time::timeout(DEADLINE, inbound.message()).await.unwrap().unwrap().unwrap().message.unwrap() {
            FromHub::Welcome(welcome) => epoch = welcome.epoch,
            FromHub::Assign(assign) => received.push(assign),
            FromHub::Synced(v1::Synced { revision, kept }) => {
                return Session {
                    assigned: received.iter().map(|assign| assign.id.clone()).collect(),
                    received,
                    kept,
                    position: (epoch, revision),
                    _inbound: inbound,
                    _heartbeats: heartbeats,
                };
            }
            _ => {}
        }
    }
}

/// A channel to the agent of the cluster `a`, with the certificate of its node `name`.
pub(crate) fn channel_of_node(federation: &Federation, name: &str) -> Channel {
    channel_to_agent(federation, &Identity::Node { cluster: "a".into(), name: name.into() })
}

/// A channel to the agent of the cluster `a`, with a certificate of `caller`.
pub(crate) fn channel_to_agent(federation: &Federation, caller: &Identity) -> Channel {
    let api = &federation.api;
    let key = KeyPair::generate().unwrap();
    let authority = DataDirectory::new(federation.hub_dir(1).as_path()).authority().unwrap();
    let leaf = authority.issue_for_key(&key, caller, &[], jiff::Timestamp::now(), Duration::from_secs(86_400)).unwrap();
    let bundle = Bundle::new(&leaf.cert_pem, &key, &authority.cert_pem()).unwrap();
    let credentials = Arc::new(Reloadable::new(bundle, &[ALPN_H2]).unwrap());
    let dialler =
        Dialler::new(credentials, authority.trust_domain().clone(), Denials::open(federation.folder()).unwrap());
    let address = api.get("cluster", "a").unwrap()["status"]["address"].clone();
    dialler.channel(address.as_str().unwrap(), &Identity::Cluster { name: "a".into() }).unwrap()
}

#[track_caller]
fn run(api: &Api, line: &str) {
    api.fluvial(&line.split(' ').collect::<Vec<_>>()).unwrap();
}

/// The cluster `a`, which has cached the filtered dataset `set`.
fn fleet() -> Federation {
    let mut federation = Federation::start(1, &[]);
    federation.member_arguments = vec!["--listen".to_owned(), "127.0.0.1:0".to_owned()];
    federation.add_member("a");
    let source = federation.folder().join("source");
    fs::create_dir(&source).unwrap();
    fs::write(source.join("file"), "contents").unwrap();
    run(&federation.api, &format!("dataset create set --mount {} --exclude *.tmp --wait", source.display()));
    run(&federation.api, "placement create here --dataset set --cluster a --wait");
    federation
}

fn mount(federation: &Federation, node: &str) {
    let spec = json!({ "dataset": "set", "cluster": "a", "node": node, "directory": federation.folder().join("m") });
    let mount = json!({ "apiVersion": "fluvial.io/v1alpha1", "kind": "DatasetMount", "metadata": { "name": "m" }, "spec": spec });
    federation.api.apply(&mount.to_string()).unwrap();
}

#[track_caller]
fn blames(api: &Api, kind: &str, name: &str, agent: &str) {
    let expected = format!("\\\"{agent}\\\" (version 0.0.1) is too old: it lacks support for source-filters");
    api.wait_until(kind, name, "/status", |status| status.to_string().contains(&expected));
}

#[tokio::test(flavor = "multi_thread")]
async fn work_waits_for_the_upgrade_of_a_downgraded_agent_and_can_be_cancelled() {
    let mut federation = fleet();
    let api = &federation.api.clone();
    api.path_storage("disk", "a", &federation.folder().join("disk"));
    let cluster = api.get("cluster", "a").unwrap();
    assert_eq!(cluster["status"]["features"], json!(features::supported()));
    let instance = cluster["status"]["instance"].as_str().unwrap();
    federation.kill_member("a");
    let tls = CertificateIssuer::of_hub(&federation.hub_dir(1)).unwrap().tls("a").unwrap();
    let hub = connect(federation.urls[0].trim_start_matches("https://"), tls).await.unwrap();
    let current = session(&hub, instance, features::supported(), (0, 0)).await;
    api.begin_migration("begun", "set", "disk");
    api.wait_until("datamigrate", "begun", "/status/message", |message| message.to_string().contains("wait"));
    drop(current);

    let old = session(&hub, instance, Vec::new(), (0, 0)).await;
    assert!(old.assigned.is_empty() && old.kept.len() > 1, "{:?}, {:?}", old.assigned, old.kept);
    let upgraded = session(&hub, instance, features::supported(), old.position).await;
    assert_eq!(upgraded.assigned, old.kept, "they are older than the cursor");
    drop((old, upgraded));

    let old = session(&hub, instance, Vec::new(), (0, 0)).await;
    mount(&federation, "");
    run(api, "load set --cluster a --name warm");
    for (kind, name) in [
        ("dataset", "set"),
        ("cachelocation", "set.a"),
        ("datasetmount", "m"),
        ("datamigrate", "begun"),
        ("dataload", "warm"),
    ] {
        blames(api, kind, name, "a");
    }
    run(api, "op cancel begun");
    assert_eq!(api.ended("begun").0, "Cancelled");
    api.begin_migration("deleted", "set", "disk");
    blames(api, "datamigrate", "deleted", "a");
    api.kubectl(&["delete", "datamigrate/deleted", "datasetmount/m"]).unwrap();
    api.begin_migration("waiting", "set", "disk");
    blames(api, "datamigrate", "waiting", "a");
    drop(old);

    federation.run_member("a");
    api.complete("waiting");
    api.wait_until("dataset", "set", "/status", |status| !status.to_string().contains("too old"));
}

#[tokio::test(flavor = "multi_thread")]
async fn work_is_not_passed_on_to_an_old_node() {
    let federation = fleet();
    let api = &federation.api;
    let agent = channel_of_node(&federation, "n");

    let old = session(&agent, "node", Vec::new(), (0, 0)).await;
    assert_eq!((old.assigned.len(), old.kept.len()), (0, 1));
    mount(&federation, "n");
    blames(api, "cachelocation", "set.a", "n");
    blames(api, "datasetmount", "m", "n");
    drop(old);
    api.wait_until("cachelocation", "set.a", "/status/phase", |phase| phase == "Ready");
    assert_eq!(session(&agent, "node", features::supported(), (0, 0)).await.assigned.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_reach_an_agent_through_every_hub_unless_it_is_too_old() {
    let mut federation = Federation::start(2, &["a"]);
    let api = federation.api.clone();
    let out = federation.folder().join("out");
    let file = federation.folder().join("file");
    let contents: Vec<u8> = (0..=250).cycle().take(3 << 20).collect();
    fs::create_dir(&out).unwrap();
    fs::write(&file, &contents).unwrap();
    run(&api, &format!("dataset create out --mount {} --access-mode ReadWriteMany --wait", out.display()));
    for hub in [2, 1] {
        run(&api, &format!("kubeconfig --set-server {}", federation.urls[hub - 1]));
        run(&api, &format!("dataset cp {} out:{hub}", file.display()));
        assert!(fs::read(out.join(hub.to_string())).unwrap() == contents);
    }

    let cluster = api.get("cluster", "a").unwrap();
    federation.kill_member("a");
    let tls = CertificateIssuer::of_hub(&federation.hub_dir(1)).unwrap().tls("a").unwrap();
    let hub = connect(federation.urls[0].trim_start_matches("https://"), tls).await.unwrap();
    let _old = session(&hub, cluster["status"]["instance"].as_str().unwrap(), Vec::new(), (0, 0)).await;
    api.wait_until("cluster", "a", "/status/agentVersion", |version| version == "0.0.1");
    let refusal = api.fluvial(&["dataset", "cp", file.to_str().unwrap(), "out:"]).unwrap_err();
    assert!(refusal.contains("too old: it lacks support for direct-writes"), "{refusal}");
}
