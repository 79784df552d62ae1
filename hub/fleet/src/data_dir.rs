//! A hub's data directory.
//!
//! | file | content |
//! |---|---|
//! | `hub.json` | the hub's identity ([`HubRecord`]); written last, so it marks a complete directory |
//! | `ca.pem` | the fleet's CA; during a rotation, both CAs and the cross-signed certificate |
//! | `ca-key.pem` | the active CA's key, which also identifies the active CA |
//! | `data.key` | the active Secret encryption key, base64 |
//! | `keys/` | the former and next keys during a rotation ([`crate::keys`]) |
//! | `cert.pem`, `key.pem` | the hub's own certificate |
//! | `store/` | its replica of the store |
//! | `store.made` | marks that `store/` existed, so that it is never recreated |
//! | `replica/` | with etcd, replaces `store/`: the catalog replicated from etcd |
//! | `kubeconfigs` | the paths of the administrator's kubeconfigs that `fluvial hub run` renews |
//! | `blocks/` | manifest blocks |
//! | `files.db`, `files.seal` | the index of the files in the manifests, and its shutdown checksum |
//!
//! Invariant: secret files are readable only by their owner.

mod migrations;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::{fs, io};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use fluvial_certs::authority::{self, Authority};
use fluvial_certs::files;
use fluvial_certs::keys::{self, KeyPair};
use fluvial_checksums::json;
use fluvial_hub_core::vault::{DataKey, KEY_BYTES};
use fluvial_kinds::answers::keys::SharedKey;
use secrecy::{ExposeSecret as _, SecretString};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use zeroize::Zeroizing;

/// The format that this program writes, stored in `hub.json`. Raise it, and add a step to the migrations, with every
/// change that an earlier program would misread.
pub const FORMAT: u32 = 2;

/// The remedy for a damaged file that is the same on all hubs.
pub(crate) const COPY_SHARED_FILE: &str =
    "copy this file from another hub or a backup, or restore a snapshot (`fluvial hub snapshot restore`)";

/// Why a data directory cannot be used.
#[derive(Debug, Error)]
pub enum DataDirError {
    #[error("{path} contains no hub: run `fluvial hub init` or `fluvial hub join` first")]
    NoHub { path: PathBuf },
    #[error("{path} already contains a hub")]
    Taken { path: PathBuf },
    #[error("creating the directory {path}")]
    Create { path: PathBuf, source: io::Error },
    #[error("listing the keys in {path}")]
    List { path: PathBuf, source: io::Error },
    #[error("removing the key {path}")]
    Forget { path: PathBuf, source: io::Error },
    #[error("reading or writing the hub's files")]
    File(#[from] files::Error),
    #[error("{path} is not a valid hub identity record")]
    Record { path: PathBuf, source: serde_json::Error },
    #[error(
        "the data directory {path} has format {found}, and this version of Fluvial reads formats up to {FORMAT}: use the version that wrote it, or a newer one"
    )]
    Newer { path: PathBuf, found: u32 },
    #[error(
        "cannot migrate the data directory {path} from format {found} to {FORMAT}; the next start continues from here"
    )]
    Migrate { path: PathBuf, found: u32, source: io::Error },
    #[error("{path} is damaged: it must hold {KEY_BYTES} bytes in base64; {COPY_SHARED_FILE}")]
    DataKey { path: PathBuf },
    #[error(
        "{path} has lost its replica of the store: it must not rejoin under its old id without the record of what \
         it voted for; remove this hub from the federation (`fluvial hub remove`) and let a new one join with an \
         empty directory"
    )]
    StoreLost { path: PathBuf },
    #[error("{path} is damaged ({problem}); {COPY_SHARED_FILE}")]
    Authority { path: PathBuf, problem: authority::Error },
    #[error(
        "{path} is damaged ({problem}); copy this file from a backup, or remove this hub (`fluvial hub remove`) and \
         let a new one join, or restore a snapshot (`fluvial hub snapshot restore`)"
    )]
    DamagedRecord { path: PathBuf, problem: json::Error },
    #[error("reading the hub's key")]
    Key(#[source] keys::Error),
}

/// Encodes a Secret encryption key for its file.
pub fn data_key_text(key: &DataKey) -> SecretString {
    STANDARD.encode(key.as_slice()).into()
}

/// Decodes a Secret encryption key from its file.
pub(crate) fn read_data_key(text: &SecretString) -> Option<DataKey> {
    let bytes = STANDARD.decode(text.expose_secret().trim()).map(Zeroizing::new).ok()?;
    <[u8; KEY_BYTES]>::try_from(bytes.as_slice()).ok().map(Zeroizing::new)
}

/// etcd connection settings. Never contains the password.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EtcdOptions {
    /// `https://HOST:PORT` of some or all members.
    pub endpoints: Vec<String>,
    /// The CA of the etcd members, in PEM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<PathBuf>,
    /// This hub's client certificate and key for etcd, in PEM. Both or neither must be set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<PathBuf>,
    /// The user name, if etcd requires authentication.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The password file, used if no password is given at startup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password_file: Option<PathBuf>,
    /// The prefix of all the fleet's keys.
    pub prefix: String,
}

/// A hub's persistent identity and addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HubRecord {
    /// The hub id, never reused.
    pub node_id: u64,
    /// The fleet's id.
    pub cluster_id: String,
    /// The listen address.
    pub listen: SocketAddr,
    /// The `host:port` at which others reach the hub.
    pub advertise: String,
    /// Whether this hub bootstrapped the fleet.
    pub first: bool,
    /// Whether this hub bootstrapped the fleet without the AccessGrant `open`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub separate_teams: bool,
    /// The etcd cluster that stores the fleet's state, or `None` if the built-in Raft store does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etcd: Option<EtcdOptions>,
}

/// The contents of `hub.json`: a record with the version of its format. The version is checked before the record is
/// decoded.
#[derive(Serialize, Deserialize)]
struct Formatted<T> {
    #[serde(default = "first_format")]
    format: u32,
    #[serde(flatten)]
    record: T,
}

fn first_format() -> u32 {
    1
}

/// A hub's data directory.
#[derive(Debug, Clone)]
pub struct DataDirectory {
    directory: PathBuf,
}

impl DataDirectory {
    pub fn new(directory: &Path) -> Self {
        Self { directory: directory.to_owned() }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Where the store is kept.
    pub fn store(&self) -> PathBuf {
        self.file("store")
    }

    /// The directory of the catalog replicated from etcd.
    pub fn replica(&self) -> PathBuf {
        self.file("replica")
    }

    /// Where the file index is kept.
    pub fn file_index(&self) -> PathBuf {
        self.file("files.db")
    }

    /// Where the Secret encryption key is kept.
    pub fn data_key_file(&self) -> PathBuf {
        self.file("data.key")
    }

    /// Where blocks are kept.
    pub fn blocks(&self) -> PathBuf {
        self.file("blocks")
    }

    /// Checks that the store's directory has not been lost, so that the hub never starts with an empty store under its
    /// old id.
    ///
    /// # Errors
    /// If a store existed and is missing.
    pub fn check_store(&self) -> Result<(), DataDirError> {
        let path = self.store();
        if self.file("store.made").exists() && !path.join("node.json").exists() {
            return Err(DataDirError::StoreLost { path });
        }
        Ok(())
    }

    /// Writes the marker file `store.made`, by which `check_store` later notices a lost store.
    pub fn record_store(&self) -> Result<(), DataDirError> {
        let path = self.file("store.made");
        if path.exists() {
            return Ok(());
        }
        Ok(files::write_public(&path, "")?)
    }

    /// Whether the directory holds a hub.
    pub fn exists(&self) -> bool {
        self.file("hub.json").exists()
    }

    /// Creates the directory for a new hub.
    pub fn prepare(&self) -> Result<(), DataDirError> {
        if self.exists() {
            return Err(DataDirError::Taken { path: self.directory.clone() });
        }
        let failed = |source| DataDirError::Create { path: self.directory.clone(), source };
        files::create_private_dir(&self.directory).map_err(failed)
    }

    /// Reads the hub's identity and addresses from `hub.json`. Fails if the file is missing, damaged or in a newer
    /// format.
    pub fn record(&self) -> Result<HubRecord, DataDirError> {
        Ok(self.read_record()?.value.record)
    }

    fn read_record(&self) -> Result<json::Decoded<Formatted<HubRecord>>, DataDirError> {
        let path = self.file("hub.json");
        if !self.exists() {
            return Err(DataDirError::NoHub { path: self.directory.clone() });
        }
        let text = files::read_public(&path)?;
        let failed = |problem| DataDirError::DamagedRecord { path: path.clone(), problem };
        // Check the format first, because a newer record may have other fields.
        let format = json::decode::<Formatted<serde_json::Value>>(text.as_bytes()).map_err(failed)?.value.format;
        if format > FORMAT {
            return Err(DataDirError::Newer { path: self.directory.clone(), found: format });
        }
        json::decode(text.as_bytes()).map_err(failed)
    }

    /// Writes the hub's record. Call it after writing all other files.
    pub fn write_record(&self, record: &HubRecord) -> Result<(), DataDirError> {
        let path = self.file("hub.json");
        let text = json::encode(&Formatted { format: FORMAT, record })
            .map_err(|source| DataDirError::Record { path: path.clone(), source })?;
        Ok(files::write_public(&path, &text)?)
    }

    /// Reads the fleet's CA.
    pub fn authority(&self) -> Result<Authority, DataDirError> {
        let certificate = files::read_public(&self.file("ca.pem"))?;
        let key = files::read_secret(&self.file("ca-key.pem"))?;
        Authority::from_pem(&certificate, &key).map_err(|problem| {
            let name = if matches!(problem, authority::Error::Key(_)) { "ca-key.pem" } else { "ca.pem" };
            DataDirError::Authority { path: self.file(name), problem }
        })
    }

    /// Reads all trusted CA certificates, in PEM.
    pub fn certificates(&self) -> Result<String, DataDirError> {
        Ok(files::read_public(&self.file("ca.pem"))?)
    }

    /// Writes the active CA's key and the trust bundle, which must include that CA.
    pub fn write_authority(&self, authority: &Authority, certificates: &str) -> Result<(), DataDirError> {
        // Write the bundle first, so that during a rotation it contains the certificate for either key.
        if self.certificates().ok().as_deref() != Some(certificates) {
            files::write_public(&self.file("ca.pem"), certificates)?;
        }
        Ok(files::write_secret(&self.file("ca-key.pem"), &authority.key_pem())?)
    }

    fn key_path(&self, key: SharedKey, id: &str) -> PathBuf {
        self.file("keys").join(format!("{key}-{id}"))
    }

    /// Reads a key from `keys/`, if present: PEM for a CA, base64 for a Secret encryption key.
    pub fn stored_key(&self, key: SharedKey, id: &str) -> Result<Option<SecretString>, DataDirError> {
        let path = self.key_path(key, id);
        if path.exists() { Ok(Some(files::read_secret(&path)?)) } else { Ok(None) }
    }

    /// Writes a key to `keys/`.
    pub fn store_key(&self, key: SharedKey, id: &str, secret: &SecretString) -> Result<(), DataDirError> {
        let path = self.file("keys");
        fs::create_dir_all(&path).map_err(|source| DataDirError::Create { path, source })?;
        Ok(files::write_secret(&self.key_path(key, id), secret)?)
    }

    /// The ids of the keys of this type in `keys/`.
    pub fn stored_key_ids(&self, key: SharedKey) -> Result<Vec<String>, DataDirError> {
        let path = self.file("keys");
        let failed = |source| DataDirError::List { path: path.clone(), source };
        let entries = match fs::read_dir(&path) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(failed(error)),
        };
        let mut ids = Vec::new();
        for entry in entries {
            let name = entry.map_err(failed)?.file_name();
            let id = name.to_str().and_then(|name| name.strip_prefix(key.as_str())?.strip_prefix('-'));
            ids.extend(id.map(str::to_owned));
        }
        Ok(ids)
    }

    /// Deletes the keys of this type from `keys/`, except `ids`.
    pub fn forget_keys(&self, key: SharedKey, ids: &[&str]) -> Result<(), DataDirError> {
        for id in self.stored_key_ids(key)?.iter().filter(|id| !ids.contains(&id.as_str())) {
            let path = self.key_path(key, id);
            fs::remove_file(&path).map_err(|source| DataDirError::Forget { path, source })?;
        }
        Ok(())
    }

    /// Reads the Secret encryption key.
    pub fn data_key(&self) -> Result<DataKey, DataDirError> {
        let path = self.data_key_file();
        let text = files::read_secret(&path)?;
        read_data_key(&text).ok_or(DataDirError::DataKey { path })
    }

    /// Writes the Secret encryption key.
    pub fn write_data_key(&self, key: &DataKey) -> Result<(), DataDirError> {
        Ok(files::write_secret(&self.data_key_file(), &data_key_text(key))?)
    }

    /// Reads the hub's certificate and key.
    pub fn leaf(&self) -> Result<(String, KeyPair), DataDirError> {
        Ok((files::read_public(&self.file("cert.pem"))?, self.key()?))
    }

    /// Reads the hub's private key.
    pub fn key(&self) -> Result<KeyPair, DataDirError> {
        KeyPair::from_pem(&files::read_secret(&self.file("key.pem"))?).map_err(DataDirError::Key)
    }

    /// Writes the hub's private key.
    pub fn write_key(&self, key: &KeyPair) -> Result<(), DataDirError> {
        Ok(files::write_secret(&self.file("key.pem"), &key.to_pem())?)
    }

    /// Writes the hub's certificate.
    pub fn write_certificate(&self, pem: &str) -> Result<(), DataDirError> {
        Ok(files::write_public(&self.file("cert.pem"), pem)?)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::DataDirectory;

    // Caches, new data directories and the directory that holds the mounts of jobs have mode 700.
    #[test]
    fn the_directory_of_a_new_hub_is_private() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("hub");
        DataDirectory::new(&path).prepare().unwrap();
        assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o700);
    }
}
