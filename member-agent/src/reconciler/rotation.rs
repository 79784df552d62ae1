//! Detects changes to Kubernetes Secrets used by a cache, engine, mount, relay or watch, which must then be restarted.
//!
//! Changing a hub Secret raises the generation of its assignments. The hub never sees a cluster's Secrets: the
//! cluster's agent reads them from the API server, and its nodes find them in their ledger.
//!
//! Invariant: a Secret that cannot be read changes nothing.

use std::collections::{BTreeSet, HashMap};
use std::sync::Mutex;
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use fluvial_model::protocol::desired::Work;

use crate::machine::platform::kubernetes::Kubernetes;
use crate::state::ledger::{Assignment, Ledger, Secrets};

/// How often the values are compared. Most comparisons are answered from memory.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The secrets that long-lived work was started with.
pub(super) struct Rotation {
    ledger: Ledger,
    kubernetes: Option<Kubernetes>,
    /// The secret values, by assignment id. `None` if they could not be read.
    in_use: Mutex<HashMap<String, Option<Secrets>>>,
}

impl Rotation {
    pub(super) fn new(ledger: Ledger, kubernetes: Option<Kubernetes>) -> Self {
        Self { ledger, kubernetes, in_use: Mutex::default() }
    }

    /// Returns the assignment if its secrets must be watched: it is still assigned, runs indefinitely (such as a cache
    /// or a mount), and uses a Secret of a Kubernetes cluster.
    fn watched(&self, id: &str) -> Option<Assignment> {
        self.ledger.assignment(id).filter(|Assignment { work, unassigned, .. }| {
            let mut secrets =
                work.endpoints().chain(work.fallback_endpoints()).flat_map(|endpoint| endpoint.secrets.values());
            let is_long_lived =
                matches!(work, Work::Cache(_) | Work::Engine(_) | Work::Mount(_) | Work::Serve(_) | Work::Watch(_));
            !unassigned && is_long_lived && secrets.any(|secret| !secret.cluster.is_empty())
        })
    }

    /// The assignment's secrets, with the current values of the cluster's Secrets. `None` if one of them cannot be
    /// read.
    async fn current(&self, Assignment { work, mut secrets, .. }: Assignment) -> Option<Secrets> {
        if let Some(kubernetes) = &self.kubernetes {
            kubernetes.complete(&work, &mut secrets).await.ok()?;
        }
        Some(secrets)
    }

    /// Records the current secrets. Call before the work starts, so that it never uses older values than these.
    pub(super) async fn record(&self, id: &str) {
        if let Some(assignment) = self.watched(id) {
            let secrets = self.current(assignment).await;
            self.in_use.locked().insert(id.to_owned(), secrets);
        }
    }

    /// Polls until the secrets of some assignments differ from those that their work was started with, and returns the
    /// ids of those assignments.
    pub(super) async fn changed(&self) -> BTreeSet<String> {
        let mut changed = BTreeSet::new();
        while changed.is_empty() {
            tokio::time::sleep(CHECK_INTERVAL).await;
            self.in_use.locked().retain(|id, _| self.watched(id).is_some());
            let in_use = self.in_use.locked().clone();
            for (id, used) in in_use {
                let Some(assignment) = self.watched(&id) else { continue };
                // Only the current values are compared. The Secret of a fallback source is absent while it cannot be
                // read, which must not count as a change. If the work started without readable secrets, any value is
                // new.
                let differs = |current: Secrets| {
                    used.is_none_or(|used| current.0.iter().any(|(id, value)| used.0.get(id) != Some(value)))
                };
                if self.current(assignment).await.is_some_and(differs) {
                    changed.insert(id);
                }
            }
        }
        changed
    }
}
