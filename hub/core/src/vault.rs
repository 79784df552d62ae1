//! ② Encrypts Secrets before they reach the store, so that no log, catalog or snapshot holds plaintext.
//!
//! A stored value is exactly `{"fluvial.io/encrypted":base64(nonce ‖ ciphertext),"key":ID}`. XChaCha20-Poly1305 binds
//! the value to its store key and the data key's id, so a moved or altered value fails to decrypt. Every hub has the
//! same data key in its data directory. During a rotation (`keys` in `hub/fleet`) both keys decrypt and the active key
//! encrypts. Legacy values without a key id are tried with every key.
//!
//! Deliberately absent: key storage and rotation.

use std::sync::{Arc, RwLock};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use chacha20poly1305::aead::{Aead, Payload};
use chacha20poly1305::{KeyInit, XChaCha20Poly1305, XNonce};
use fluvial_base::helpers::poison::IgnorePoison as _;
use fluvial_base::store::Revision;
use serde_json::{Value, json};
use thiserror::Error;
use zeroize::Zeroizing;

const FIELD: &str = "fluvial.io/encrypted";
const KEY_FIELD: &str = "key";
const NONCE_BYTES: usize = 24;
/// The BLAKE3 key derivation context for key ids.
const ID_CONTEXT: &str = "fluvial.io 2026-11-25 id of a data key";
/// The number of hex digits in a key id: enough to tell a handful of keys apart.
const ID_DIGITS: usize = 16;

/// Length of a data key in bytes.
pub const KEY_BYTES: usize = 32;

/// A data key.
pub type DataKey = Zeroizing<[u8; KEY_BYTES]>;

/// A data key's id, which reveals nothing about its 256 random bits.
pub fn key_id(key: &DataKey) -> String {
    let derived = blake3::Hash::from(blake3::derive_key(ID_CONTEXT, key.as_slice()));
    derived.to_hex()[..ID_DIGITS].to_owned()
}

/// Why a Secret cannot be encrypted or decrypted. Never includes its content.
#[derive(Debug, Error)]
pub enum VaultError {
    #[error("the secret stored at {key} is not in the expected form")]
    Malformed { key: String },
    #[error("the secret stored at {key} cannot be decrypted with this hub's data key")]
    WrongKey { key: String },
    #[error("the secret to be stored at {key} cannot be encrypted")]
    Encrypt { key: String },
}

struct KeyedCipher {
    id: String,
    cipher: XChaCha20Poly1305,
}

/// The associated data that the cipher authenticates with a value: its store key and, if present, the data key's id.
fn associated_data(key: &str, id: Option<&str>) -> Vec<u8> {
    id.map_or_else(|| key.to_owned(), |id| format!("{key}\0{id}")).into_bytes()
}

/// Formats a nonce and ciphertext, with the id of their data key if any, as the JSON text that is stored.
fn stored_form(sealed: &[u8], id: Option<&str>) -> String {
    let text = STANDARD.encode(sealed);
    match id {
        Some(id) => json!({ FIELD: text, KEY_FIELD: id }),
        None => json!({ FIELD: text }),
    }
    .to_string()
}

impl KeyedCipher {
    fn new(key: &DataKey) -> Self {
        Self { id: key_id(key), cipher: XChaCha20Poly1305::new(&(**key).into()) }
    }
}

/// Encrypts and decrypts Secrets.
pub struct Vault {
    /// The ciphers; the first one encrypts.
    ciphers: RwLock<Arc<Vec<KeyedCipher>>>,
    complete_since: RwLock<Option<Revision>>,
}

impl std::fmt::Debug for Vault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Vault(..)")
    }
}

impl Vault {
    pub fn new(key: &DataKey) -> Self {
        Self { ciphers: RwLock::new(Arc::new(vec![KeyedCipher::new(key)])), complete_since: RwLock::default() }
    }

    /// Replaces the keys: `sealing` encrypts and decrypts, `others` only decrypt.
    pub fn replace<'a>(&self, sealing: &'a DataKey, others: impl IntoIterator<Item = &'a DataKey>) {
        let ciphers = std::iter::once(sealing).chain(others).map(KeyedCipher::new).collect();
        *self.ciphers.write().ignore_poison() = Arc::new(ciphers);
    }

    /// The revision since which this vault has had all of the fleet's keys, or `None` if it may lack one now. If a
    /// value from that revision or a later one does not decrypt here, it does not decrypt on any hub.
    pub fn complete_since(&self) -> Option<Revision> {
        *self.complete_since.read().ignore_poison()
    }

    /// Sets [`Self::complete_since`].
    pub fn set_complete_since(&self, revision: Option<Revision>) {
        *self.complete_since.write().ignore_poison() = revision;
    }

    /// The ids of the vault's keys.
    pub fn key_ids(&self) -> Vec<String> {
        self.ciphers().iter().map(|keyed| keyed.id.clone()).collect()
    }

    fn ciphers(&self) -> Arc<Vec<KeyedCipher>> {
        self.ciphers.read().ignore_poison().clone()
    }

    /// Encrypts `plain` for storage at `key`.
    ///
    /// # Errors
    /// If the value is too large for the cipher.
    pub fn seal(&self, key: &str, plain: &[u8]) -> Result<Vec<u8>, VaultError> {
        let refused = || VaultError::Encrypt { key: key.to_owned() };
        let ciphers = self.ciphers();
        let KeyedCipher { id, cipher } = ciphers.first().ok_or_else(refused)?;
        let mut sealed = rand::random::<[u8; NONCE_BYTES]>().to_vec();
        let nonce = XNonce::try_from(sealed.as_slice()).map_err(|_| refused())?;
        let text = cipher
            .encrypt(&nonce, Payload { msg: plain, aad: &associated_data(key, Some(id)) })
            .map_err(|_| refused())?;
        sealed.extend_from_slice(&text);
        Ok(stored_form(&sealed, Some(id)).into_bytes())
    }

    /// Decrypts the value stored at `key`.
    ///
    /// # Errors
    /// If [`Vault::seal`] did not produce the value for this store key with one of the vault's data keys.
    pub fn open(&self, key: &str, stored: &[u8]) -> Result<Zeroizing<Vec<u8>>, VaultError> {
        let malformed = || VaultError::Malformed { key: key.to_owned() };
        let value: Value = serde_json::from_slice(stored).map_err(|_| malformed())?;
        let base64_text = value.get(FIELD).and_then(Value::as_str).ok_or_else(malformed)?;
        let data_key_id = value.get(KEY_FIELD).and_then(Value::as_str);
        let sealed = STANDARD.decode(base64_text).map_err(|_| malformed())?;
        // Accept only the exact encoding that `seal` produces.
        if stored_form(&sealed, data_key_id).as_bytes() != stored {
            return Err(malformed());
        }
        let aad = associated_data(key, data_key_id);
        let (nonce, ciphertext) = sealed.split_at_checked(NONCE_BYTES).ok_or_else(malformed)?;
        let nonce = XNonce::try_from(nonce).map_err(|_| malformed())?;
        let ciphers = self.ciphers();
        let candidates = ciphers.iter().filter(|keyed| data_key_id.is_none_or(|data_key_id| data_key_id == keyed.id));
        let plaintext = candidates.into_iter().find_map(|keyed| {
            keyed.cipher.decrypt(&nonce, Payload { msg: ciphertext, aad: &aad }).map(Zeroizing::new).ok()
        });
        plaintext.ok_or_else(|| VaultError::WrongKey { key: key.to_owned() })
    }

    /// Re-encrypts a value with the active key; `None` if it already uses that key.
    pub fn reseal(&self, key: &str, stored: &[u8]) -> Result<Option<Vec<u8>>, VaultError> {
        let id = serde_json::from_slice::<Value>(stored).ok();
        let id = id.as_ref().and_then(|value| value.get(KEY_FIELD)).and_then(Value::as_str);
        if id.is_some() && id == self.ciphers().first().map(|keyed| keyed.id.as_str()) {
            return Ok(None);
        }
        let plain = self.open(key, stored)?;
        self.seal(key, &plain).map(Some)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_decrypts_only_with_its_data_key_and_store_key() {
        let vault = Vault::new(&Zeroizing::new([7; KEY_BYTES]));
        let stored = vault.seal("/registry/core/secrets/default/a", b"hunter2").unwrap();
        assert!(!String::from_utf8_lossy(&stored).contains("hunter2"));
        assert_eq!(&**vault.open("/registry/core/secrets/default/a", &stored).unwrap(), b"hunter2");
        assert!(matches!(vault.open("/registry/core/secrets/default/b", &stored), Err(VaultError::WrongKey { .. })));
        let other = Vault::new(&Zeroizing::new([8; KEY_BYTES]));
        assert!(matches!(other.open("/registry/core/secrets/default/a", &stored), Err(VaultError::WrongKey { .. })));
        assert!(matches!(vault.open("/registry/core/secrets/default/a", b"{}"), Err(VaultError::Malformed { .. })));
    }

    #[test]
    fn during_rotation_both_keys_decrypt_and_the_new_one_encrypts() {
        let former = Zeroizing::new([7; KEY_BYTES]);
        let next = Zeroizing::new([8; KEY_BYTES]);
        let vault = Vault::new(&former);
        let key = "/registry/core/secrets/default/a";
        let before = vault.seal(key, b"hunter2").unwrap();
        // A legacy value without a key id.
        let nonce = [9; NONCE_BYTES];
        let payload = Payload { msg: b"hunter2", aad: key.as_bytes() };
        let text = KeyedCipher::new(&former).cipher.encrypt(&nonce.into(), payload).unwrap();
        let nameless = stored_form(&[&nonce[..], &text].concat(), None).into_bytes();
        vault.replace(&next, [&former]);
        for stored in [&before, &nameless] {
            assert_eq!(&**vault.open(key, stored).unwrap(), b"hunter2");
            let anew = vault.reseal(key, stored).unwrap().unwrap();
            assert_eq!(vault.reseal(key, &anew).unwrap(), None);
            assert_eq!(&**Vault::new(&next).open(key, &anew).unwrap(), b"hunter2");
        }
        vault.replace(&next, []);
        assert!(matches!(vault.open(key, &before), Err(VaultError::WrongKey { .. })));
    }

    #[test]
    fn non_canonical_value_is_rejected() {
        let vault = Vault::new(&Zeroizing::new([7; KEY_BYTES]));
        let key = "/registry/core/secrets/default/a";
        let stored = String::from_utf8(vault.seal(key, b"hunter2").unwrap()).unwrap();
        let mut nameless: Value = serde_json::from_str(&stored).unwrap();
        nameless.as_object_mut().unwrap().remove(KEY_FIELD);
        for altered in [
            nameless.to_string(),
            stored.replace("\"key\"", "\"kez\""),
            format!("{stored} "),
            stored.replace(':', ": "),
        ] {
            assert!(vault.open(key, altered.as_bytes()).is_err(), "{altered}");
        }
    }
}
