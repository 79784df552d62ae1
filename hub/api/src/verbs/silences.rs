//! ① Tells which clusters are unreachable, and a watch when one falls silent or returns. That changes how their
//! reports are shown without any write to the objects that have them.

use std::sync::Arc;

use fluvial_base::store::{Event, KeyValue, Revision};
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::resource::{Kind, Resource as _};
use fluvial_kinds::status::unreachable::{self, SilentClusters, UNREACHABLE};
use fluvial_raft::store::{StoreError, Watch};
use jiff::Timestamp;
use serde_json::Value;

use crate::request::selection::Selection;
use crate::state::ApiState;

/// The unreachable clusters, if objects of this kind have their reports. None if the catalog cannot be read.
pub(super) async fn silent_clusters(state: &ApiState, kind: &Kind) -> SilentClusters {
    if !unreachable::applies_to(kind.info.kind) {
        return SilentClusters::default();
    }
    state.catalog.silent_clusters().await.unwrap_or_default()
}

/// The unreachable clusters, if they can change which objects are selected.
pub(super) async fn silent_clusters_for(state: &ApiState, kind: &Kind, selection: &Selection) -> SilentClusters {
    if selection.reads_phase() { Box::pin(silent_clusters(state, kind)).await } else { SilentClusters::default() }
}

pub(super) struct Silences {
    pub current: SilentClusters,
    /// The changes of Clusters; `None` if the watched kind has no reports.
    clusters: Option<Watch>,
}

impl Silences {
    /// Follows the clusters for a watch of `kind` that begins after the revision `after`.
    pub async fn follow(state: &ApiState, kind: &Kind, after: Revision) -> Result<Self, StoreError> {
        let current = silent_clusters(state, kind).await;
        let clusters = if unreachable::applies_to(kind.info.kind) {
            Some(state.objects.store.watch(&Cluster::INFO.prefix(), after).await?)
        } else {
            None
        };
        Ok(Self { current, clusters })
    }

    /// Waits until clusters fall silent or return, and returns those. Dropping the future loses no change.
    pub async fn changed(&mut self) -> Result<SilentClusters, StoreError> {
        loop {
            let Some(clusters) = &mut self.clusters else { return std::future::pending().await };
            let events = clusters.next().await?;
            let changed = self.apply(&events);
            if !changed.0.is_empty() {
                return Ok(changed);
            }
        }
    }

    /// The revision up to which [`Self::changed`] has returned every change, if it follows any.
    pub fn revision(&self) -> Option<Revision> {
        self.clusters.as_ref().map(Watch::revision)
    }

    fn apply(&mut self, events: &[Arc<Event>]) -> SilentClusters {
        let mut changed = SilentClusters::default();
        for event in events {
            let before = event.previous.as_ref().and_then(silence);
            let after = event.value.as_ref().and_then(silence);
            if before == after {
                continue;
            }
            if let Some((name, _)) = &before {
                self.current.0.remove(name);
            }
            self.current.0.extend(after.clone());
            changed.0.extend(after.or(before));
        }
        changed
    }
}

/// The name and the last contact of a stored Cluster, if it is unreachable.
fn silence(stored: &KeyValue) -> Option<(String, Option<Timestamp>)> {
    // Search the text first, because every watch sees every write to a Cluster.
    let text = str::from_utf8(&stored.value).ok().filter(|text| text.contains(UNREACHABLE))?;
    let cluster: Value = serde_json::from_str(text).ok()?;
    let name = cluster["metadata"]["name"].as_str().filter(|_| cluster["status"]["state"] == UNREACHABLE)?;
    let last_contact = cluster["status"]["lastSeen"].as_str().and_then(|time| time.parse::<Timestamp>().ok());
    Some((name.to_owned(), last_contact))
}
