//! Opens and checks locations for requests that are not assignments, such as reads. The same rules apply as for
//! assignments.

use std::sync::Arc;

use fluvial_base::cache::DatasetKey;
use fluvial_base::copies::storage_check::{CheckReport, CheckedCopy};
use fluvial_base::reporting::reason::Reason;
use fluvial_engine::engine::Engine;
use fluvial_model::protocol::desired::{CacheWork, Endpoint, RemoveWork, Work};
use fluvial_model::routing::reads::DatasetVersion;
use fluvial_stores::access::context::TransferContext;
use fluvial_stores::access::location::{Access, Location};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use fluvial_transfer::gate::disks;

use super::super::folders;
use super::super::report::WorkError;
use super::tasks::Requests;
use crate::peers::peer_cache::Sharing;
use crate::state::ledger::Secrets;
use crate::state::locate;

/// Where a cluster caches a version.
pub(crate) enum CachedAt {
    Here(Arc<dyn Engine>),
    Nodes(Arc<Sharing>),
}

impl Requests {
    /// Checks that the work's host directories are allowed, and adds the cluster's own Secrets.
    pub(super) async fn admit_request(&self, work: &Work, secrets: &mut Secrets) -> Result<(), WorkError> {
        if let Some(problem) = folders::refused(work, self.core.env.folder.as_deref(), self.core.env.caches) {
            return Err(WorkError::Problem(problem));
        }
        match &self.core.env.kubernetes {
            Some(kubernetes) => kubernetes.complete(work, secrets).await.map_err(WorkError::Problem),
            None => Ok(()),
        }
    }

    /// Checks that sources may be read here, and completes their secrets.
    pub(crate) async fn admit_sources(
        &self,
        dataset: &DatasetKey,
        sources: &[Endpoint],
        secrets: &mut Secrets,
    ) -> Result<(), WorkError> {
        // The checks take a piece of work, so wrap the sources in one that only reads. It is never run.
        let work = CacheWork { dataset: dataset.clone(), sources: sources.to_vec(), ..CacheWork::default() };
        self.admit_request(&Work::Cache(work), secrets).await
    }

    /// Opens sources that [`Self::admit_sources`] has admitted.
    pub(crate) fn open_admitted(
        &self,
        dataset: &DatasetKey,
        sources: &[Endpoint],
        secrets: &Secrets,
    ) -> Result<Vec<OpenMount>, WorkError> {
        self.core.open_sources(dataset, sources, secrets)
    }

    /// Checks that a location may be written from here, and completes its secrets.
    pub(crate) async fn admit_target(
        &self,
        dataset: DatasetKey,
        target: &Endpoint,
        secrets: &mut Secrets,
    ) -> Result<(), WorkError> {
        // The checks take a piece of work, so wrap the target in one that writes. It is never run.
        let work = Work::Remove(RemoveWork {
            mirror_root: None,
            area: None,
            dataset,
            target: target.clone(),
            preconditions: None,
        });
        self.admit_request(&work, secrets).await
    }

    /// Admits a Storage for a check that writes to it, and records the disk that it is on. Fails if that disk is
    /// not mounted.
    async fn admit_storage(&self, storage: &Endpoint, mut secrets: Secrets) -> Result<Location, WorkError> {
        self.admit_target(DatasetKey::default(), storage, &mut secrets).await?;
        let location = self.core.location(storage, &secrets)?;
        disks::remember_storage(self.journal.clone(), location.clone()).await?;
        Ok(location)
    }

    /// Checks that a location is writable, by writing and deleting a small file.
    pub(crate) async fn check_writable(&self, target: &Endpoint, secrets: Secrets) -> Result<(), WorkError> {
        let location = Box::pin(self.admit_storage(target, secrets)).await?;
        match fluvial_stores::open::probe(&location, Access::Write).await {
            Err(
                error @ (TransferError::Denied { op: "remove", .. }
                | TransferError::Refused { op: "remove", .. }
                | TransferError::Server { op: "remove", .. }),
            ) => {
                let message =
                    format!("files can be written, but a file .fluvial-probe-ID could not be deleted: {error}");
                Err(WorkError::permanent(Reason::NotCleanedUp, message))
            }
            other => Ok(other?),
        }
    }

    /// Checks the health of these copies in a Storage, by looking up one file of each.
    pub(crate) async fn check_health(
        &self,
        storage: &Endpoint,
        mut secrets: Secrets,
        copies: Vec<CheckedCopy>,
    ) -> Result<Vec<CheckedCopy>, WorkError> {
        self.admit_target(DatasetKey::default(), storage, &mut secrets).await?;
        let location = locate::location_for(
            fluvial_kinds::sources::loans::Access::Read,
            storage,
            &secrets,
            &self.core.env.transfer,
        )?;
        Ok(fluvial_transfer::inspect::health::check_copies(&location, copies).await?)
    }

    /// Tries every kind of storage call at a location, and reports which ones work.
    pub(crate) async fn check_calls(&self, target: &Endpoint, secrets: Secrets) -> Result<CheckReport, WorkError> {
        let location = Box::pin(self.admit_storage(target, secrets)).await?;
        Ok(fluvial_transfer::inspect::check::check(&location).await?)
    }

    /// The connections and tokens that the agent's transfers share.
    pub(crate) fn transfer(&self) -> &TransferContext {
        &self.core.env.transfer
    }

    /// Returns where the cluster's native cache has this version: on this machine or on the cluster's nodes. `None` if
    /// the version is not assigned, or if Fluid or an external engine caches it.
    pub(crate) fn cached_at(&self, version: &DatasetVersion) -> Option<CachedAt> {
        let assignment = self.core.ledger.entry(&version.dataset.cache_id())?.assignment;
        let Work::Cache(work) = &assignment.work else { return None };
        if assignment.unassigned
            || work.served_by_fluid
            || work.external.is_some()
            || !work.roots().any(|root| *root == version.root.to_string())
        {
            return None;
        }
        Some(if self.core.env.caches {
            CachedAt::Here(self.core.env.cache.clone())
        } else {
            CachedAt::Nodes(self.core.env.share.clone())
        })
    }
}
