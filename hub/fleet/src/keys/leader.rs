//! The leader's part in a rotation: advances the rotation once every hub has caught up, and re-encrypts Secrets.

use std::collections::BTreeMap;
use std::time::Duration;

use fluvial_base::store::{Compare, Op, Revision, Txn, TxnOutcome};
use fluvial_hub_core::audit::Origin;
use fluvial_hub_core::clock::SharedClock;
use fluvial_hub_core::objects::Objects;
use fluvial_hub_core::revocations::authority_revocation;
use fluvial_hub_core::vault::VaultError;
use fluvial_kinds::answers::keys::SharedKey;
use fluvial_kinds::kinds::core::Secret;
use fluvial_kinds::resource::Resource as _;
use fluvial_model::fleet::rotation::{Finish, HubKeyState, Phase, Rotation, Step, step};
use fluvial_raft::store::{Consistency, ListRequest, StoreError};
use futures::future::BoxFuture;
use jiff::Timestamp;

use super::{KEY_REPORTS, KeyError, audit_action, rotation_key, stored};
use crate::hub_registry::admitted_hubs;

/// The leader's pause between two checks while a rotation is in progress.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The leader's pause between two checks while no rotation is in progress.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);
/// Page size for listing Secrets.
const PAGE: usize = 256;

/// A rotation and its next step.
#[derive(Debug, Clone)]
pub struct RotationStatus {
    pub rotation: Rotation,
    pub step: Step,
    /// The revision of the rotation record.
    revision: Revision,
    /// The next batch of Secrets to re-encrypt.
    unsealed: Vec<Unsealed>,
}

/// A Secret that is not encrypted with the active key.
#[derive(Debug, Clone)]
struct Unsealed {
    key: String,
    revision: Revision,
    /// The value, re-encrypted with the active key.
    value: Vec<u8>,
}

/// Reads a key's rotation and decides its next step from the hubs' key reports. Returns `None` if no rotation is in
/// progress.
///
/// # Errors
/// If the store is unavailable or its data is corrupt.
pub async fn rotation_status(
    objects: &Objects,
    key: SharedKey,
    now: Timestamp,
) -> Result<Option<RotationStatus>, StoreError> {
    let Some((rotation, revision)) = stored(objects, key).await? else { return Ok(None) };

    // Read what each remaining hub has reported about this key. An unreadable report counts as missing.
    let consistency = Consistency::Linearizable;
    let listing =
        objects.store.list(ListRequest { prefix: KEY_REPORTS.to_owned(), consistency, ..ListRequest::default() });
    let reports: BTreeMap<u64, BTreeMap<SharedKey, HubKeyState>> = listing
        .await?
        .items
        .iter()
        .filter_map(|kv| {
            let hub = kv.key.strip_prefix(KEY_REPORTS)?.parse().ok()?;
            Some((hub, serde_json::from_slice(&kv.value).ok()?))
        })
        .collect();
    let remaining_hubs = admitted_hubs(objects, consistency).await?.into_iter().filter(|hub| !hub.leaving);
    let key_states: BTreeMap<u64, Option<HubKeyState>> = remaining_hubs
        .map(|hub| (hub.id, reports.get(&hub.id).and_then(|reports| reports.get(&key)).cloned()))
        .collect();

    // Once a new Secret encryption key is in use, the rotation also waits until every Secret is re-encrypted with it.
    let must_reencrypt = key == SharedKey::Secrets && rotation.phase == Phase::Use;
    let unsealed = if must_reencrypt { unsealed(objects, &rotation).await? } else { Vec::new() };
    let step = step(key, &rotation, &key_states, unsealed.is_empty(), now);
    Ok(Some(RotationStatus { rotation, step, revision, unsealed }))
}

/// Finds the next batch of Secrets that are not encrypted with the active key, and returns them re-encrypted. Stores
/// nothing. An empty batch means that none is left to re-encrypt.
async fn unsealed(objects: &Objects, rotation: &Rotation) -> Result<Vec<Unsealed>, StoreError> {
    let key_ids = objects.vault.key_ids();
    let has_both_keys = key_ids.contains(&rotation.former) && key_ids.contains(&rotation.next);
    let mut batch = Vec::new();
    let mut after = None;
    loop {
        let prefix = Secret::INFO.prefix();
        let request = ListRequest { prefix, after, ..ListRequest::page(PAGE) };
        let page = objects.store.list(ListRequest { consistency: Consistency::Linearizable, ..request }).await?;
        for kv in &page.items {
            match objects.vault.reseal(&kv.key, &kv.value) {
                Ok(None) => {}
                Ok(Some(value)) => batch.push(Unsealed { key: kv.key.clone(), revision: kv.mod_revision, value }),
                // Skip a Secret that neither key decrypts: it is unreadable already, so it need not hold up the
                // rotation.
                Err(VaultError::WrongKey { .. } | VaultError::Malformed { .. }) if has_both_keys => {}
                Err(error) => {
                    return Err(StoreError::Corrupt { what: fluvial_base::reporting::causes::chain(&error) });
                }
            }
        }
        if !page.more || batch.len() >= PAGE {
            return Ok(batch);
        }
        after = page.items.last().map(|kv| kv.key.clone());
    }
}

/// Advances rotations whenever this hub is the leader.
pub fn lead(objects: Objects, clock: SharedClock) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut leadership = objects.store.leadership();
        loop {
            if leadership.wait_for(|l| l.is_self).await.is_err() {
                return;
            }
            let mut under_way = false;
            for key in SharedKey::ALL {
                match reconcile_once(&objects, key, &clock).await {
                    Ok(found) => under_way |= found,
                    Err(error) => {
                        tracing::debug!(%key, error = &error as &dyn std::error::Error, "key rotation cannot advance yet");
                    }
                }
            }
            tokio::time::sleep(if under_way { POLL_INTERVAL } else { IDLE_INTERVAL }).await;
        }
    })
}

/// Advances the key's rotation by one step. Returns whether a rotation is in progress.
async fn reconcile_once(objects: &Objects, key: SharedKey, clock: &SharedClock) -> Result<bool, KeyError> {
    let now = clock.now();
    let Some(progress) = rotation_status(objects, key, now).await? else { return Ok(false) };
    let RotationStatus { rotation, step, revision, unsealed } = progress;
    reseal(objects, unsealed).await?;
    // Unless an immediate finish was requested, check the waiting period again with the clock that ignores recent
    // jumps. A jump forward must not retire a key that is still in use.
    let is_regular_finish = matches!(step, Step::Finish) && rotation.finish != Some(Finish::Now);
    if is_regular_finish && rotation.settles_at.is_some_and(|at| at > clock.for_deletions()) {
        return Ok(true);
    }
    match step {
        Step::Wait(reasons) => tracing::trace!(%key, ?reasons, "key rotation is waiting"),
        Step::Change(next_rotation) => {
            let old_phase = rotation.phase;
            let new_phase = next_rotation.phase;
            if change(objects, key, revision, &next_rotation).await? && old_phase != new_phase {
                tracing::info!(%key, phase = ?new_phase, "key rotation advanced");
            }
        }
        Step::Finish => finish(objects, key, &rotation, revision, now).await?,
    }
    Ok(true)
}

/// Replaces the rotation record if it is still at `revision`. Returns whether the record was replaced.
pub async fn change(objects: &Objects, key: SharedKey, revision: Revision, next: &Rotation) -> Result<bool, KeyError> {
    let value = serde_json::to_vec(next).map_err(KeyError::Json)?;
    let outcome = objects.store.txn(Txn::replace(rotation_key(key), revision, value)).await?;
    Ok(matches!(outcome, TxnOutcome::Committed { .. }))
}

/// Stores re-encrypted Secrets. A Secret that changed concurrently is left to the next round.
async fn reseal(objects: &Objects, unsealed: Vec<Unsealed>) -> Result<(), KeyError> {
    for Unsealed { key, revision, value } in unsealed {
        objects.store.txn(Txn::replace(key, revision, value)).await?;
    }
    Ok(())
}

/// Ends a rotation by deleting its record, with an audit entry. A former CA is also revoked. Does nothing if the record
/// has changed since `revision`.
async fn finish(
    objects: &Objects,
    key: SharedKey,
    rotation: &Rotation,
    revision: Revision,
    now: Timestamp,
) -> Result<(), KeyError> {
    let mut txn = Txn {
        compares: vec![Compare::UnchangedSince { key: rotation_key(key), revision }],
        ops: vec![Op::Delete { key: rotation_key(key) }],
        ..Txn::default()
    };
    if key == SharedKey::Authority {
        // Revoke the former CA so that existing connections are denied too.
        let (key, value) = authority_revocation(&rotation.former, now);
        txn.ops.push(Op::Put { key, value });
    }
    let mut entry = Origin::system("keys").entry(&audit_action("retire", key), 200, now);
    entry.add(&format!("{} in place of {}", rotation.next, rotation.former));
    txn.audit.push(entry);
    if let TxnOutcome::Committed { .. } = objects.store.txn(txn).await? {
        tracing::info!(%key, former = rotation.former, next = rotation.next, "a key was rotated");
    }
    Ok(())
}

/// Sets when the former CA may be retired. Returns false if no rotation is in progress.
pub async fn request_finish(objects: &Objects, key: SharedKey, when: Finish) -> Result<bool, KeyError> {
    while let Some((rotation, revision)) = stored(objects, key).await? {
        if change(objects, key, revision, &Rotation { finish: Some(when), ..rotation }).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Rolls the key's rotation back, or deletes its record if there is nothing to roll back yet. Retries after conflicts.
/// Returns false if no rotation is in progress.
pub async fn undo(objects: &Objects, key: SharedKey) -> Result<bool, KeyError> {
    while let Some((rotation, revision)) = stored(objects, key).await? {
        let is_committed = match rotation.rollback() {
            Some(back) => change(objects, key, revision, &back).await?,
            None => {
                let outcome = objects.store.txn(Txn::delete(rotation_key(key), revision)).await?;
                matches!(outcome, TxnOutcome::Committed { .. })
            }
        };
        if is_committed {
            return Ok(true);
        }
    }
    Ok(false)
}
