//! Both ends of a relay: sources that are served to another agent, and sources that are read through one.

use std::sync::Arc;

use fluvial_base::reporting::reason::Reason;
use fluvial_model::protocol::desired::{MigrateWork, Pass, Relay, ServeWork};
use fluvial_model::protocol::report::Report;
use fluvial_model::routing::relays::EXPOSE;
use fluvial_stores::access::location::{Location, SourceMount};
use fluvial_stores::backend::Reader;
use fluvial_stores::backend::readonly::ReadOnly;
use fluvial_stores::open::OpenMount;
use futures::FutureExt as _;

use super::super::report::WorkError;
use super::tasks::CopyTasks;
use crate::peers::listener;
use crate::peers::relay::backend::RelayBackend;
use crate::state::ledger::Secrets;
use crate::state::locate;

impl CopyTasks {
    /// Serves sources to another agent until cancelled.
    pub(super) async fn serve(
        &self,
        id: &str,
        generation: u64,
        work: &ServeWork,
        secrets: &Secrets,
    ) -> Result<Report, WorkError> {
        // A connection needs a port on this agent, an address of the other agent, or a hub that joins the two.
        let can_connect = self.handler.awaited.port || !work.peer_address.is_empty() || work.through_hub;
        if !can_connect {
            let message = format!(
                "serve sources: neither this agent nor that of {} listens, and no hub may connect them: {EXPOSE}",
                work.peer
            );
            return Err(WorkError::permanent(Reason::Unsupported, message));
        }
        let mut mounts = locate::mounts(&work.sources, secrets, &self.core.env.transfer)?;
        mounts.iter_mut().for_each(|mount| mount.location.selection.reports_losses = work.for_mirror);
        let backends = self.core.open(&work.dataset, &mounts)?.into_iter().map(|mount| mount.backend).collect();
        let _serving_guard = self.relays.serve(&work.operation, &work.peer, backends);
        let dialler = self.dialler.for_other_clusters();
        let ServeWork { peer, peer_address, through_hub, operation, .. } = work;
        // Keep dialling the reader in case it cannot dial this agent, and report the pods that use source PVCs.
        tokio::try_join!(
            listener::dial_for_reader(&dialler, &self.handler, peer, peer_address, *through_hub, operation).map(Ok),
            self.core.report_source_users(id, generation, work),
        )?;
        std::future::pending().await
    }

    /// Opens a migration's sources, directly or through a relay. Returns their locations and their open backends, in
    /// the same order.
    pub(super) fn sources(
        &self,
        work: &MigrateWork,
        secrets: &Secrets,
    ) -> Result<(Vec<SourceMount>, Vec<OpenMount>), WorkError> {
        let Some(relay @ Relay { cluster, .. }) = &work.relay else {
            let mut mounts = locate::mounts(&work.sources, secrets, &self.core.env.transfer)?;
            let needs_readable =
                work.root.is_none() && work.location.as_ref().is_some_and(|location| location.needs_readable);
            for mount in &mut mounts {
                mount.location.selection.needs_readable = needs_readable;
                mount.location.selection.reports_losses =
                    work.mirror().is_some() || matches!(work.pass, Pass::Compare(_) | Pass::LateWrites(_));
            }
            let open_mounts = self.core.open(&work.dataset, &mounts)?;
            return Ok((mounts, open_mounts));
        };
        let reverse_connections = &self.handler.awaited;
        let connections = reverse_connections
            .connections(&self.dialler.for_other_clusters(), relay, &work.operation)
            .map_err(|error| WorkError::new(Reason::Unreachable, &error, true))?;
        let mut mounts = Vec::new();
        let mut open_mounts = Vec::new();
        for (number, endpoint) in (0..).zip(&work.sources) {
            let uri = endpoint.uri.to_string();
            let path =
                locate::path(&endpoint.path).map_err(|source| locate::Error::Path { uri: uri.clone(), source })?;
            let name = format!("{uri} through the agent of {cluster}");
            let mut location = Location { options: endpoint.options.clone(), ..Location::new(uri) };
            // The other agent applies the filter. The pass needs it too, so as not to remove what it excludes.
            location.selection.filter.clone_from(&endpoint.filter);
            let backend = RelayBackend::new(connections.clone(), name, number).with_scheme(endpoint.uri.scheme());
            let backend = ReadOnly(backend.with_listed_metadata(location.has_listed_metadata().unwrap_or_default()));
            let backend: Arc<dyn Reader> = Arc::new(backend);
            open_mounts.push(OpenMount { path: path.clone(), backend });
            mounts.push(SourceMount { path, location });
        }
        Ok((mounts, open_mounts))
    }
}
