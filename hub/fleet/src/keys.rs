//! ① This hub's copy of the keys shared by all hubs: the fleet's CA and the Secret encryption key.
//!
//! Both keys can be rotated online, as decided by [`fluvial_model::fleet::rotation`]. The rotation record is stored at
//! [`rotation_key`]. Private keys are never in the store: a hub fetches a missing key from another hub. Each hub
//! watches the records ([`follower`]), saves the keys in its data directory, and reports at [`key_report_key`] which
//! keys it holds and uses. The leader advances the rotation and re-encrypts Secrets ([`leader`]).
//!
//! Invariants: a key is on disk before it is used, and is deleted only after a linearizable read shows that no rotation
//! needs it. A hub serves no user before it has compared its Secret encryption key with the fleet's ([`check`]).
//!
//! Deliberately absent: the private keys of users and agents.

mod check;
pub mod follower;
pub mod leader;
pub mod own_certificate;

use std::sync::{Arc, RwLock};

use fluvial_base::helpers::poison::IgnorePoison as _;
use fluvial_base::store::{Revision, Txn, TxnOutcome};
use fluvial_certs::authority::Authority;
use fluvial_certs::identity::TrustDomain;
use fluvial_certs::pin::SpkiPin;
use fluvial_hub_core::audit::AuditAction;
use fluvial_hub_core::clock::SharedClock;
use fluvial_hub_core::objects::Objects;
use fluvial_hub_core::status::ApiError;
use fluvial_hub_core::vault::{DataKey, KEY_BYTES, Vault, key_id};
use fluvial_kinds::answers::keys::SharedKey;
use fluvial_model::fleet::rotation::Rotation;
use fluvial_raft::store::{Consistency, StoreError};
use secrecy::SecretString;
use thiserror::Error;
use tokio::sync::{Mutex, watch};
use zeroize::Zeroizing;

use crate::data_dir::{COPY_SHARED_FILE, DataDirError, DataDirectory, data_key_text, read_data_key};

/// Store prefix of all key rotation state.
pub const KEYS: &str = "/system/keys/";
/// Store prefix of the hubs' key reports.
pub const KEY_REPORTS: &str = "/system/keys/held/";
/// Store prefix of the id of the Secret encryption key.
pub const KEY_IDS: &str = "/system/keys/ids/";

/// Store key of the id of the Secret encryption key, for the fleet with this cluster id.
pub fn key_id_key(cluster: &str) -> String {
    format!("{KEY_IDS}{cluster}")
}

/// Store key of a rotation, as JSON of [`Rotation`].
pub fn rotation_key(key: SharedKey) -> String {
    format!("{KEYS}{key}")
}

/// Store key of a hub's key report, as a JSON map from [`SharedKey`] to a `HubKeyState`.
pub fn key_report_key(hub: u64) -> String {
    format!("{KEY_REPORTS}{hub}")
}

/// Why a key could not be activated or rotated.
#[derive(Debug, Error)]
pub enum KeyError {
    #[error("cannot use the hub's data directory")]
    DataDirectory(#[from] DataDirError),
    #[error("reading or writing the store")]
    Store(#[from] StoreError),
    #[error("the authority cannot be used")]
    Authority(#[source] fluvial_certs::authority::Error),
    #[error("no hub provided the {key} key {id}")]
    KeyUnavailable { key: SharedKey, id: String },
    #[error("the stored {key} key {id} is invalid")]
    Damaged { key: SharedKey, id: String },
    #[error("this hub's data.key is not known to be the fleet's key")]
    Unchecked,
    #[error("too few hubs have confirmed this hub's data.key: start the other hubs, or compare their files")]
    Disputed,
    #[error("the hub's certificate")]
    Certificate(#[source] Box<crate::error::RunError>),
    #[error("writing JSON")]
    Json(#[source] serde_json::Error),
}

/// The active CA and trust bundle.
#[derive(Debug, Clone)]
pub struct Trust {
    /// The issuing CA.
    pub issuing: Arc<Authority>,
    /// All trusted CA certificates, in PEM.
    pub certificates: Arc<str>,
}

/// Whether a hub's Secret encryption key is the fleet's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyStatus {
    Unchecked,
    /// The key is probably the fleet's, but the store has not confirmed that yet.
    Plausible,
    /// The store records this key as the fleet's.
    Confirmed,
    /// The hub must stop, with this message.
    Refused(String),
}

impl KeyStatus {
    /// Whether the hub may encrypt with the key, and pass it on.
    pub fn is_usable(&self) -> bool {
        matches!(self, Self::Plausible | Self::Confirmed)
    }
}

/// The active shared keys.
pub struct Keys {
    data_dir: DataDirectory,
    trust: watch::Sender<Trust>,
    vault: Arc<Vault>,
    data_key: RwLock<DataKey>,
    status: watch::Sender<KeyStatus>,
    trust_domain: TrustDomain,
    /// Held while the key files on disk are changed.
    disk_lock: Mutex<()>,
}

impl std::fmt::Debug for Keys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Keys").field("data_dir", &self.data_dir).finish_non_exhaustive()
    }
}

impl Keys {
    /// Loads the CA and the Secret encryption keys from the data directory. A damaged spare key of a rotation is only
    /// logged.
    pub fn open(data_dir: DataDirectory) -> Result<Self, DataDirError> {
        let issuing = Arc::new(data_dir.authority()?);
        let trust_domain = issuing.trust_domain().clone();
        let trust = Trust { issuing, certificates: data_dir.certificates()?.into() };
        for key in SharedKey::ALL {
            for id in data_dir.stored_key_ids(key)? {
                if !data_dir.stored_key(key, &id)?.is_some_and(|secret| is_of(key, &id, &secret)) {
                    tracing::warn!("keys/{key}-{id} is damaged; if no other hub has it, copy it from a backup");
                }
            }
        }
        // During a rotation, Secrets can be encrypted with either key.
        let active_key = data_dir.data_key()?;
        let mut spare_keys = Vec::new();
        for id in data_dir.stored_key_ids(SharedKey::Secrets)? {
            spare_keys.extend(data_dir.stored_key(SharedKey::Secrets, &id)?.as_ref().and_then(read_data_key));
        }
        let vault = Arc::new(Vault::new(&active_key));
        vault.replace(&active_key, &spare_keys);
        Ok(Self {
            trust: watch::channel(trust).0,
            vault,
            data_key: RwLock::new(active_key),
            status: watch::Sender::new(KeyStatus::Unchecked),
            trust_domain,
            disk_lock: Mutex::default(),
            data_dir,
        })
    }

    /// The fleet's domain, which no rotation changes.
    pub fn trust_domain(&self) -> &TrustDomain {
        &self.trust_domain
    }

    /// The active CA and trust bundle.
    pub fn trust(&self) -> Trust {
        self.trust.borrow().clone()
    }

    /// Subscribes to changes of the issuing CA or trust bundle.
    pub fn changed(&self) -> watch::Receiver<Trust> {
        self.trust.subscribe()
    }

    /// The vault that encrypts and decrypts Secrets.
    pub fn vault(&self) -> Arc<Vault> {
        self.vault.clone()
    }

    /// The active Secret encryption key.
    pub fn data_key(&self) -> DataKey {
        self.data_key.read().ignore_poison().clone()
    }

    /// Returns the id of the active key of this kind: the CA's public key hash in hex, or the Secret encryption key's
    /// id.
    pub fn in_use(&self, key: SharedKey) -> String {
        match key {
            SharedKey::Authority => self.trust.borrow().issuing.spki_pin().to_hex(),
            SharedKey::Secrets => key_id(&self.data_key()),
        }
    }

    /// Whether the Secret encryption key is the fleet's.
    pub fn status(&self) -> KeyStatus {
        self.status.borrow().clone()
    }

    /// Waits until the hub may use its Secret encryption key.
    pub async fn accepted(&self) {
        // This cannot fail, because `self` holds the sender.
        let _ = self.status.subscribe().wait_for(KeyStatus::is_usable).await;
    }

    /// Waits until the Secret encryption key turns out not to be the fleet's, and returns the message for the operator.
    pub async fn refused(&self) -> String {
        let mut changes = self.status.subscribe();
        loop {
            if let KeyStatus::Refused(message) = self.status() {
                return message;
            }
            let _ = changes.changed().await;
        }
    }

    /// Marks the Secret encryption key in memory as confirmed to be the fleet's. Rewrites the key's file if it no
    /// longer holds that key.
    fn confirm(&self) -> Result<(), KeyError> {
        self.status.send_replace(KeyStatus::Confirmed);
        let key = self.data_key();
        if !self.data_dir.data_key().is_ok_and(|on_disk| on_disk == key) {
            self.data_dir.write_data_key(&key)?;
            tracing::warn!("{} was damaged, and has been written again", self.data_dir.data_key_file().display());
        }
        Ok(())
    }

    /// Marks this hub's Secret encryption key as not the fleet's, which stops the hub, and returns the error for the
    /// caller to propagate. `evidence` completes the message for the operator.
    fn refuse(&self, evidence: &str) -> KeyError {
        let file = self.data_dir.data_key_file();
        let own = self.in_use(SharedKey::Secrets);
        let message = format!("{} holds the key {own}, but {evidence}; {COPY_SHARED_FILE}", file.display());
        self.status.send_replace(KeyStatus::Refused(message));
        KeyError::Unchecked
    }

    /// Reads a key from `keys/`. A damaged key counts as missing, so that it is fetched again.
    fn stored_key(&self, key: SharedKey, id: &str) -> Result<Option<SecretString>, DataDirError> {
        Ok(self.data_dir.stored_key(key, id)?.filter(|secret| is_of(key, id, secret)))
    }

    /// Returns the private key with this id, encoded for transfer between hubs: the active key from memory, or any
    /// other from `keys/`. `None` if this hub does not have it.
    pub fn secret(&self, key: SharedKey, id: &str) -> Result<Option<SecretString>, DataDirError> {
        if self.in_use(key) != id {
            return self.stored_key(key, id);
        }
        Ok(Some(match key {
            SharedKey::Authority => self.trust.borrow().issuing.key_pem(),
            SharedKey::Secrets => data_key_text(&self.data_key()),
        }))
    }

    /// Starts a rotation: generates the next key, saves it locally, and writes the record that makes other hubs fetch
    /// it.
    ///
    /// # Errors
    /// 409 if a rotation is in progress, or a store or disk error.
    pub async fn rotate(&self, key: SharedKey, objects: &Objects, clock: &SharedClock) -> Result<(), ApiError> {
        let _guard = self.disk_lock.lock().await;
        if stored(objects, key).await?.is_some() {
            return Err(ApiError::NotNow { message: format!("the {key} key is already being rotated") });
        }
        let now = clock.now();
        let former_id = self.in_use(key);
        // Generate the next key. A new CA also needs a trust bundle for the transition: its own certificate, a copy
        // cross-signed by the current CA, and the current CA's certificate.
        let (next_id, secret, certificates) = match key {
            SharedKey::Authority => {
                let issuing = self.trust().issuing;
                let next_key = Authority::generate(self.trust_domain.clone(), now).map_err(internal)?;
                let cross_signed = issuing.cross_sign(&next_key, now).map_err(internal)?;
                let certificates = format!("{}{cross_signed}{}", next_key.cert_pem(), issuing.cert_pem());
                (next_key.spki_pin().to_hex(), next_key.key_pem(), certificates)
            }
            SharedKey::Secrets => {
                let next_key = Zeroizing::new(rand::random::<[u8; KEY_BYTES]>());
                (key_id(&next_key), data_key_text(&next_key), String::new())
            }
        };

        // Save the key before the record announces it, so that other hubs can fetch it.
        self.data_dir.store_key(key, &next_id, &secret).map_err(internal)?;
        let rotation = Rotation::begin(former_id, next_id, certificates, now);
        let value = serde_json::to_vec(&rotation).map_err(internal)?;
        match objects.store.txn(Txn::create(rotation_key(key), value)).await? {
            TxnOutcome::Committed { .. } => Ok(()),
            TxnOutcome::Conflict { .. } => {
                Err(ApiError::NotNow { message: format!("the {key} key is already being rotated") })
            }
        }
    }
}

/// The audit action for a key operation.
pub fn audit_action(verb: &str, key: SharedKey) -> AuditAction {
    AuditAction::of_fleet(verb, "keys", key.as_str())
}

fn internal(error: impl std::error::Error + 'static) -> ApiError {
    ApiError::Internal { message: fluvial_base::reporting::causes::chain(&error) }
}

/// Reads the record of the key's rotation and its store revision. `None` if no rotation is in progress.
///
/// # Errors
/// If the store is unavailable or the record is corrupt.
pub async fn stored(objects: &Objects, key: SharedKey) -> Result<Option<(Rotation, Revision)>, StoreError> {
    let store_key = rotation_key(key);
    let Some(kv) = objects.store.get(&store_key, Consistency::Linearizable).await? else { return Ok(None) };
    let rotation = serde_json::from_slice(&kv.value);
    let rotation =
        rotation.map_err(|_| StoreError::Corrupt { what: format!("{store_key} holds an invalid rotation record") })?;
    Ok(Some((rotation, kv.mod_revision)))
}

/// Whether `secret`, encoded for transfer between hubs, is the key with this id.
fn is_of(key: SharedKey, id: &str, secret: &SecretString) -> bool {
    match key {
        SharedKey::Authority => {
            fluvial_certs::keys::KeyPair::from_pem(secret).is_ok_and(|pair| SpkiPin::to_hex(pair.pin()) == id)
        }
        SharedKey::Secrets => read_data_key(secret).is_some_and(|data_key| key_id(&data_key) == id),
    }
}
