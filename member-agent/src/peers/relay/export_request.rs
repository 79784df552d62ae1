//! Names an exported directory, and how to list it, in the `operation` field of a relay call.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::access::location::{Location, Selection, SourceMount};
use fluvial_stores::backend::Reader;
use fluvial_stores::backend::local::LocalBackend;
use serde::{Deserialize, Serialize};
use tonic::Status;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ExportRequest {
    /// The absolute path of a host directory, or `CLAIM/DIR`.
    pub path: String,
    /// `None` in a request that is only a path, as for an engine's mount or a claim that receives a sync.
    pub selection: Option<Selection>,
    pub skip_unsupported: bool,
}

impl ExportRequest {
    pub(super) fn encode(&self) -> String {
        serde_json::json!(self).to_string()
    }

    /// Parses a request. Text that is not a JSON object is a plain path.
    pub(super) fn decode(text: &str) -> Result<Self, Status> {
        if !text.starts_with('{') {
            return Ok(Self { path: text.to_owned(), ..Self::default() });
        }
        serde_json::from_str(text)
            .map_err(|error| Status::invalid_argument(format!("the request cannot be read: {error}")))
    }

    /// Opens `folder`, the local directory that the request's path names. Links that are followed must stay below
    /// `link_boundary`.
    pub(super) fn open(&self, folder: &Path, link_boundary: Option<PathBuf>) -> Result<Arc<dyn Reader>, Status> {
        let Some(selection) = self.selection.clone() else {
            return Ok(Arc::new(LocalBackend::new(folder.to_owned()).protecting()));
        };
        let mut location = Location::new(format!("file://{}", std::path::absolute(folder)?.display()));
        *location.selection = Selection { link_boundary, ..selection };
        location.options.insert("skip_unsupported".to_owned(), self.skip_unsupported.to_string());
        let opened = SourceMount { path: RelativePath::root(), location }.open();
        opened.map(|mount| mount.backend).map_err(|error| Status::invalid_argument(error.to_string()))
    }
}
