//! Opens a PersistentVolumeClaim (PVC) as the target of a sync, and releases it when its application needs it.

use std::sync::Arc;
use std::time::Duration;

use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_model::protocol::desired::MigrateWork;
use fluvial_operator::receiver;
use fluvial_stores::backend::StorageBackend;
use fluvial_transfer::copy::abort_uploads;
use tokio::time::{Instant, sleep, timeout};

use crate::peers::relay::ClaimTarget;
use crate::reconciler::report::WorkError;
use crate::reconciler::work::tasks::CopyTasks;

/// How long one attempt waits for a pod that is starting.
const START_TIMEOUT: Duration = Duration::from_mins(2);
const START_POLL: Duration = Duration::from_secs(1);
/// The longest time spent on removing unfinished files, during which the application cannot have its PVC back.
const ABORT_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between two checks of whether a running sync may still write to its target PVC.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

impl CopyTasks {
    /// Starts the pod that mounts the target PVC, waits until it has connected, and returns a backend that writes
    /// through that pod.
    pub(crate) async fn open_claim(&self, work: &MigrateWork) -> Result<Arc<dyn StorageBackend>, WorkError> {
        let uri = &work.target.uri;
        let Some(kubernetes) = &self.core.env.kubernetes else {
            let message = format!("{uri} needs a Kubernetes cluster, which this is not: choose another --cluster");
            return Err(WorkError::permanent(Reason::Unsupported, message));
        };
        let export = receiver::export(work);
        let deadline = Instant::now() + START_TIMEOUT;
        while Instant::now() < deadline {
            let pod = self.core.env.share.exporter_of(&format!("{}/{export}", work.dataset.namespace));
            kubernetes.reconcile_receiver(work, pod.is_some()).await.map_err(WorkError::Problem)?;
            if let Some((_, channel)) = pod {
                return Ok(Arc::new(ClaimTarget::new(channel, &export, uri.to_string())));
            }
            sleep(START_POLL).await;
        }
        let message = format!("the pod that writes to {uri} has not started within {} s", START_TIMEOUT.as_secs());
        Err(WorkError::Problem(Problem { reason: Reason::NotWritable, message, retrying: true }))
    }

    /// Runs a pass. If its target is a PVC, the pass fails as soon as the PVC may no longer be written. Unless the pass
    /// will be resumed, the pod that mounts the PVC is then removed.
    pub(crate) async fn while_claim_is_free<T>(
        &self,
        work: &MigrateWork,
        pass: impl Future<Output = Result<T, WorkError>>,
    ) -> Result<T, WorkError> {
        let Some(kubernetes) = self.core.env.kubernetes.as_ref().filter(|_| work.target.uri.is_claim()) else {
            return pass.await;
        };
        let until_unwritable = async {
            loop {
                sleep(CHECK_INTERVAL).await;
                let is_connected = true;
                match kubernetes.reconcile_receiver(work, is_connected).await {
                    // An unreachable API server does not stop the pass, because the copy itself does not need it.
                    Err(problem) if problem.reason != Reason::Unreachable => return problem,
                    _ => {}
                }
            }
        };
        let pass_result = tokio::select! {
            pass_result = pass => pass_result,
            problem = Box::pin(until_unwritable) => Err(WorkError::Problem(problem)),
        };
        // Release the PVC now, since the hub may not unassign the work for a long time. If this fails, the cleanup of
        // the work tries again.
        let will_resume =
            matches!(pass_result, Err(WorkError::Cancelled | WorkError::Problem(Problem { retrying: true, .. })));
        if !will_resume {
            let _ = kubernetes.remove_receiver(work).await;
        }
        pass_result
    }

    /// Removes the unfinished files of an ended sync from its target PVC, if the pod that mounts the PVC still runs.
    /// Otherwise the next sync removes them.
    pub(crate) async fn abort_claim_uploads(&self, work: &MigrateWork, job: &str) {
        let export = receiver::export(work);
        if let Some((_, channel)) = self.core.env.share.exporter_of(&format!("{}/{export}", work.dataset.namespace)) {
            let claim = ClaimTarget::new(channel, &export, work.target.uri.to_string());
            let _ = timeout(ABORT_TIMEOUT, Box::pin(abort_uploads(job, &claim, &self.journal))).await;
        }
    }

    /// Releases a sync's target PVC by removing the pod that mounts it.
    pub(crate) async fn release_claim(&self, work: &MigrateWork) -> Result<(), WorkError> {
        let Some(kubernetes) = &self.core.env.kubernetes else { return Ok(()) };
        kubernetes.remove_receiver(work).await.map_err(WorkError::Problem)
    }
}
