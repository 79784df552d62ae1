//! Each hub's part in a rotation: fetches the keys, activates the key that the rotation prescribes, and reports what it
//! holds and uses.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::helpers::backoff::Backoff;
use fluvial_base::helpers::poison::IgnorePoison as _;
use fluvial_base::store::{Op, Txn};
use fluvial_certs::authority::Authority;
use fluvial_hub_core::objects::Objects;
use fluvial_hub_core::vault::DataKey;
use fluvial_kinds::answers::keys::SharedKey;
use fluvial_model::fleet::rotation::{HubKeyState, Rotation};
use fluvial_raft::store::Consistency;
use futures::future::BoxFuture;
use secrecy::SecretString;

use super::check::KeyCheck;
use super::{KEYS, KeyError, KeyStatus, Keys, Trust, is_of, key_report_key, stored};
use crate::data_dir::read_data_key;
use crate::keys::own_certificate::OwnCertificate;
use crate::peers::Peers;

/// The longest pause between two reconciliations of the keys, when nothing changes in the store.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Delay before retrying after an error.
const RETRY: Duration = Duration::from_millis(500);
/// The delay before retrying while the hub waits for its store at startup. It is short because no user is served
/// meanwhile.
const STARTUP_RETRY: Duration = Duration::from_millis(50);

/// Applies key rotations on one hub.
pub struct Follower {
    pub own: u64,
    /// The fleet's cluster id.
    pub cluster: String,
    pub keys: Arc<Keys>,
    pub objects: Objects,
    pub peers: Arc<Peers>,
    pub certificate: Arc<OwnCertificate>,
}

impl Follower {
    /// Checks the hub's key and follows key rotations. Returns only if the key is not the fleet's.
    pub fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut disputes = Backoff::new(RETRY, POLL_INTERVAL);
            while let Err(error) = self.follow().await {
                tracing::debug!(error = &error as &dyn std::error::Error, "the key rotation watch failed");
                let pause = match (&error, self.keys.status()) {
                    (_, KeyStatus::Refused(_)) => return,
                    (KeyError::Disputed, _) => {
                        tracing::warn!("{error}");
                        disputes.next_delay()
                    }
                    (_, KeyStatus::Unchecked) => STARTUP_RETRY,
                    _ => RETRY,
                };
                tokio::time::sleep(pause).await;
            }
        })
    }

    /// Reconciles the keys after every change to their records in the store, and at least every `POLL_INTERVAL`.
    /// Returns only with an error.
    async fn follow(&self) -> Result<(), KeyError> {
        let mut watch = self.objects.store.watch(KEYS, self.objects.store.revision()).await?;
        loop {
            self.reconcile_once().await?;
            if let Ok(events) = tokio::time::timeout(POLL_INTERVAL, watch.next()).await {
                events?;
            }
        }
    }

    /// Checks this hub's key against the fleet's, applies the rotations in progress, and reports which keys the hub
    /// then holds.
    async fn reconcile_once(&self) -> Result<(), KeyError> {
        let _guard = self.keys.disk_lock.lock().await;
        let check = KeyCheck { cluster: &self.cluster, keys: &self.keys, objects: &self.objects, peers: &self.peers };
        check.run().await?;
        let mut holdings = BTreeMap::new();
        for key in SharedKey::ALL {
            match stored(&self.objects, key).await? {
                None => self.settle(key)?,
                Some((rotation, _)) => {
                    holdings.insert(key, self.apply_rotation(key, &rotation).await?);
                }
            }
        }
        if !holdings.is_empty() {
            // Renew the hub's own certificate first, so that it comes from the CA that the report names as in use.
            self.certificate.refresh().map_err(|error| KeyError::Certificate(Box::new(error)))?;
            self.publish(&holdings).await?;
        }
        Ok(())
    }

    /// Drops everything but the active key of this kind, from memory and from disk. It is called when no rotation of
    /// the key is in progress.
    fn settle(&self, key: SharedKey) -> Result<(), KeyError> {
        let data_dir = &self.keys.data_dir;
        match key {
            SharedKey::Authority => {
                let Trust { issuing, certificates } = self.keys.trust();
                let active_certificate: Arc<str> = issuing.cert_pem().into();
                if active_certificate != certificates {
                    data_dir.write_authority(&issuing, &active_certificate)?;
                    self.keys.trust.send_replace(Trust { issuing, certificates: active_certificate });
                    tracing::info!("the previous CA is no longer trusted");
                }
            }
            SharedKey::Secrets => {
                let vault = &self.keys.vault;
                // Record the store revision from which the vault has all of the fleet's keys. It starts anew if it is
                // unset, or if a second key is about to be dropped.
                if vault.complete_since().is_none() || vault.key_ids().len() > 1 {
                    vault.set_complete_since(Some(self.objects.store.revision()));
                }
                vault.replace(&self.keys.data_key(), []);
            }
        }
        let ids_to_keep = &[];
        Ok(data_dir.forget_keys(key, ids_to_keep)?)
    }

    /// Fetches both keys of a rotation and activates the one that its phase prescribes. Returns which keys this hub
    /// holds and uses, for its report. Fails if the prescribed key is unavailable.
    async fn apply_rotation(&self, key: SharedKey, rotation: &Rotation) -> Result<HubKeyState, KeyError> {
        let mut held_key_ids = Vec::new();
        for id in [&rotation.next, &rotation.former] {
            if self.ensure_stored(key, id).await? {
                held_key_ids.push(id.clone());
            }
        }
        if !held_key_ids.iter().any(|id| id == rotation.in_use()) {
            return Err(KeyError::KeyUnavailable { key, id: rotation.in_use().to_owned() });
        }
        // Activate the key. Both keys also stay in `keys/`, since the rotation may switch back to the other key.
        match key {
            SharedKey::Authority => self.activate_authority(rotation)?,
            SharedKey::Secrets => self.activate_data_key(rotation)?,
        }
        self.keys.data_dir.forget_keys(key, &[&rotation.next, &rotation.former])?;
        Ok(HubKeyState {
            held: held_key_ids,
            uses: rotation.in_use().to_owned(),
            lifetime_seconds: self.certificate.lifetime().as_secs(),
        })
    }

    /// Ensures that the key with this id is saved in `keys/`, taking it from memory or from another hub. Returns false
    /// if no valid copy was found.
    async fn ensure_stored(&self, key: SharedKey, id: &str) -> Result<bool, KeyError> {
        let data_dir = &self.keys.data_dir;
        if self.keys.stored_key(key, id)?.is_some() {
            return Ok(true);
        }
        let local = self.keys.secret(key, id)?;
        let secret = match local {
            Some(secret) => Some(secret),
            None => self.peers.key(key, id).await.map(SecretString::from),
        };
        let Some(secret) = secret.filter(|secret| is_of(key, id, secret)) else { return Ok(false) };
        data_dir.store_key(key, id, &secret)?;
        Ok(true)
    }

    /// Reads a key from `keys/`, and fails if it is missing or damaged.
    fn require_key(&self, key: SharedKey, id: &str) -> Result<SecretString, KeyError> {
        let damaged = || KeyError::Damaged { key, id: id.to_owned() };
        self.keys.stored_key(key, id)?.ok_or_else(damaged)
    }

    /// Switches to the CA and trust bundle that the rotation prescribes, first on disk and then in memory.
    fn activate_authority(&self, rotation: &Rotation) -> Result<(), KeyError> {
        let Trust { issuing, certificates } = self.keys.trust();
        if issuing.spki_pin().to_hex() == rotation.in_use() && *certificates == *rotation.certificates {
            return Ok(());
        }
        let secret = self.require_key(SharedKey::Authority, rotation.in_use())?;
        let next = Authority::from_pem(&rotation.certificates, &secret).map_err(KeyError::Authority)?;
        let issuer_changes = next.spki_pin() != issuing.spki_pin();
        self.keys.data_dir.write_authority(&next, &rotation.certificates)?;
        let trust = Trust { issuing: Arc::new(next), certificates: rotation.certificates.as_str().into() };
        self.keys.trust.send_replace(trust);
        if issuer_changes {
            tracing::info!(authority = rotation.in_use(), "certificates are now issued by the new CA");
        }
        Ok(())
    }

    /// Makes the vault encrypt with the key that the rotation prescribes, and also decrypt with the other key if this
    /// hub has it.
    fn activate_data_key(&self, rotation: &Rotation) -> Result<(), KeyError> {
        let read_key = |id: &str| -> Result<DataKey, KeyError> {
            let damaged = || KeyError::Damaged { key: SharedKey::Secrets, id: id.to_owned() };
            read_data_key(&self.require_key(SharedKey::Secrets, id)?).ok_or_else(damaged)
        };
        let active_key = read_key(rotation.in_use())?;
        let other_id = if rotation.in_use() == rotation.next { &rotation.former } else { &rotation.next };
        if self.keys.data_key() != active_key {
            self.keys.data_dir.write_data_key(&active_key)?;
            self.keys.data_key.write().ignore_poison().clone_from(&active_key);
        }
        let other_key = read_key(other_id).ok();
        let vault = &self.keys.vault;
        vault.replace(&active_key, other_key.as_ref());
        // Record since which store revision the vault has had all of the fleet's keys. That requires both keys of the
        // rotation, so the revision is cleared while the other key is missing.
        let complete_since = vault.complete_since().unwrap_or_else(|| self.objects.store.revision());
        vault.set_complete_since(other_key.is_some().then_some(complete_since));
        Ok(())
    }

    /// Writes this hub's key report to the store, if the report has changed.
    async fn publish(&self, holdings: &BTreeMap<SharedKey, HubKeyState>) -> Result<(), KeyError> {
        let key = key_report_key(self.own);
        let value = serde_json::to_vec(holdings).map_err(KeyError::Json)?;
        let reported = self.objects.store.get(&key, Consistency::Stale).await?;
        if reported.is_none_or(|kv| kv.value != value) {
            self.objects.store.txn(Txn { ops: vec![Op::Put { key, value }], ..Txn::default() }).await?;
        }
        Ok(())
    }
}
