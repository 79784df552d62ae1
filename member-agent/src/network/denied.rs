//! The agent's certificate deny list, received from the hub and persisted in `denied.json`.
//!
//! Denials survive hub outages and restarts. Each has a cutoff time; certificates issued after it are accepted.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use fluvial_certs::files;
use fluvial_certs::revocation::DenyList;
use fluvial_checksums::json;
use fluvial_proto::v1;
use jiff::Timestamp;
use tokio::sync::watch;

/// The deny list, shared by the listener, the dialler and subscribers. Clones share state.
#[derive(Debug, Clone)]
pub struct Denials {
    file: Arc<PathBuf>,
    list: Arc<DenyList>,
    changed: watch::Sender<u64>,
}

/// Why the list cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("read denied identities")]
    File(#[source] files::Error),
    #[error("{file} is damaged ({problem}); delete it while a hub can be reached, which sends the list again")]
    Damaged { file: String, problem: json::Error },
}

impl Denials {
    /// Loads the persisted deny list.
    ///
    /// # Errors
    /// If the file exists but is unreadable: an agent that lost its deny list must not accept connections.
    pub fn open(data_dir: &Path) -> Result<Self, Error> {
        let file = data_dir.join("denied.json");
        let list = DenyList::default();
        if file.exists() {
            let text = files::read_public(&file).map_err(Error::File)?;
            let identities = json::decode(text.as_bytes())
                .map_err(|problem| Error::Damaged { file: file.display().to_string(), problem })?
                .value;
            list.replace(fluvial_certs::revocation::Denied {
                identities,
                ..fluvial_certs::revocation::Denied::default()
            });
        }
        // The counter starts at 1, because 0 means that the list has not been loaded yet.
        Ok(Self { file: Arc::new(file), list: Arc::new(list), changed: watch::Sender::new(1) })
    }

    /// The list in force.
    pub fn list(&self) -> Arc<DenyList> {
        self.list.clone()
    }

    /// Returns a watch on a counter that grows whenever the deny list changes.
    pub fn changed(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    /// Returns the full list in wire format.
    pub fn to_wire(&self) -> v1::Denied {
        let current = self.list.current();
        let identity = |(identity, before): (&String, &Timestamp)| v1::DeniedIdentity {
            identity: identity.clone(),
            before_ns: i64::try_from(before.as_nanosecond()).unwrap_or(i64::MAX),
        };
        v1::Denied { identities: current.identities.iter().map(identity).collect() }
    }

    /// Merges denied identities into the list; the later cutoff time of an identity wins. The change takes effect
    /// before it is saved. Blocks on a disk write if the list changed.
    pub fn add(&self, denied: &v1::Denied) {
        let mut updated_list = (*self.list.current()).clone();
        for v1::DeniedIdentity { identity, before_ns } in &denied.identities {
            let new_cutoff = Timestamp::from_nanosecond(i128::from(*before_ns)).unwrap_or(Timestamp::MAX);
            let cutoff = updated_list.identities.entry(identity.clone()).or_insert(new_cutoff);
            *cutoff = new_cutoff.max(*cutoff);
        }
        if updated_list == *self.list.current() {
            return;
        }
        let text = json::encode(&updated_list.identities).expect("strings and times serialize to JSON");
        self.list.replace(updated_list);
        self.changed.send_modify(|changes| *changes += 1);
        if let Err(error) = files::write_public(&self.file, &text) {
            // A failure is only logged: the denials apply until the agent exits, and the hub sends them again.
            tracing::error!(error = &error as &dyn std::error::Error, "failed to save denied identities");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn denied(identity: &str, before_ns: i64) -> v1::Denied {
        v1::Denied { identities: vec![v1::DeniedIdentity { identity: identity.to_owned(), before_ns }] }
    }

    #[test]
    fn denials_survive_restart() {
        let dir = tempfile::tempdir().unwrap();
        let denials = Denials::open(dir.path()).unwrap();
        let mut changed = denials.changed();
        denials.add(&denied("cluster/a", 5));
        assert!(changed.has_changed().unwrap());
        changed.mark_unchanged();
        denials.add(&denied("cluster/a", 3));
        assert!(!changed.has_changed().unwrap(), "an earlier time undoes nothing");
        let again = Denials::open(dir.path()).unwrap();
        assert_eq!(again.to_wire(), denied("cluster/a", 5));
        std::fs::write(dir.path().join("denied.json"), "{").unwrap();
        assert!(Denials::open(dir.path()).is_err());
    }
}
