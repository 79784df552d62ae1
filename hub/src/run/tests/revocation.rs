//! Revocation takes effect immediately.

use std::sync::Arc;
use std::time::Duration;

use fluvial_certs::bundle::Bundle;
use fluvial_certs::identity::{Identity, Verified};
use fluvial_certs::keys::KeyPair;
use fluvial_certs::tls::ALPN_H2;
use fluvial_hub_core::audit::Origin;
use fluvial_hub_core::clock::SystemClock;
use fluvial_hub_core::revocations::{Revocation, for_certificate, revocation, revocation_key};
use fluvial_hub_fleet::data_dir::DataDirectory;
use fluvial_hub_fleet::enrol::issuer::Issuer;
use fluvial_hub_fleet::keys::Keys;
use fluvial_hub_planner as planner;
use fluvial_hub_planner::PlannerContext;
use fluvial_kinds::kinds::fleet::cluster::{CLUSTER_FINALIZER, Cluster, ClusterSpec};
use fluvial_kinds::resource::Resource as _;
use fluvial_raft::store::Consistency;
use jiff::Timestamp;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::fixture::{At, LIMIT, TestHub, channel, cluster, eventually};
use super::session::{Agent, register};

const HOUR: Duration = Duration::from_secs(3600);

fn node(name: &str) -> Identity {
    Identity::Node { cluster: "alpha".into(), name: name.into() }
}

fn start_planner(hub: &TestHub) -> DropGuard {
    let objects = hub.hub.objects().clone();
    let clock = Arc::new(SystemClock);
    let cancel = CancellationToken::new();
    let context =
        PlannerContext { objects, clock, liveness: Arc::default(), lineage_server: None, needs_resync: Arc::default() };
    tokio::spawn(planner::run(context, cancel.clone()));
    cancel.drop_guard()
}

/// Issues a certificate for `identity` with the issuer's clock set to `now`.
async fn issue(hub: &TestHub, identity: &Identity, now: Timestamp) -> Verified {
    let keys = Arc::new(Keys::open(DataDirectory::new(hub.directory.path())).unwrap());
    let issuer = Issuer { keys, objects: hub.hub.objects().clone(), clock: Arc::new(At(now)), lifetime: HOUR };
    let key = KeyPair::generate().unwrap();
    let csr = issuer.read(&key.csr().unwrap()).unwrap();
    let leaf = issuer.issue(&csr, identity, None, &Origin::system("test")).await.unwrap();
    Bundle::new(&leaf, &key, &issuer.roots()).unwrap().verified(hub.authority.trust_domain()).unwrap()
}

async fn is_revoked(hub: &TestHub, leaf: &Verified) -> bool {
    for_certificate(&*hub.hub.objects().store, leaf).await.unwrap().check(leaf).is_err()
}

async fn alpha(hub: &TestHub) -> Option<Cluster> {
    hub.hub.objects().get("", "alpha", Consistency::Linearizable).await.unwrap().map(|stored| stored.object)
}

/// Asks to revoke the nodes `n0` to `n59`, which is more than one transaction handles, and waits until the hub has
/// cleared the cluster's `revoked_nodes`.
async fn remove_nodes(hub: &TestHub, requested: Timestamp) {
    let revoked_nodes = (0..60).map(|number| (format!("n{number}"), requested)).collect();
    let object = Cluster::new("", "alpha", ClusterSpec { revoked_nodes, ..ClusterSpec::default() });
    hub.put(&object.key(), object.to_bytes().unwrap()).await;
    eventually("the entries to go", || async { alpha(hub).await?.spec.revoked_nodes.is_empty().then_some(()) }).await;
}

// `fluvial node remove` disconnects a node and revokes its certificates, even if the machines' clocks differ.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_revoked_whatever_the_clocks_show_and_once_for_each_request() {
    let hub = TestHub::start().await;
    let _planner = start_planner(&hub);
    let now = Timestamp::now();
    let usual = issue(&hub, &node("n9"), now).await;
    let ahead = issue(&hub, &node("n1"), now + HOUR).await;
    // Simulate an earlier release that revoked node `n2` but left it in `revoked_nodes`. The node has rejoined since.
    hub.put(&revocation_key(&node("n2")), Revocation { before: now - HOUR }.to_bytes()).await;
    let spared = issue(&hub, &node("n2"), now).await;
    remove_nodes(&hub, now - HOUR).await;
    assert!(is_revoked(&hub, &usual).await && is_revoked(&hub, &ahead).await);
    assert!(!is_revoked(&hub, &spared).await);

    let rejoined = issue(&hub, &node("n9"), now).await;
    remove_nodes(&hub, now - HOUR).await;
    assert!(!is_revoked(&hub, &rejoined).await, "the same request was applied again");
    remove_nodes(&hub, now - 2 * HOUR).await;
    assert!(is_revoked(&hub, &rejoined).await, "a new request counts, although it is dated before the last");

    remove_nodes(&hub, now + HOUR).await;
    assert!(issue(&hub, &node("n9"), now).await.issued_at <= Timestamp::now(), "the node can rejoin at once");
    hub.hub.shutdown().await;
}

// Promise: security/revocation
#[tokio::test(flavor = "multi_thread")]
async fn removing_a_cluster_revokes_certificates_from_a_hub_whose_clock_is_ahead() {
    let hub = TestHub::start().await;
    let _planner = start_planner(&hub);
    let now = Timestamp::now();
    for (identity, ahead) in [(cluster("alpha"), HOUR), (node("n"), 2 * HOUR)] {
        let leaf = issue(&hub, &identity, now + ahead).await;
        let mut object = Cluster::new("", "alpha", ClusterSpec::default());
        object.metadata.finalizers = vec![CLUSTER_FINALIZER.to_owned()];
        object.metadata.deletion_timestamp = Some(now);
        hub.put(&object.key(), object.to_bytes().unwrap()).await;
        eventually("the cluster to go", || async { alpha(&hub).await.is_none().then_some(()) }).await;
        assert!(is_revoked(&hub, &leaf).await, "{identity:?}");
        assert!(!is_revoked(&hub, &issue(&hub, &identity, now).await).await, "{identity:?}");
    }
    hub.hub.shutdown().await;
}

// Promise: security/revocation
#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_agent_is_cut_off_at_once_and_stays_out() {
    let hub = TestHub::start().await;
    register(&hub, "alpha").await;
    register(&hub, "beta").await;
    let old = hub.channel(Some(&cluster("alpha")));
    let mut agent = Agent::connect(old.clone(), "i", 0, 0).await;
    agent.welcome().await;
    let mut bystander = Agent::connect(hub.channel(Some(&cluster("beta"))), "j", 0, 0).await;
    bystander.welcome().await;

    let (key, value) = revocation("alpha", Timestamp::now());
    hub.put(&key, value).await;
    let cut = async { while agent.next().await.is_ok() {} };
    // The guarantee is one second; the rest is slack for a busy machine.
    tokio::time::timeout(Duration::from_secs(5), cut).await.expect("the session should end immediately");

    let mut client = fluvial_proto::v1::agent_service_client::AgentServiceClient::new(old);
    // The call is either denied or disconnected, depending on whether the hub has closed the connection yet.
    assert!(client.session(futures::stream::empty()).await.is_err());

    // Newly issued certificates and other clusters are unaffected.
    let mut fresh = Agent::connect(hub.channel(Some(&cluster("alpha"))), "i", 0, 0).await;
    fresh.welcome().await;
    bystander.send(fluvial_proto::v1::agent_message::Message::Heartbeat(Default::default())).await;
    bystander.next().await.unwrap();
    hub.hub.shutdown().await;
}

// Promise: security/revocation
#[tokio::test(flavor = "multi_thread")]
async fn connection_closes_when_its_certificate_expires() {
    let hub = TestHub::start().await;
    register(&hub, "alpha").await;
    let brief = hub.tls_for(Some(&cluster("alpha")), ALPN_H2, Duration::from_secs(3));
    let mut agent = Agent::connect(channel(hub.address(), brief), "i", 0, 0).await;
    agent.welcome().await;
    // The wait is shorter than the hub's idle timeout, so only expiry can end the session.
    let ended = async { while agent.next().await.is_ok() {} };
    tokio::time::timeout(LIMIT / 2, ended).await.expect("the session should end when the certificate expires");
    hub.hub.shutdown().await;
}
