//! Serves this cluster's sources, or its cached copy of a version, to a cache in another cluster.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::helpers::backoff::Backoff;
use fluvial_model::protocol::desired::{ServeWork, ServedCache};
use fluvial_model::protocol::report::{Report, ServeReport};
use tokio_util::task::AbortOnDropHandle;

use crate::peers::listener;
use crate::reconciler::report::WorkError;
use crate::reconciler::work::failover;
use crate::reconciler::work::tasks::CopyTasks;
use crate::state::ledger::Secrets;

/// Bounds of the pause between the probes of a source that cannot be read.
const FIRST_PROBE_DELAY: Duration = Duration::from_secs(1);
const MAX_PROBE_DELAY: Duration = Duration::from_secs(30);

impl CopyTasks {
    /// Serves another cluster's cache until cancelled. It reports success only once it has reached the sources itself.
    pub(crate) async fn serve_cache(
        &self,
        id: &str,
        generation: u64,
        work: &ServeWork,
        served_cache: &ServedCache,
        secrets: &Secrets,
    ) -> Result<Report, WorkError> {
        let core = &self.core;
        let sources = match core.pulled(served_cache.root.as_deref()).await? {
            Some(root) => vec![core.open_cache(&work.dataset, root, served_cache.only_cached)],
            None => core.open_sources(&work.dataset, &work.sources, secrets)?,
        };
        let backends = sources.iter().map(|source| source.backend.clone()).collect();
        let _serving_guard = self.relays.serve(&work.operation, &work.peer, backends);
        // Keep dialling the reading cluster, in case it cannot dial this one. Caches that share connections share this
        // task.
        let Ok(_dial_task) = self.connecting.get(&work.peer, &served_cache.connections, || {
            let dialler = self.dialler.for_other_clusters();
            let handler = self.handler.clone();
            let connections_name = served_cache.connections.clone();
            let ServeWork { peer, peer_address, through_hub, .. } = work.clone();
            let dial_reader = async move {
                listener::dial_for_reader(&dialler, &handler, &peer, &peer_address, through_hub, &connections_name)
                    .await;
            };
            Ok::<_, Infallible>(Arc::new(AbortOnDropHandle::new(fluvial_runtime::spawn(dial_reader))))
        });
        // Report each failure until the sources can be read.
        let mut backoff = Backoff::new(FIRST_PROBE_DELAY, MAX_PROBE_DELAY);
        while let Err(error) = failover::probe(&sources).await {
            let WorkError::Problem(problem) = error.into() else { return Err(WorkError::Cancelled) };
            let report = ServeReport { problem: Some(problem), source_users: None };
            core.publish(id, generation, Report::Serve(report)).await?;
            tokio::time::sleep(backoff.next_delay()).await;
        }
        core.publish(id, generation, Report::Serve(ServeReport::default())).await?;
        std::future::pending().await
    }
}
