//! Both ends of a relay: sources that are served to another agent, and sources that are read through one.

use std::sync::Arc;

use fluvial_model::desired::{DatasetKey, MigrateWork, Relay, ServeWork};
use fluvial_model::report::{Problem, Report, ServeReport};
use fluvial_model::uri::{ENGINE_URI, Uri};
use fluvial_transfer::listing::OpenMount;
use fluvial_transfer::place::StorageBackend;
use fluvial_transfer::place::readonly::ReadOnly;
use fluvial_transfer::{Location, SourceMount};

use super::super::report::WorkError;
use super::WorkContext;
use crate::engines::EngineBackend;
use crate::ledger::Secrets;
use crate::relay::{ExportedBackend, RelayBackend};
use crate::{listener, locate};

impl WorkContext {
    /// Sources of a dataset, opened; nothing is contacted yet.
    pub(in crate::reconciler) fn open(
        &self,
        dataset: &DatasetKey,
        mounts: &[SourceMount],
    ) -> Result<Vec<OpenMount>, WorkError> {
        let open = |mount: &SourceMount| {
            let share = || self.peers.share.clone();
            let is_engine = mount.location.uri == ENGINE_URI;
            if is_engine && self.peers.caches {
                let engine = EngineBackend { engines: self.peers.engines.clone(), uid: dataset.uid.clone() };
                return Ok(OpenMount { path: mount.path.clone(), place: Arc::new(ReadOnly(engine)) });
            }
            let place = match Uri::parse(&mount.location.uri) {
                _ if is_engine => ExportedBackend::engine(share(), &dataset.uid),
                Ok(uri) if uri.is_claim() => ExportedBackend::claim(share(), &dataset.namespace, &uri),
                Ok(uri) if uri.is_folder() && !self.peers.caches => ExportedBackend::folder(share(), &uri),
                _ => return Ok(mount.open()?),
            };
            Ok(OpenMount { path: mount.path.clone(), place: Arc::new(ReadOnly(place)) })
        };
        mounts.iter().map(open).collect()
    }

    /// Serves sources to another agent until cancelled.
    pub(super) async fn serve(
        &self,
        id: &str,
        generation: u64,
        work: &ServeWork,
        secrets: &Secrets,
    ) -> Result<Report, WorkError> {
        if !self.peers.front.awaited.port && work.peer_address.is_empty() {
            let message = format!(
                "serve sources: neither this agent nor that of {} listens: run one of them with --listen and --advertise",
                work.peer
            );
            return Err(WorkError::Problem(Problem { reason: "Unsupported".to_owned(), message, retrying: false }));
        }
        let mounts = locate::mounts(&work.sources, secrets)?;
        let places = self.open(&work.dataset, &mounts)?.into_iter().map(|mount| mount.place).collect();
        let _served = self.peers.relays.serve(&work.operation, &work.peer, places);
        self.tell(id, generation, Report::Serve(ServeReport { problem: None })).await?;
        if !work.peer_address.is_empty() {
            let (dialler, front) = (&self.peers.dialler, &self.peers.front);
            listener::keep_dialling(dialler, front, &work.peer, &work.peer_address, &work.operation).await;
        }
        std::future::pending().await
    }

    /// Opens a migration's sources, directly or through a relay.
    pub(super) fn sources(
        &self,
        work: &MigrateWork,
        secrets: &Secrets,
    ) -> Result<(Vec<SourceMount>, Vec<OpenMount>), WorkError> {
        let Some(Relay { cluster, address }) = &work.relay else {
            let mounts = locate::mounts(&work.sources, secrets)?;
            let open = self.open(&work.dataset, &mounts)?;
            return Ok((mounts, open));
        };
        let awaited = &self.peers.front.awaited;
        let channel = awaited.channel(&self.peers.dialler, cluster, address, &work.operation).map_err(|error| {
            let message = fluvial_model::causes::chain(&error);
            WorkError::Problem(Problem { reason: "Unreachable".to_owned(), message, retrying: true })
        })?;
        let (mut mounts, mut open) = (Vec::new(), Vec::new());
        for (number, endpoint) in (0..).zip(&work.sources) {
            let uri = endpoint.uri.to_string();
            let path =
                locate::path(&endpoint.path).map_err(|source| locate::Error::Path { uri: uri.clone(), source })?;
            let name = format!("{uri} through the agent of {cluster}");
            let place = ReadOnly(RelayBackend::new(channel.clone(), name, &work.operation, number));
            let place: Arc<dyn StorageBackend> = Arc::new(place);
            open.push(OpenMount { path: path.clone(), place });
            mounts.push(SourceMount { path, location: Location::new(uri) });
        }
        Ok((mounts, open))
    }
}
