//! Compares this hub's Secret encryption key with the fleet's.
//!
//! The store names the fleet's key in the record of a rotation, or else at [`key_id_key`]. Where it does neither, the
//! hub asks the other hubs and tries the stored Secrets, and [`judge`] decides.
//!
//! A stored key id may be outdated: earlier releases kept it when they rotated keys or restored a snapshot. So it is
//! trusted only in the Raft cluster that recorded it, and only until a hub reports on a rotation. After that, the id is
//! determined and recorded again.

use fluvial_base::store::{Compare, Revision, Txn, TxnOutcome};
use fluvial_hub_core::objects::{Objects, visit_all};
use fluvial_kinds::answers::keys::SharedKey;
use fluvial_kinds::kinds::core::Secret;
use fluvial_kinds::resource::Resource as _;
use fluvial_model::fleet::key_check::{SecretCounts, Verdict, judge};
use fluvial_model::fleet::rotation::Rotation;
use fluvial_raft::store::{Consistency, ListRequest, StoreError};

use super::{KEY_REPORTS, KEYS, KeyError, KeyStatus, Keys, key_id_key, rotation_key};
use crate::hub_registry::admitted_hubs;
use crate::peers::Peers;

/// What the store says about the fleet's key.
enum Recorded {
    /// The id of the key or, during a rotation, the ids of both keys.
    Ids(Vec<String>),
    /// The store has a key id, written at this revision, but a later rotation may have replaced that key.
    Outdated(Revision),
    Nothing,
}

pub(super) struct KeyCheck<'a> {
    pub cluster: &'a str,
    pub keys: &'a Keys,
    pub objects: &'a Objects,
    pub peers: &'a Peers,
}

impl KeyCheck<'_> {
    /// Checks that this hub's Secret encryption key is the fleet's, updates the key's status, and records the key's id
    /// if the store lacks a current one. Fails unless the hub may use its key.
    pub async fn run(&self) -> Result<(), KeyError> {
        let own_id = self.keys.in_use(SharedKey::Secrets);
        // A match in this hub's replica is enough to begin serving, so that a start needs no further round trip.
        if self.keys.status() == KeyStatus::Unchecked
            && matches!(self.recorded(Consistency::Stale).await?, Recorded::Ids(ids) if ids.contains(&own_id))
        {
            self.keys.status.send_replace(KeyStatus::Plausible);
        }

        // If the store names the fleet's key, compare this hub's key with it. Otherwise prepare the write that records
        // this hub's key id.
        let key = key_id_key(self.cluster);
        let mut txn = match self.recorded(Consistency::Linearizable).await? {
            Recorded::Ids(ids) if ids.contains(&own_id) => return self.keys.confirm(),
            Recorded::Ids(ids) => return Err(self.keys.refuse(&format!("the fleet uses {}", ids.join(" and ")))),
            Recorded::Outdated(revision) => Txn::replace(key, revision, own_id.clone().into_bytes()),
            Recorded::Nothing => Txn::create(key, own_id.clone().into_bytes()),
        };

        // Decide from the other hubs and the stored Secrets. That is unnecessary if the key was confirmed earlier: it
        // is still the fleet's key, because no rotation ends before every hub uses the new key.
        let is_confirmed = self.keys.status() == KeyStatus::Confirmed;
        let verdict = if is_confirmed { Verdict::Record } else { self.verdict(&own_id).await? };
        match verdict {
            Verdict::Record => {
                txn.compares.push(Compare::Absent { key: rotation_key(SharedKey::Secrets) });
                match self.objects.store.txn(txn).await {
                    Ok(TxnOutcome::Committed { .. }) => return self.keys.confirm(),
                    Ok(TxnOutcome::Conflict { .. }) => return Err(KeyError::Unchecked),
                    // Failing to record the id is not fatal: a hub whose store is full must still serve reads and
                    // deletions.
                    Err(error) => tracing::debug!(%error, "the id of the Secret encryption key is not recorded yet"),
                }
            }
            Verdict::Serve => {}
            Verdict::Wait => return Err(KeyError::Disputed),
            Verdict::Refuse => return Err(self.keys.refuse("the other hubs or the stored Secrets use another key")),
        }
        // The hub may use its key, although the store does not record it yet.
        if !is_confirmed {
            self.keys.status.send_replace(KeyStatus::Plausible);
        }
        Ok(())
    }

    /// Reads which Secret encryption key the store names. A recorded id is outdated if a hub has reported on a rotation
    /// since it was written.
    async fn recorded(&self, consistency: Consistency) -> Result<Recorded, StoreError> {
        let request = ListRequest { prefix: KEYS.to_owned(), consistency, ..ListRequest::default() };
        let items = self.objects.store.list(request).await?.items;
        let find = |key: String| items.iter().find(|kv| kv.key == key);
        if let Some(kv) = find(rotation_key(SharedKey::Secrets)) {
            let invalid = |_| StoreError::Corrupt { what: format!("{} holds an invalid rotation record", kv.key) };
            let rotation: Rotation = serde_json::from_slice(&kv.value).map_err(invalid)?;
            return Ok(Recorded::Ids(vec![rotation.former, rotation.next]));
        }
        let Some(id) = find(key_id_key(self.cluster)) else { return Ok(Recorded::Nothing) };
        if items.iter().any(|kv| kv.key.starts_with(KEY_REPORTS) && kv.mod_revision > id.mod_revision) {
            return Ok(Recorded::Outdated(id.mod_revision));
        }
        Ok(Recorded::Ids(vec![String::from_utf8_lossy(&id.value).into_owned()]))
    }

    /// Decides whether the key with the id `own` is the fleet's, from how many other hubs hold it and how many stored
    /// Secrets this hub can decrypt.
    async fn verdict(&self, own: &str) -> Result<Verdict, StoreError> {
        let hubs = admitted_hubs(self.objects, Consistency::Stale).await?.iter().filter(|hub| !hub.leaving).count();
        let answers = self.peers.who_has_key(SharedKey::Secrets, own).await;
        let mut secrets = SecretCounts { readable: 0, unreadable: 0 };
        visit_all(&*self.objects.store, &Secret::INFO.prefix(), Consistency::Stale, |page| {
            let readable = page.iter().filter(|kv| self.objects.vault.open(&kv.key, &kv.value).is_ok()).count();
            secrets.readable += readable;
            secrets.unreadable += page.len() - readable;
        })
        .await?;
        Ok(judge(hubs, answers, secrets))
    }
}
