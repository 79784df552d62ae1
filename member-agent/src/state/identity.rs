//! The agent's identity on disk: `key.pem` (0600), `cert.pem`, `ca.pem` and `agent.json` in the data directory.
//!
//! `agent.json` is written last, so its presence implies the other three. Each file is replaced atomically.

use std::io;
use std::path::{Path, PathBuf};

use fluvial_base::cache::DatasetKey;
use fluvial_certs::bundle::{self, Bundle};
use fluvial_certs::files;
use fluvial_certs::identity::{Identity, TrustDomain, Verified};
use fluvial_certs::keys::KeyPair;
use fluvial_checksums::json;
use serde::{Deserialize, Serialize};

/// A marker file. A repeated join creates it, and the agent's next start removes it.
const JOINED: &str = "joined";

/// Why an identity cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("create data directory {dir}")]
    Directory {
        dir: String,
        #[source]
        source: io::Error,
    },
    #[error("use identity file")]
    File(#[source] files::Error),
    #[error(
        "{file} is damaged ({problem}); delete agent.json and key.pem, and join again in the same directory with a \
         token from `fluvial token create --cluster NAME` (`fluvial up` and pods join by themselves)"
    )]
    Damaged { file: String, problem: String },
    #[error("write {file}")]
    Json {
        file: String,
        #[source]
        source: serde_json::Error,
    },
    #[error("use agent key")]
    Key(#[source] fluvial_certs::keys::Error),
    #[error("use agent certificate")]
    Bundle(#[source] bundle::Error),
    #[error("use agent certificate")]
    Leaf(#[source] fluvial_certs::identity::Error),
    #[error("use agent certificate: it is for {found}, expected {expected}")]
    OtherIdentity { found: String, expected: String },
}

/// Contents of `agent.json`: the agent's identity and upstream addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentFile {
    /// The cluster.
    pub cluster: String,
    /// The trust domain.
    pub trust_domain: String,
    /// Addresses (host:port) of the hubs.
    pub hubs: Vec<String>,
    /// Distinguishes this data directory from others of the same cluster.
    pub instance: String,
    /// The node name, or `None` for the cluster agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// For a node: the last known address of the cluster agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    /// For a reader pod, which acts as a node with a single dataset: that dataset.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reads: Option<DatasetKey>,
    /// For a PVC exporter pod: the namespace of the PVCs it serves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claims_of: Option<String>,
}

impl AgentFile {
    /// The identity that the agent's certificate is issued to.
    pub fn identity(&self) -> Identity {
        let cluster = self.cluster.clone();
        match self {
            Self { reads: Some(dataset), .. } => Identity::Reader { cluster, dataset: dataset.uid.clone() },
            Self { claims_of: Some(namespace), .. } => Identity::Claims { cluster, namespace: namespace.clone() },
            Self { node: Some(name), .. } => Identity::Node { cluster, name: name.clone() },
            _ => Identity::Cluster { name: cluster },
        }
    }
}

/// The data directory of one agent.
#[derive(Debug, Clone)]
pub struct DataDir(PathBuf);

impl DataDir {
    /// Opens the directory, creating it if needed.
    pub fn open(dir: impl Into<PathBuf>) -> Result<Self, Error> {
        let dir = dir.into();
        files::create_private_dir(&dir)
            .map_err(|source| Error::Directory { dir: dir.display().to_string(), source })?;
        Ok(Self(dir))
    }

    /// The directory.
    pub fn path(&self) -> &Path {
        &self.0
    }

    fn file(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    fn damaged(&self, name: &str, problem: impl std::fmt::Display) -> Error {
        Error::Damaged { file: self.file(name).display().to_string(), problem: problem.to_string() }
    }

    /// Reads `agent.json`, or returns `None` if the agent has not joined.
    pub fn agent(&self) -> Result<Option<AgentFile>, Error> {
        let file = self.file("agent.json");
        if !file.exists() {
            return Ok(None);
        }
        let text = files::read_public(&file).map_err(Error::File)?;
        let decoded = json::decode(text.as_bytes()).map_err(|problem| self.damaged("agent.json", problem))?;
        Ok(Some(decoded.value))
    }

    /// Adds a checksum to an `agent.json` that an earlier release or a person has written. A failure is only logged.
    pub fn add_checksum(&self) {
        let text = std::fs::read(self.file("agent.json")).unwrap_or_default();
        if let Ok(json::Decoded { value, has_checksum: false }) = json::decode::<AgentFile>(&text)
            && let Err(error) = self.set_agent(&value)
        {
            tracing::warn!(error = &error as &dyn std::error::Error, "cannot add a checksum to agent.json");
        }
    }

    /// Writes `agent.json`.
    pub fn set_agent(&self, agent: &AgentFile) -> Result<(), Error> {
        let file = self.file("agent.json");
        let text = json::encode(agent).map_err(|source| Error::Json { file: file.display().to_string(), source })?;
        files::write_public(&file, &text).map_err(Error::File)
    }

    /// Leaves a marker that tells the agent's next start about a join. The join cannot update the ledger itself,
    /// because a running agent may have locked it.
    pub fn note_join(&self) -> Result<(), Error> {
        files::write_public(&self.file(JOINED), "").map_err(Error::File)
    }

    /// Calls `handle` if a join has left its marker, and then removes the marker.
    ///
    /// # Errors
    /// Those of `handle`.
    pub fn take_join<E>(&self, handle: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        if self.file(JOINED).exists() {
            handle()?;
            if let Err(error) = std::fs::remove_file(self.file(JOINED)) {
                tracing::warn!(%error, "cannot remove the file \"{JOINED}\" from the data directory");
            }
        }
        Ok(())
    }

    /// The agent's key; generated and saved if there is none.
    pub fn key(&self) -> Result<KeyPair, Error> {
        let file = self.file("key.pem");
        if file.exists() {
            let pem = files::read_secret(&file).map_err(Error::File)?;
            return KeyPair::from_pem(&pem).map_err(|problem| self.damaged("key.pem", problem));
        }
        let key = KeyPair::generate().map_err(Error::Key)?;
        files::write_secret(&file, &key.to_pem()).map_err(Error::File)?;
        Ok(key)
    }

    /// Checks that a certificate matches the key and the roots in `ca`, and is issued to `agent`. Then writes the
    /// certificate and the roots.
    ///
    /// # Errors
    /// If a check fails, in which case no file is replaced, or if a file cannot be written.
    pub fn set_certificate(&self, agent: &AgentFile, certificate: &str, ca: &str) -> Result<Bundle, Error> {
        let bundle = Bundle::new(certificate, &self.key()?, ca).map_err(Error::Bundle)?;
        let found = verified(&bundle, &agent.trust_domain)?.identity;
        let expected = agent.identity();
        if found != expected {
            return Err(Error::OtherIdentity { found: found.path(), expected: expected.path() });
        }
        // Write the CA certificates first. During a rotation the new ones include the old CA, so they verify both the
        // old and the new certificate.
        files::write_public(&self.file("ca.pem"), ca).map_err(Error::File)?;
        files::write_public(&self.file("cert.pem"), certificate).map_err(Error::File)?;
        Ok(bundle)
    }

    /// Certificate, key and roots, for connections.
    ///
    /// # Errors
    /// When a file cannot be read or they do not belong together.
    pub fn bundle(&self) -> Result<Bundle, Error> {
        let certificate = files::read_public(&self.file("cert.pem")).map_err(Error::File)?;
        let ca = files::read_public(&self.file("ca.pem")).map_err(Error::File)?;
        bundle::verify_roots(&ca).map_err(|problem| self.damaged("ca.pem", problem))?;
        Bundle::new(&certificate, &self.key()?, &ca).map_err(|problem| self.damaged("cert.pem", problem))
    }
}

/// Verifies and parses the bundle's certificate.
///
/// # Errors
/// If it does not belong to this trust domain.
pub fn verified(bundle: &Bundle, trust_domain: &str) -> Result<Verified, Error> {
    let trust_domain = TrustDomain::new(trust_domain).map_err(Error::Leaf)?;
    bundle.verified(&trust_domain).map_err(Error::Leaf)
}

#[cfg(test)]
mod tests {
    use fluvial_certs::authority::{Authority, LEAF_LIFETIME};
    use jiff::Timestamp;

    use super::*;

    #[test]
    fn a_certificate_for_another_identity_replaces_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let dir = DataDir::open(folder.path()).unwrap();
        let agent = r#"{"cluster": "a", "trust_domain": "one.test", "hubs": [], "instance": "i"}"#;
        let agent: AgentFile = serde_json::from_str(agent).unwrap();
        let offer = |domain: &str, cluster: &str| {
            let now = Timestamp::now();
            let identity = Identity::Cluster { name: cluster.into() };
            let authority = Authority::generate(TrustDomain::new(domain).unwrap(), now).unwrap();
            let leaf = authority.issue_for_key(&dir.key().unwrap(), &identity, &[], now, LEAF_LIFETIME).unwrap();
            dir.set_certificate(&agent, &leaf.cert_pem, &authority.cert_pem())
        };
        let good = offer("one.test", "a").unwrap();
        assert!(matches!(offer("one.test", "b"), Err(Error::OtherIdentity { .. })));
        assert!(matches!(offer("other.test", "a"), Err(Error::Leaf(_))));
        let stored = dir.bundle().unwrap();
        assert_eq!((stored.chain(), stored.roots()), (good.chain(), good.roots()));
    }
}
