//! ④ Decides which secret values stay off the disk.
//!
//! No agent writes the Secrets of a Kubernetes cluster to its disk, and an agent in a pod writes no secrets at all. The
//! ledger's file has the marker [`Secrets::lost`](super::types::Secrets::lost) instead. If the values are gone after a
//! restart, the work waits until the next session has sent them again.

use std::path::{Path, PathBuf};

use fluvial_model::protocol::desired::Endpoint;
use nix::sys::statfs::{TMPFS_MAGIC, statfs};

use super::types::Assignment;

/// Where the chart mounts a memory file system that survives restarts of the agent's container.
const POD_MEMORY: &str = "/run/fluvial";

/// Where the values of assignments' secrets are kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SecretStorage {
    /// In the ledger's file. The Secrets of a Kubernetes cluster are still kept in memory.
    Disk,
    /// In this file on a memory file system or, without a file, in the memory of the process.
    Memory(Option<PathBuf>),
}

impl SecretStorage {
    /// Where an agent in a pod keeps secret values.
    pub fn of_pod() -> Self {
        let is_memory = statfs(POD_MEMORY).is_ok_and(|found| found.filesystem_type() == TMPFS_MAGIC);
        Self::Memory(is_memory.then(|| Path::new(POD_MEMORY).join("secrets.db")))
    }

    /// Whether an assignment has secret values that must not reach the disk. With `Memory` storage that is true of any
    /// value, and with `Disk` storage only of the Secrets of a Kubernetes cluster.
    pub(super) fn keeps_in_memory(&self, Assignment { work, secrets, .. }: &Assignment) -> bool {
        if secrets.are_lost() {
            return false;
        }
        match self {
            Self::Memory(_) => !secrets.0.is_empty(),
            Self::Disk => {
                let mut secret_references =
                    work.endpoints().chain(work.fallback_endpoints()).flat_map(|endpoint| endpoint.secrets.values());
                secret_references
                    .any(|secret| !secret.cluster.is_empty() && secrets.0.contains_key(&Endpoint::secret_id(secret)))
            }
        }
    }
}
