//! Tests that a node whose store is seeded with existing data becomes leader, continues from the seeded revision, and
//! can be joined by others.

use std::collections::BTreeMap;
use std::path::Path;

use fluvial_base::store::Revision;
use fluvial_kinds::catalog::PROJECTION;
use fluvial_raft::config::Config;
use fluvial_raft::consensus::membership::Role;
use fluvial_raft::node::RaftStore;
use fluvial_raft::store::{Consistency, ListRequest, Store, StoreError};
use fluvial_raft::{Seed, SeedError, Seeding};

use crate::common::{Node, commit, leader_of, put, within};

const NODE: u64 = 41;
const AT: Revision = Revision(1_800_000_000_000_000);

fn seed(dir: &Path) -> Seed {
    let dir = dir.join(format!("node-{NODE}"));
    let cluster_id = "test-cluster".to_owned();
    Seed { dir, node_id: NODE, cluster_id, address: String::new(), revision: AT, projection: PROJECTION }
}

async fn all(store: &RaftStore, consistency: Consistency) -> BTreeMap<String, Vec<u8>> {
    let listing = store.list(ListRequest { consistency, ..ListRequest::default() }).await.unwrap();
    listing.items.into_iter().map(|item| (item.key, item.value)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_seeded_node_leads_and_replicates_its_data_to_new_members() {
    let dir = tempfile::tempdir().unwrap();
    // Use more rows than seeding writes in one transaction.
    let content: BTreeMap<String, Vec<u8>> =
        (0..12_000).map(|number| (format!("/k/{number:05}"), format!("value {number}").into_bytes())).collect();
    // The address is known once the node listens, and unused until other nodes join.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    drop(listener);
    let mut seeding = Seeding::begin(Seed { address: address.clone(), ..seed(dir.path()) }).unwrap();
    for (key, value) in &content {
        seeding.put(key, value).unwrap();
    }
    assert!(seeding.put("/k/00000", b"again").is_err(), "a duplicate key is rejected");
    seeding.finish().unwrap();

    let config = Config::new(NODE, "test-cluster", dir.path().join(format!("node-{NODE}")), address, PROJECTION);
    let node = Node::restart(config).await;
    assert_eq!(leader_of(&node.store).await, NODE);
    assert_eq!(all(&node.store, Consistency::Linearizable).await, content);
    assert_eq!(node.store.revision(), AT);
    let one = node.store.get("/k/00007", Consistency::Linearizable).await.unwrap().unwrap();
    assert_eq!((one.create_revision, one.mod_revision), (AT, AT));
    // Clients at an earlier revision must relist.
    for before in [Revision(1), Revision(AT.0 - 1)] {
        let refused = node.store.watch("/", before).await.err();
        assert!(matches!(refused, Some(StoreError::Compacted { oldest: AT })), "{refused:?}");
        let refused = node.store.list(ListRequest { revision: Some(before), ..ListRequest::default() }).await;
        assert!(matches!(refused, Err(StoreError::Compacted { oldest: AT })), "{refused:?}");
    }
    let mut watch = node.store.watch("/", AT).await.unwrap();
    assert_eq!(commit(&node.store, put("/k/00007", "new")).await.unwrap(), Revision(AT.0 + 1));
    assert_eq!(watch.next().await.unwrap()[0].revision, Revision(AT.0 + 1));

    // The data is not in the log, so a new member gets a snapshot.
    let other = Node::new(NODE + 1, dir.path(), |_| {}).await;
    node.store.add_member(NODE + 1, &other.config.address).await.unwrap();
    let mut expected = content;
    expected.insert("/k/00007".into(), b"new".to_vec());
    within("the other node to have all keys", || async {
        (all(&other.store, Consistency::Stale).await == expected).then_some(())
    })
    .await;
    assert!(other.store.members().iter().all(|member| member.role == Role::Voter));

    // After a restart, the seeded node and the new member both behave as ordinary nodes.
    let first = node.stop().await;
    let second = other.stop().await;
    let node = Node::restart(first).await;
    let other = Node::restart(second).await;
    assert_eq!(all(&other.store, Consistency::Linearizable).await, expected);
    assert_eq!(commit(&other.store, put("/k/00008", "new")).await.unwrap(), Revision(AT.0 + 2));
    node.stop().await;
    other.stop().await;
}

#[test]
fn a_non_empty_directory_is_not_seeded() {
    let dir = tempfile::tempdir().unwrap();
    let seed = seed(dir.path());
    std::fs::create_dir(&seed.dir).unwrap();
    std::fs::write(seed.dir.join("file"), b"mine").unwrap();
    assert!(matches!(Seeding::begin(seed.clone()), Err(SeedError::NotEmpty { .. })));
    assert_eq!(std::fs::read_dir(&seed.dir).unwrap().count(), 1);
}
