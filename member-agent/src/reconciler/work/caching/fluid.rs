//! ⑤ Datasets that Fluid serves: reports Fluid's cache status and delegates loads to it.

use std::time::Duration;

use fluvial_model::protocol::desired::{CacheWork, LoadWork};
use fluvial_model::protocol::report::{CacheReport, LoadPhase, Report};

use super::cache::FOLLOW_INTERVAL;
use crate::machine::platform::kubernetes::Kubernetes;
use crate::reconciler::work::WorkError;
use crate::reconciler::work::tasks::CacheTasks;

/// Poll interval for a load's status.
const API_POLL_INTERVAL: Duration = Duration::from_secs(1);

impl CacheTasks {
    /// Reports Fluid's cache status until cancelled. Fluvial's own mounts are served on demand by the native engine.
    pub(crate) async fn follow_fluid_cache(
        &self,
        id: &str,
        generation: u64,
        work: &CacheWork,
        kubernetes: &Kubernetes,
    ) -> Result<Report, WorkError> {
        let mut last_sent = None;
        loop {
            // Wait for Fluid's status; an earlier report would look like an empty cache.
            if let Some(reported) = kubernetes.fluid_status(&work.dataset) {
                let held = self.engine.status(&work.dataset.uid).await?.unwrap_or_default();
                let cached_bytes = reported.cached_bytes.max(held.cached_bytes);
                let now = CacheReport { engine: reported.engine, cached_bytes, ..held };
                if last_sent.as_ref() != Some(&now) {
                    self.core.publish(id, generation, Report::Cache(now.clone())).await?;
                    last_sent = Some(now);
                }
            }
            tokio::time::sleep(FOLLOW_INTERVAL).await;
        }
    }

    /// Delegates a load to Fluid and polls until it finishes.
    pub(crate) async fn fluid_load(&self, id: &str, generation: u64, work: &LoadWork) -> Result<Report, WorkError> {
        let Some(kubernetes) = &self.core.env.kubernetes else { return Err(WorkError::Cancelled) };
        let mut reported = None;
        loop {
            let now = kubernetes.reconcile_load(work).await.map_err(WorkError::Problem)?;
            if now.phase != LoadPhase::Loading {
                return Ok(Report::Load(now));
            }
            if reported.as_ref() != Some(&now) {
                self.core.publish(id, generation, Report::Load(now.clone())).await?;
                reported = Some(now);
            }
            tokio::time::sleep(API_POLL_INTERVAL).await;
        }
    }

    /// Deletes the Fluid DataLoad.
    pub(crate) async fn remove_fluid_load(&self, work: &LoadWork) -> Result<(), WorkError> {
        match &self.core.env.kubernetes {
            Some(kubernetes) => kubernetes.remove_load(work).await.map_err(WorkError::Problem),
            None => Ok(()),
        }
    }
}
