//! The contract suite over a real etcd: plain, with TLS and client certificates, with users, and shared with others.

use std::time::Duration;

use fluvial_etcd::settings::Settings;
use fluvial_etcd::store::{EtcdStore, OpenError};
use fluvial_raft::store::StoreError;
use fluvial_raft::testing::contract::{self, Numbering};
use fluvial_tests::servers::etcd::{Etcd, USER};

use crate::common::{config, led_by, open, settings};

/// Runs the store contract tests. They count revisions, so this first waits until the hub has finished its election
/// writes.
async fn keeps_the_contract(store: EtcdStore) {
    led_by(&store, 1).await;
    contract::run(&store).await;
    store.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_contract_suite_passes_on_one_member() {
    let etcd = Etcd::start(1, false);
    let dir = tempfile::tempdir().unwrap();
    keeps_the_contract(open(&etcd, 1, dir.path()).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_contract_suite_passes_with_mutual_tls() {
    let etcd = Etcd::start(3, true);
    let dir = tempfile::tempdir().unwrap();
    let nobody = Settings { identity: None, ..settings(&etcd) };
    etcd.wait();
    let refused = EtcdStore::open(common_with(nobody, dir.path(), 3)).await.err();
    assert!(matches!(refused, Some(OpenError::Store(StoreError::Unavailable { .. }))), "{refused:?}");
    keeps_the_contract(open(&etcd, 1, dir.path()).await).await;
}

fn common_with(settings: Settings, dir: &std::path::Path, seconds: u64) -> fluvial_etcd::store::Config {
    let mut config = config(settings, 1, dir);
    config.request = Duration::from_secs(seconds);
    config
}

/// Creates users and enables authentication.
fn ask_for_users(etcd: &Etcd) {
    etcd.wait();
    for arguments in [
        "user add root:root-password",
        "user grant-role root root",
        "user add hub:hub-password",
        "user add stranger:stranger-password",
        "role add fluvial",
        "role grant-permission fluvial readwrite /fluvial/ /fluvial0",
        "user grant-role hub fluvial",
        "auth enable",
    ] {
        let arguments: Vec<_> = arguments.split(' ').collect();
        etcd.ctl(&arguments).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_contract_suite_passes_as_a_user_limited_to_the_prefix() {
    let mut etcd = Etcd::start(1, false);
    let dir = tempfile::tempdir().unwrap();
    ask_for_users(&etcd);
    let user = |name: &str, password: &str| Settings {
        user: Some((name.to_owned(), password.to_owned().into())),
        ..settings(&etcd)
    };
    for (wrong, seconds, expected) in [
        (user("hub", "guessed"), 20, "authentication failed"),
        (user("stranger", "stranger-password"), 20, "permission denied"),
        // Missing credentials give the same error as an expired token, so the hub retries until its deadline.
        (settings(&etcd), 5, "user name is empty"),
    ] {
        let error = EtcdStore::open(common_with(wrong, dir.path(), seconds)).await.err().unwrap();
        let text = fluvial_base::reporting::causes::chain(&error).to_string();
        assert!(text.contains(expected) && !text.contains("guessed"), "{text}");
    }
    let store = EtcdStore::open(common_with(user("hub", "hub-password"), dir.path(), 20)).await.unwrap();
    led_by(&store, 1).await;
    contract::run(&store).await;
    // Restarting etcd invalidates its tokens.
    etcd.kill(0);
    etcd.run(0);
    assert_eq!(crate::common::value(&store, "after").await, None);
    crate::common::put(&store, "after", "1").await;
    assert_eq!(crate::common::value(&store, "after").await.as_deref(), Some("1"));
    store.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_contract_suite_passes_with_certificate_authentication() {
    let etcd = Etcd::start(1, true);
    let dir = tempfile::tempdir().unwrap();
    etcd.wait();
    for arguments in ["user add root:root-password", "user grant-role root root"] {
        etcd.ctl(&arguments.split(' ').collect::<Vec<_>>()).unwrap();
    }
    etcd.ctl(&["user", "add", USER, "--no-password"]).unwrap();
    for arguments in ["role add fluvial", "role grant-permission fluvial readwrite /fluvial/ /fluvial0"] {
        etcd.ctl(&arguments.split(' ').collect::<Vec<_>>()).unwrap();
    }
    etcd.ctl(&["user", "grant-role", USER, "fluvial"]).unwrap();
    etcd.ctl(&["auth", "enable"]).unwrap();
    keeps_the_contract(open(&etcd, 1, dir.path()).await).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_contract_suite_passes_on_a_second_hub_in_a_shared_etcd() {
    let etcd = Etcd::start(1, false);
    let dir = tempfile::tempdir().unwrap();
    let first = open(&etcd, 1, dir.path()).await;
    let second = open(&etcd, 2, dir.path()).await;
    let mut other = config(Settings { prefix: "/other/".into(), ..settings(&etcd) }, 1, &dir.path().join("other"));
    other.fleet = "fleet-b".into();
    let other = EtcdStore::open(other).await.unwrap();
    let writing = other.clone();
    let noise = tokio::spawn(async move {
        for number in 0..u64::MAX {
            crate::common::put(&writing, "/noise", &number.to_string()).await;
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    });
    contract::run_with(&second, Numbering::Shared).await;
    noise.abort();
    let _ = noise.await;
    for store in [first, second, other] {
        store.shutdown().await;
    }
}
