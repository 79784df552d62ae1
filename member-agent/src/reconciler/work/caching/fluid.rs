//! ⑤ Datasets that Fluid serves: reports Fluid's cache status and delegates loads to it.

use std::time::Duration;

use fluvial_base::cache::CacheReport;
use fluvial_model::protocol::desired::{CacheWork, LoadWork};
use fluvial_model::protocol::report::{LoadPhase, Report};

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
            if let Some(fluid_status) = kubernetes.fluid_status(&work.dataset) {
                let native = self.engine.status(&work.dataset.uid).await?.unwrap_or_default();
                let cached_bytes = fluid_status.cached_bytes.max(native.cached_bytes);
                let report = CacheReport { engine: fluid_status.engine, cached_bytes, ..native };
                if last_sent.as_ref() != Some(&report) {
                    self.core.publish(id, generation, Report::Cache(report.clone())).await?;
                    last_sent = Some(report);
                }
            }
            tokio::time::sleep(FOLLOW_INTERVAL).await;
        }
    }

    /// Delegates a load to Fluid and polls until it finishes.
    pub(crate) async fn fluid_load(&self, id: &str, generation: u64, work: &LoadWork) -> Result<Report, WorkError> {
        let Some(kubernetes) = &self.core.env.kubernetes else { return Err(WorkError::Cancelled) };
        let mut last_sent = None;
        loop {
            let report = kubernetes.reconcile_load(work).await.map_err(WorkError::Problem)?;
            if report.phase != LoadPhase::Loading {
                return Ok(Report::Load(report));
            }
            if last_sent.as_ref() != Some(&report) {
                self.core.publish(id, generation, Report::Load(report.clone())).await?;
                last_sent = Some(report);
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
