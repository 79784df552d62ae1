//! Both ends of a relay: sources that are served to another agent, and sources that are read through one.

use std::sync::Arc;

use fluvial_model::desired::{DatasetKey, MigrateWork, Relay, ServeWork};
use fluvial_model::report::{Problem, Report, ServeReport};
use fluvial_model::uri::{ENGINE_URI, Uri};
use fluvial_transfer::backend::Reader;
use fluvial_transfer::backend::readonly::ReadOnly;
use fluvial_transfer::kept::KeptVersion;
use fluvial_transfer::listing::OpenMount;
use fluvial_transfer::{Location, SourceMount};

use super::super::report::WorkError;
use super::context::WorkContext;
use crate::engines::EngineBackend;
use crate::ledger::Secrets;
use crate::relay::{ExportedBackend, RelayBackend};
use crate::{blocks, listener, locate};

impl WorkContext {
    /// Sources of a dataset, opened; nothing is contacted yet.
    pub(in crate::reconciler) fn open(
        &self,
        dataset: &DatasetKey,
        mounts: &[SourceMount],
    ) -> Result<Vec<OpenMount>, WorkError> {
        let open = |mount: &SourceMount| match self.open_kept(dataset, mount)? {
            Some(version) => Ok(OpenMount { path: mount.path.clone(), backend: Arc::new(ReadOnly(version)) }),
            None => self.open_files(dataset, mount),
        };
        mounts.iter().map(open).collect()
    }

    /// The version that a home is to show, if the mount names one.
    pub(super) fn open_kept(&self, dataset: &DatasetKey, home: &SourceMount) -> Result<Option<KeptVersion>, WorkError> {
        let Some((root, uri)) = home.location.selection.version.clone() else { return Ok(None) };
        let area = SourceMount { path: home.path.clone(), location: Location { uri, ..home.location.clone() } };
        let (copy, area) = (self.open_files(dataset, home)?.backend, self.open_files(dataset, &area)?.backend);
        let fetcher = blocks::Fetcher(self.link.clone(), self.blocks.clone());
        let version = KeptVersion::new(root, copy, area, self.blocks.clone(), fetcher);
        Ok(Some(version.of_damaged_copy(home.location.selection.is_damaged)))
    }

    fn open_files(&self, dataset: &DatasetKey, mount: &SourceMount) -> Result<OpenMount, WorkError> {
        let share = || self.env.share.clone();
        let is_engine = mount.location.uri == ENGINE_URI;
        if is_engine && self.env.caches {
            let engine = EngineBackend { engines: self.env.engines.clone(), uid: dataset.uid.clone() };
            return Ok(OpenMount { path: mount.path.clone(), backend: Arc::new(ReadOnly(engine)) });
        }
        let backend = match Uri::parse(&mount.location.uri) {
            _ if is_engine => ExportedBackend::engine(share(), &dataset.uid),
            Ok(uri) if uri.is_claim() => {
                ExportedBackend::claim(share(), &dataset.namespace, &uri).selecting(&mount.location)?
            }
            Ok(uri) if uri.is_folder() && !self.env.caches => {
                ExportedBackend::folder(share(), dataset, &uri).selecting(&mount.location)?
            }
            _ => {
                let mut mount = mount.clone();
                mount.location.selection.link_boundary.clone_from(&self.env.folder);
                return Ok(mount.open()?);
            }
        };
        Ok(OpenMount { path: mount.path.clone(), backend: Arc::new(ReadOnly(backend)) })
    }

    /// Serves sources to another agent until cancelled.
    pub(super) async fn serve(
        &self,
        id: &str,
        generation: u64,
        work: &ServeWork,
        secrets: &Secrets,
    ) -> Result<Report, WorkError> {
        if !self.env.handler.awaited.port && work.peer_address.is_empty() {
            let message = format!(
                "serve sources: neither this agent nor that of {} listens: run one of them with --listen and --advertise",
                work.peer
            );
            return Err(WorkError::Problem(Problem { reason: "Unsupported".to_owned(), message, retrying: false }));
        }
        let mounts = locate::mounts(&work.sources, secrets)?;
        let backends = self.open(&work.dataset, &mounts)?.into_iter().map(|mount| mount.backend).collect();
        let _served = self.env.relays.serve(&work.operation, &work.peer, backends);
        self.publish(id, generation, Report::Serve(ServeReport { problem: None })).await?;
        if !work.peer_address.is_empty() {
            let (dialler, handler) = (&self.env.dialler.for_other_clusters(), &self.env.handler);
            listener::keep_dialling(dialler, handler, &work.peer, &work.peer_address, &work.operation).await;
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
        let awaited = &self.env.handler.awaited;
        let connections = awaited
            .connections(&self.env.dialler.for_other_clusters(), cluster, address, &work.operation)
            .map_err(|error| {
                let message = fluvial_model::causes::chain(&error);
                WorkError::Problem(Problem { reason: "Unreachable".to_owned(), message, retrying: true })
            })?;
        let (mut mounts, mut open) = (Vec::new(), Vec::new());
        for (number, endpoint) in (0..).zip(&work.sources) {
            let uri = endpoint.uri.to_string();
            let path =
                locate::path(&endpoint.path).map_err(|source| locate::Error::Path { uri: uri.clone(), source })?;
            let name = format!("{uri} through the agent of {cluster}");
            let location = Location { options: endpoint.options.clone(), ..Location::new(uri) };
            let backend = RelayBackend::new(connections.clone(), name, number).with_scheme(endpoint.uri.scheme());
            let backend = ReadOnly(backend.with_listed_metadata(location.has_listed_metadata().unwrap_or_default()));
            let backend: Arc<dyn Reader> = Arc::new(backend);
            open.push(OpenMount { path: path.clone(), backend });
            mounts.push(SourceMount { path, location });
        }
        Ok((mounts, open))
    }
}
