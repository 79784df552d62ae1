//! Lets requests that are not assignments use locations under the same rules as assignments.

use std::sync::Arc;

use fluvial_engine::Engine;
use fluvial_model::desired::{CacheWork, DatasetKey, Endpoint, RemoveWork, Work};
use fluvial_model::reads::DatasetVersion;
use fluvial_model::report::Problem;
use fluvial_model::storage_check::{CheckReport, LookedAt};
use fluvial_transfer::listing::OpenMount;
use fluvial_transfer::{Access, TransferError};

use super::super::folders;
use super::super::report::WorkError;
use super::context::WorkContext;
use crate::ledger::Secrets;
use crate::locate;
use crate::peer_cache::Sharing;

/// Where a cluster caches a version.
pub(crate) enum CachedAt {
    Here(Arc<dyn Engine>),
    Nodes(Arc<Sharing>),
}

impl WorkContext {
    /// Checks that the work's host directories are allowed, and adds the cluster's own Secrets.
    async fn admit_request(&self, work: &Work, secrets: &mut Secrets) -> Result<(), WorkError> {
        if let Some(problem) = folders::refused(work, self.env.folder.as_deref(), self.env.caches) {
            return Err(WorkError::Problem(problem));
        }
        match &self.env.kubernetes {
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
        self.open(dataset, &locate::mounts(sources, secrets)?)
    }

    /// Checks that a location may be written from here, and completes its secrets.
    pub(crate) async fn admit_target(
        &self,
        dataset: DatasetKey,
        target: &Endpoint,
        secrets: &mut Secrets,
    ) -> Result<(), WorkError> {
        let work =
            Work::Remove(RemoveWork { mirror_root: None, area: None, dataset, target: target.clone(), guard: None });
        self.admit_request(&work, secrets).await
    }

    /// Writes and deletes a small file at a location.
    pub(crate) async fn check_writable(&self, target: &Endpoint, mut secrets: Secrets) -> Result<(), WorkError> {
        self.admit_target(DatasetKey::default(), target, &mut secrets).await?;
        match fluvial_transfer::probe(&locate::location(target, &secrets)?, Access::Write).await {
            Err(
                error @ (TransferError::Denied { op: "remove", .. }
                | TransferError::Refused { op: "remove", .. }
                | TransferError::Server { op: "remove", .. }),
            ) => {
                let message = format!("a file .fluvial-probe-ID was written and could not be deleted: {error}");
                Err(WorkError::Problem(Problem {
                    reason: Problem::NOT_CLEANED_UP.to_owned(),
                    message,
                    retrying: false,
                }))
            }
            other => Ok(other?),
        }
    }

    /// Finds a file of each of these copies in a Storage.
    pub(crate) async fn look(
        &self,
        storage: &Endpoint,
        mut secrets: Secrets,
        copies: Vec<LookedAt>,
    ) -> Result<Vec<LookedAt>, WorkError> {
        self.admit_target(DatasetKey::default(), storage, &mut secrets).await?;
        let location = locate::location_for(fluvial_model::lending::Access::Read, storage, &secrets)?;
        Ok(fluvial_transfer::look::look(&location, copies).await?)
    }

    /// Tries every call at a location.
    pub(crate) async fn check_calls(&self, target: &Endpoint, mut secrets: Secrets) -> Result<CheckReport, WorkError> {
        self.admit_target(DatasetKey::default(), target, &mut secrets).await?;
        Ok(fluvial_transfer::check::check(&locate::location(target, &secrets)?).await?)
    }

    /// The native cache that is assigned this version, if any.
    pub(crate) fn cached_at(&self, version: &DatasetVersion) -> Option<CachedAt> {
        let assignment = self.ledger.entry(&version.dataset.cache_id())?.assignment;
        let Work::Cache(work) = &assignment.work else { return None };
        if assignment.unassigned
            || work.adopted
            || work.external.is_some()
            || !work.roots().any(|root| *root == version.root.to_string())
        {
            return None;
        }
        Some(if self.env.caches {
            CachedAt::Here(self.engine.clone())
        } else {
            CachedAt::Nodes(self.env.share.clone())
        })
    }
}
