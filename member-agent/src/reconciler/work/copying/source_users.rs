//! Finds the pods that use a PersistentVolumeClaim (PVC) while it is copied. A copy of files that an application is
//! writing may be useless, and only the source's cluster can see those pods.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use fluvial_model::protocol::desired::{Endpoint, MigrateWork, ServeWork};
use fluvial_model::protocol::report::{MigrateReport, Report, ServeReport};

use crate::reconciler::report::WorkError;
use crate::reconciler::work::context::Core;

const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// The maximum number of pods that a report names.
const MAX_NAMED: usize = 3;

/// The pods that were seen so far. `None` until the API server has answered.
type Seen = Option<BTreeSet<String>>;

/// The names of the PVCs among these endpoints.
fn claims(sources: &[Endpoint]) -> Vec<&str> {
    sources.iter().filter(|source| source.uri.is_claim()).map(|source| source.uri.authority()).collect()
}

impl Core {
    /// Adds the pods that now use the PVCs in `claims` to `seen_pods`, up to `MAX_NAMED`. Does nothing if the API
    /// server fails or is slow.
    async fn add_users(&self, namespace: &str, claims: &[&str], seen_pods: &mut Seen) {
        let Some(kubernetes) = self.env.kubernetes.as_ref().filter(|_| !claims.is_empty()) else { return };
        let Ok(Some(pods)) = tokio::time::timeout(CHECK_INTERVAL, kubernetes.applications_of(namespace, claims)).await
        else {
            return;
        };
        let seen_pods = seen_pods.get_or_insert_default();
        for pod in pods {
            if seen_pods.len() < MAX_NAMED {
                seen_pods.insert(pod);
            }
        }
    }

    /// Reports that a relay serves its sources. If any are PVCs, it keeps running, and reports again whenever another
    /// pod uses them.
    pub(crate) async fn report_source_users(
        &self,
        id: &str,
        generation: u64,
        work: &ServeWork,
    ) -> Result<(), WorkError> {
        let claims = claims(&work.sources);
        let mut seen_pods = None;
        let mut last_report = None;
        loop {
            self.add_users(&work.dataset.namespace, &claims, &mut seen_pods).await;
            let report = ServeReport { problem: None, source_users: seen_pods.clone() };
            if last_report.as_ref() != Some(&report) {
                last_report = Some(report.clone());
                self.publish(id, generation, Report::Serve(report)).await?;
            }
            if claims.is_empty() {
                return Ok(());
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Runs a pass. If it reads PVCs of this cluster, its result names the pods that have used them meanwhile.
    pub(crate) async fn with_source_users(
        &self,
        work: &MigrateWork,
        pass: impl Future<Output = Result<Report, WorkError>>,
    ) -> Result<Report, WorkError> {
        let claims = claims(&work.sources);
        if claims.is_empty() || work.relay.is_some() {
            return pass.await;
        }
        let namespace = &work.dataset.namespace;
        let mut seen_pods = None;
        let mut report = tokio::select! {
            ended = pass => ended?,
            never = self.keep_adding_users(namespace, &claims, &mut seen_pods) => match never {},
        };
        self.add_users(namespace, &claims, &mut seen_pods).await;
        if let Report::Migrate(MigrateReport { result: Some(result), .. }) = &mut report {
            result.source_users = seen_pods;
        }
        Ok(report)
    }

    /// Names in the result a pod that uses the pass's target PVC, if there is one. Such a pod started too late for the
    /// pass to notice and stop.
    pub(crate) async fn note_target_user(&self, report: &mut Report, work: &MigrateWork) {
        let Report::Migrate(MigrateReport { result: Some(result), .. }) = report else { return };
        let mut seen = None;
        self.add_users(&work.dataset.namespace, &claims(std::slice::from_ref(&work.target)), &mut seen).await;
        result.target_user = seen.and_then(|mut pods| pods.pop_first());
    }

    /// Polls for the pods that use these PVCs, and adds them to `seen`. Never returns.
    async fn keep_adding_users(&self, namespace: &str, claims: &[&str], seen: &mut Seen) -> Infallible {
        loop {
            self.add_users(namespace, claims, seen).await;
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}
