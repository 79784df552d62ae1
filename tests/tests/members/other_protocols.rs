//! An agent of another protocol stays a member and keeps its work, but gets no new work, and statuses say why.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::compatibility::PROTOCOL;
use fluvial_certs::bundle::Bundle;
use fluvial_certs::identity::Identity;
use fluvial_certs::keys::KeyPair;
use fluvial_certs::reload::Reloadable;
use fluvial_certs::tls::ALPN_H2;
use fluvial_hub_fleet::data_dir::DataDirectory;
use fluvial_member_agent::network::connect::connect;
use fluvial_member_agent::network::denied::Denials;
use fluvial_member_agent::network::dial::Dialler;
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
    inbound: tonic::Streaming<v1::HubMessage>,
    _heartbeats: tokio::task::JoinSet<()>,
}

pub(crate) async fn session(channel: &Channel, instance: &str, protocol: u32, position: (u64, u64)) -> Session {
    let report = AgentReport {
        platform: "host".into(),
        version: "0.0.1".into(),
        instance: instance.into(),
        protocol,
        ..AgentReport::default()
    };
    session_reporting(channel, &report, position).await
}

/// Returns once the assignments have arrived or, if the report states another protocol, once the session is welcomed.
pub(crate) async fn session_reporting(channel: &Channel, report: &AgentReport, position: (u64, u64)) -> Session {
    let (epoch, cursor) = position;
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
            FromHub::Welcome(welcome) => {
                assert_eq!(welcome.protocol, PROTOCOL);
                if report.protocol != PROTOCOL {
                    break;
                }
            }
            FromHub::Assign(assign) => received.push(assign),
            FromHub::Synced(_) => break,
            _ => {}
        }
    }
    let assigned = received.iter().map(|assign| assign.id.clone()).collect();
    Session { assigned, received, inbound, _heartbeats: heartbeats }
}

impl Session {
    /// Reads the messages until the session ends, and checks that none of them concerns work.
    async fn ends_without_work(mut self) {
        assert!(self.received.is_empty(), "{:?}", self.assigned);
        while let Ok(Some(sent)) = tokio::time::timeout(DEADLINE, self.inbound.message()).await.unwrap() {
            let is_work = matches!(sent.message, Some(FromHub::Assign(_) | FromHub::Withdraw(_) | FromHub::Synced(_)));
            assert!(!is_work, "{sent:?}");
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

/// Stops the agent of the cluster `a`. Returns its instance, and a channel to the first hub with a certificate of `a`.
async fn stand_in(federation: &mut Federation) -> (String, Channel) {
    let cluster = federation.api.get("cluster", "a").unwrap();
    assert_eq!(cluster["status"]["protocol"], PROTOCOL);
    federation.kill_member("a");
    let tls = CertificateIssuer::of_hub(&federation.hub_dir(1)).unwrap().tls("a").unwrap();
    let hub = connect(federation.urls[0].trim_start_matches("https://"), tls).await.unwrap();
    (cluster["status"]["instance"].as_str().unwrap().to_owned(), hub)
}

/// Waits until the status of an object says that the agent of `a` uses `protocol`, and that `side` is to be upgraded.
#[track_caller]
fn advises(api: &Api, kind: &str, name: &str, protocol: u32, side: &str) {
    let advice = format!("uses protocol {protocol}, but the hub uses protocol {PROTOCOL}: upgrade {side}");
    api.wait_until(kind, name, "/status", |status| status.to_string().contains(&advice));
}

// A cluster whose agent uses another protocol than the hub is `NeedsUpgrade`, and its condition `Ready` says which side
// to upgrade. It keeps its certificate, caches and mounts, is not lost, and gets no new work.
#[tokio::test(flavor = "multi_thread")]
async fn an_agent_of_another_protocol_keeps_its_work_and_gets_new_work_after_the_upgrade() {
    let mut federation = fleet();
    let api = &federation.api.clone();
    api.path_storage("disk", "a", &federation.folder().join("disk"));
    let (instance, hub) = Box::pin(stand_in(&mut federation)).await;

    let newer = session(&hub, &instance, PROTOCOL + 1, (0, 0)).await;
    advises(api, "cluster", "a", PROTOCOL + 1, "the hub");
    let older = session(&hub, &instance, PROTOCOL - 1, (0, 0)).await;
    newer.ends_without_work().await;
    mount(&federation, "");
    api.begin_migration("waiting", "set", "disk");
    for (kind, name) in
        [("cluster", "a"), ("cachelocation", "set.a"), ("datasetmount", "m"), ("datamigrate", "waiting")]
    {
        advises(api, kind, name, PROTOCOL - 1, "the agent of cluster");
    }
    let mounts = api.fluvial(&["mounts", "list"]).unwrap();
    assert!(mounts.contains("the agent of cluster"), "{mounts}");
    let placement = api.get("placement", "here").unwrap();
    assert_eq!(placement["status"]["clusters"], json!(["a"]));
    let cluster = api.get("cluster", "a").unwrap();
    assert_eq!(cluster["status"]["state"], "NeedsUpgrade");
    let conditions = cluster["status"]["conditions"].as_array().unwrap();
    let ready = conditions.iter().find(|condition| condition["type"] == "Ready").unwrap();
    assert!(ready["status"] == "False" && ready["reason"] == "NeedsUpgrade", "{ready}");
    let request = v1::RenewRequest { csr: KeyPair::generate().unwrap().csr().unwrap() };
    let mut client = AgentServiceClient::new(hub.clone());
    assert!(Box::pin(client.renew(request)).await.unwrap().into_inner().certificate.contains("CERTIFICATE"));

    let upgraded = session(&hub, &instance, PROTOCOL, (0, 0)).await;
    older.ends_without_work().await;
    for kind in ["cache/", "mount/"] {
        assert!(upgraded.assigned.iter().any(|id| id.starts_with(kind)), "{:?}", upgraded.assigned);
    }
    api.wait_until("cluster", "a", "/status/state", |state| state == "Ready");
    api.kubectl(&["delete", "datasetmount/m", "--wait=false"]).unwrap();
    drop(upgraded);

    federation.run_member("a");
    api.complete("waiting");
    api.wait_until("cachelocation", "set.a", "/status/phase", |phase| phase == "Ready");
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_reach_an_agent_through_every_hub_unless_it_uses_another_protocol() {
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

    let (instance, hub) = Box::pin(stand_in(&mut federation)).await;
    let _older = session(&hub, &instance, PROTOCOL - 1, (0, 0)).await;
    api.wait_until("cluster", "a", "/status/state", |state| state == "NeedsUpgrade");
    let refusal = api.fluvial(&["dataset", "cp", file.to_str().unwrap(), "out:"]).unwrap_err();
    assert!(refusal.contains("upgrade the agent of cluster"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_copy_of_a_follower_is_not_called_up_to_date_while_its_agent_needs_an_upgrade() {
    let mut federation = fleet();
    let api = &federation.api.clone();
    api.path_storage("disk", "a", &federation.folder().join("disk"));
    run(api, "sync set --to disk --follow --name follower --wait");
    let (instance, hub) = Box::pin(stand_in(&mut federation)).await;
    let _older = session(&hub, &instance, PROTOCOL - 1, (0, 0)).await;
    advises(api, "datamigrate", "follower", PROTOCOL - 1, "the agent of cluster");
    for command in [&["status"][..], &["op", "list"][..], &["describe", "dataset", "set"][..]] {
        let said = api.fluvial(command).unwrap_or_else(|said| said);
        // `op list` has room only for the reason, `NeedsUpgrade`.
        assert!(said.to_lowercase().contains("upgrade") && !said.contains("up to date"), "{said}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_download_that_only_an_outdated_agent_could_serve_is_refused_without_retries() {
    let mut federation = Federation::start(1, &["a"]);
    let api = federation.api.clone();
    let source = federation.folder().join("download");
    fs::create_dir(&source).unwrap();
    fs::write(source.join("file"), "contents").unwrap();
    run(&api, &format!("dataset create in --mount {} --wait", source.display()));
    let (instance, hub) = Box::pin(stand_in(&mut federation)).await;
    let _older = session(&hub, &instance, PROTOCOL - 1, (0, 0)).await;
    api.wait_until("cluster", "a", "/status/state", |state| state == "NeedsUpgrade");

    // A retry would add a line that says what the command waits for.
    let target = federation.folder().join("downloaded");
    let refusal = api.fluvial(&["dataset", "cp", "in:/", target.to_str().unwrap()]).unwrap_err();
    assert_eq!(refusal.matches("upgrade the agent of cluster").count(), 1, "{refusal}");
    assert!(!refusal.contains("lost:"), "{refusal}");
}
