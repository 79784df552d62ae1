//! ① Reads the AccessGrants from the store, and creates a fleet's first AccessGrant.

use fluvial_base::store::{Op, Txn};
use fluvial_kinds::grants::{Grants, SEEDED_KEY};
use fluvial_kinds::kinds::identity::accessgrant::{AccessGrant, OPEN};
use fluvial_kinds::resource::Resource as _;
use fluvial_raft::store::{Consistency, StoreError};
use futures::future::BoxFuture;

use crate::clock::{Clock, begin};
use crate::objects::{Objects, visit_all};
use crate::status::ApiError;

/// Reads the grants in effect. While the AccessGrant `open` allows everything, only that grant is read and returned.
pub fn load(objects: &Objects) -> BoxFuture<'_, Result<Grants, StoreError>> {
    Box::pin(async move {
        let mut grants = Grants { is_seeded: true, ..Grants::default() };
        let key = AccessGrant::INFO.key("", OPEN);
        if let Some(open) = objects.store.get(&key, Consistency::Linearizable).await? {
            grants.apply(&key, Some(&open.value));
        }
        if grants.is_open() { Ok(grants) } else { load_all(objects, Consistency::Stale).await }
    })
}

/// Reads all AccessGrants, and the objects that their selectors can match.
pub async fn load_all(objects: &Objects, mut consistency: Consistency) -> Result<Grants, StoreError> {
    let mut grants = Grants::default();
    for prefix in Grants::prefixes() {
        visit_all(&*objects.store, &prefix, consistency, |page| {
            for kv in page {
                grants.apply(&kv.key, Some(&kv.value));
            }
        })
        .await?;
        // After the first read, this replica is as fresh as the caller asked for.
        consistency = Consistency::Stale;
    }
    Ok(grants)
}

/// Initializes a fleet's grants: stores a marker that this was done and, unless `separate_teams` is set, the
/// AccessGrant `open` that allows everything. Only the first call has an effect.
pub async fn seed(objects: &Objects, clock: &dyn Clock, separate_teams: bool) -> Result<(), ApiError> {
    let mut txn = Txn::create(SEEDED_KEY, b"true".to_vec());
    if !separate_teams {
        let mut open = AccessGrant::open();
        begin(&mut open.metadata, clock.now());
        // Put `open` first, so that no watcher sees the seeded marker without it.
        txn.ops.insert(0, Op::Put { key: open.key(), value: objects.encode(&open)? });
    }
    objects.store.txn(txn).await?;
    Ok(())
}
