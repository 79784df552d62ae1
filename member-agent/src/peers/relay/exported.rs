//! Reads storage exported within the cluster: a host directory through a node, or a PVC through an exporter pod.
//!
//! An exporter can disappear at any time; readers wait for a replacement.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::cache::DatasetKey;
use fluvial_base::copies::file_report::ReportedFile;
use fluvial_base::manifest::Entry;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::storage::backends::{Capabilities, ContentTags};
use fluvial_kinds::uri::Uri;
use fluvial_macros::dyn_async;
use fluvial_operator::pods::machines::folder_rule;
use fluvial_stores::access::location::Location;
use fluvial_stores::backend::owners::{Owners, Ownership};
use fluvial_stores::backend::readonly::Source;
use fluvial_stores::backend::skipped::SkipLog;
use fluvial_stores::backend::{Attributes, Detail, Found, Tag};
use fluvial_stores::error::TransferError;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::connections::Connections;
use super::export_request::ExportRequest;
use super::serve::ENGINE_EXPORT;
use crate::peers::peer_cache::{Sharing, UNRESPONSIVE_BACKOFF};
use crate::peers::relay::backend::RelayBackend;

/// How long a reader waits for an exporter.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// A directory exported by another node or pod of this cluster.
pub struct ExportedBackend {
    name: String,
    /// The absolute path of a host directory, or `CLAIM/DIR` for a PVC.
    path: String,
    /// The PVC's namespace; `None` for a host directory.
    namespace: Option<String>,
    /// The request with the source's selection and options. `None` for an engine's mount.
    request: Option<ExportRequest>,
    sharing: Arc<Sharing>,
    skipped: SkipLog,
    /// The rules that a node must meet to have the host directory.
    rules: Vec<String>,
}

impl ExportedBackend {
    fn new(sharing: Arc<Sharing>, name: String, path: String) -> Self {
        Self { name, path, namespace: None, request: None, sharing, skipped: SkipLog::default(), rules: Vec::new() }
    }

    /// The PVC directory that `uri` names in the namespace.
    pub fn claim(sharing: Arc<Sharing>, namespace: &str, uri: &Uri) -> Self {
        let path = format!("{}{}", uri.authority(), uri.path());
        Self {
            namespace: Some(namespace.to_owned()),
            ..Self::new(sharing, format!("{uri} in namespace {namespace}"), path)
        }
    }

    /// A host directory on the cluster's nodes, or on those nodes that the dataset's `nodeAffinity` allows.
    pub fn folder(sharing: Arc<Sharing>, dataset: &DatasetKey, uri: &Uri) -> Self {
        let rules = vec![folder_rule(&dataset.namespace, &dataset.name, uri)];
        Self { rules, ..Self::new(sharing, format!("{uri} of the cluster's machines"), uri.path().to_owned()) }
    }

    /// The mount of a dataset's external engine.
    pub fn engine(sharing: Arc<Sharing>, uid: &str) -> Self {
        Self::new(sharing, "the dataset's engine".to_owned(), format!("{ENGINE_EXPORT}{uid}"))
    }

    /// Makes the exporter apply the selection and options of a source.
    ///
    /// # Errors
    /// If an option has an invalid value.
    pub fn selecting(self, source: &Location) -> Result<Self, TransferError> {
        let selection = Some(*source.selection.clone());
        let skip_unsupported = source.flag("skip_unsupported")?;
        Ok(Self { request: Some(ExportRequest { path: self.path.clone(), selection, skip_unsupported }), ..self })
    }

    /// Encodes the request for the exporter. The include and exclude patterns are sent only for listings, because the
    /// exporter compiles them for each call.
    fn encoded_request(&self, is_listing: bool) -> String {
        let mut request = self.request.clone().unwrap_or_default();
        let Some(selection) = &mut request.selection else { return self.path.clone() };
        if !is_listing {
            selection.filter.include.clear();
            selection.filter.exclude.clear();
        }
        request.encode()
    }

    /// Returns the name of the pod or node that now exports the files, and a relay to it.
    fn relay(&self, is_listing: bool) -> Result<(String, RelayBackend), TransferError> {
        let (exporter, why_missing) = match &self.namespace {
            // A PersistentVolumeClaim is exported by a pod in its namespace.
            Some(namespace) => (
                self.sharing.exporter_of(&format!("{namespace}/{}", self.path)),
                "no pod exports the claim to read from (yet): check the namespace's Deployments with the label \
                 fluvial.io/claims-of, which are created by an agent installed in its cluster",
            ),
            // A cache engine's files are exported by the node of its first worker.
            None if let Some(uid) = self.path.strip_prefix(ENGINE_EXPORT) => {
                (self.sharing.master(uid), "its first worker is not connected")
            }
            // A host directory is exported by any node that has it.
            None => (self.sharing.machine(&self.rules), "no node that has it is connected and responding"),
        };
        let (exporter, channel) = exporter.ok_or_else(|| TransferError::Unreachable {
            op: "reach",
            backend: self.name.clone(),
            why: why_missing.to_owned(),
        })?;
        let request = self.encoded_request(is_listing);
        let connections = Arc::new(Connections::single(&request, channel));
        Ok((exporter, RelayBackend::new(connections, self.name.clone(), 0).with_skip_log(self.skipped.clone())))
    }

    /// Retries a request while no exporter is reachable, up to the timeout.
    async fn ask<T, F: Future<Output = Result<T, TransferError>> + Send>(
        &self,
        ask: impl Fn(RelayBackend) -> F + Send + Sync,
    ) -> Result<T, TransferError> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let is_listing = false;
        loop {
            let (exporter, answer) = match self.relay(is_listing) {
                Ok((exporter, relay)) => (Some(exporter), ask(relay).await),
                Err(error) => (None, Err(error)),
            };
            if !matches!(answer, Err(TransferError::Unreachable { .. })) || Instant::now() >= deadline {
                return answer;
            }
            if let Some(exporter) = exporter {
                self.sharing.exclude_node(&exporter, UNRESPONSIVE_BACKOFF);
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

#[dyn_async]
impl Owners for ExportedBackend {
    async fn owners(&self, paths: &[RelativePath]) -> Result<Vec<Option<Ownership>>, TransferError> {
        self.ask(|relay| async move { relay.owners(paths).await }).await
    }
}

#[dyn_async]
impl Source for ExportedBackend {
    fn name(&self) -> &str {
        &self.name
    }

    fn as_owners(&self) -> Option<&dyn Owners> {
        Some(self)
    }

    async fn probe(&self) -> Result<(), TransferError> {
        self.ask(|relay| async move { relay.probe().await }).await
    }

    async fn list(&self, detail: Detail, found: mpsc::Sender<Found>) -> Result<(), TransferError> {
        // A listing is not retried here, because entries that were sent cannot be taken back. The caller starts it
        // again.
        let is_listing = true;
        let (_exporter, relay) = self.relay(is_listing)?;
        relay.list(detail, found).await
    }

    async fn stat(&self, path: &RelativePath) -> Result<Found, TransferError> {
        self.ask(|relay| async move { relay.stat(path).await }).await
    }

    async fn fetch(&self, path: &RelativePath, size: u64) -> Result<(Found, Bytes), TransferError> {
        self.ask(|relay| async move { relay.fetch(path, size).await }).await
    }

    fn take_skipped(&self) -> Vec<ReportedFile> {
        self.skipped.take()
    }

    fn capabilities(&self) -> Capabilities {
        let content_tags = if self.path.starts_with(ENGINE_EXPORT) { ContentTags::None } else { ContentTags::All };
        Capabilities { content_tags, ..Capabilities::TREE }
    }

    async fn remote_digest(&self, path: &RelativePath, tag: &Tag, size: u64) -> Result<Option<Digest>, TransferError> {
        self.ask(|relay| async move { relay.remote_digest(path, tag, size).await }).await
    }

    async fn read_listed(
        &self,
        path: &RelativePath,
        tag: &Tag,
        size: u64,
    ) -> Result<(Entry, Attributes, Bytes), TransferError> {
        self.ask(|relay| async move { relay.read_listed(path, tag, size).await }).await
    }

    async fn read(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, TransferError> {
        self.ask(|relay| async move { relay.read(path, tag, offset, length).await }).await
    }
}
