//! The calls with which a cluster's agent writes to a PersistentVolumeClaim, and how the pod that mounts the volume
//! performs them.

use std::path::Path;
use std::sync::{Arc, Mutex};

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::File;
use fluvial_base::manifest::path::RelativePath;
use fluvial_proto::v1;
use fluvial_stores::access::context::TransferContext;
use fluvial_stores::access::location::{Access, Location};
use fluvial_stores::backend::owners::{OwnerChange, Owners, Ownership};
use fluvial_stores::backend::{Attributes, StorageBackend, Tag, Written};
use fluvial_stores::error::TransferError;
use serde::{Deserialize, Serialize};
use tonic::Status;

use super::wire::{path_from_wire, status};

/// A method of [`StorageBackend`], with the arguments that [`v1::RelayWriteRequest`] has no fields for. The agent
/// starts the pod with its own image, so both ends are of one release.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Call {
    /// A pass begins: wait for the calls of earlier passes, and forget which uploads they have begun.
    Start,
    Probe,
    Put,
    Begin,
    CanContinue {
        upload: String,
    },
    PutPart {
        upload: String,
        offset: u64,
    },
    Complete {
        upload: String,
        receipts: Vec<String>,
    },
    Abort {
        upload: String,
    },
    Rename {
        from: RelativePath,
        tag: String,
    },
    SetModeAndTime {
        tag: String,
    },
    MakeDirectory,
    SetDirectoryMode {
        mode: u32,
    },
    MakeSymlink {
        target: String,
    },
    /// Changes the owners of files. Each change has the file's path, its version tag and its new ownership.
    SetOwners {
        changes: Vec<(String, String, Ownership)>,
    },
    Sync {
        paths: Vec<String>,
    },
    Remove,
    RemoveLeftovers,
}

/// The directory that a pod receives a copy in. It stays open between calls, because it remembers the temporary files
/// that its listings have seen.
#[derive(Default)]
pub(super) struct Receiving {
    context: TransferContext,
    open: Mutex<Option<Arc<dyn StorageBackend>>>,
}

impl Receiving {
    /// The backend for the receiving directory. It is opened at the first call, and then reused.
    pub(super) fn backend(&self, folder: &Path) -> Result<Arc<dyn StorageBackend>, Status> {
        let mut open = self.open.locked();
        if let Some(backend) = &*open {
            return Ok(backend.clone());
        }
        let uri = format!("file://{}", std::path::absolute(folder)?.display());
        let location = Location { context: self.context.clone(), ..Location::new(uri) };
        Ok(open.insert(location.open_in_place().map_err(|error| status(&error))?).clone())
    }

    /// Decodes a write call and performs it in `folder`. A `Start` call first reopens the backend.
    pub(super) async fn write(
        &self,
        folder: &Path,
        request: v1::RelayWriteRequest,
    ) -> Result<v1::RelayWritten, Status> {
        let call = serde_json::from_slice(&request.call)
            .map_err(|error| Status::invalid_argument(format!("the call cannot be read: {error}")))?;
        // A new pass gets a new backend. Keep the old one alive until the new one is open, so that the two share the
        // record of unfinished calls.
        let _earlier = self.open.locked().take_if(|_| matches!(call, Call::Start));
        carry_out(&*self.backend(folder)?, call, request).await
    }
}

/// Performs one write call on the target directory, and encodes its result for the cluster's agent.
async fn carry_out(
    target: &dyn StorageBackend,
    call: Call,
    request: v1::RelayWriteRequest,
) -> Result<v1::RelayWritten, Status> {
    let path = &path_from_wire(&request.path)?;
    let v1::RelayFile { size, mtime_ns, mode } = request.file.unwrap_or_default();
    let file = &File { size, mtime_ns, mode, digest: None };
    let no_attributes = &Attributes::default();
    // These encode the three kinds of result: none, a string, and the tag of a written file.
    let encode_nothing = |()| v1::RelayWritten::default();
    let encode_text = |text| v1::RelayWritten { results: vec![text], checked: false };
    let encode_written = |written: Written| v1::RelayWritten { results: vec![written.tag.0], checked: written.checked };
    let result: Result<_, TransferError> = match call {
        Call::Start => target.wait_for_pending_calls().await.map(encode_nothing),
        Call::Probe => target.probe(Access::Write).await.map(encode_nothing),
        Call::Put => target.put(path, file, no_attributes, request.data).await.map(encode_written),
        Call::Begin => target.begin(path, file, no_attributes).await.map(encode_text),
        Call::CanContinue { upload } => target
            .can_continue(path, &upload)
            .await
            .map(|can_continue| if can_continue { encode_text(upload) } else { encode_nothing(()) }),
        Call::PutPart { upload, offset } => {
            target.put_part(path, &upload, 0, offset, request.data).await.map(encode_text)
        }
        Call::Complete { upload, receipts } => {
            target.complete(path, &upload, file, &receipts).await.map(encode_written)
        }
        Call::Abort { upload } => target.abort(path, &upload).await.map(encode_nothing),
        Call::Rename { from, tag } => target
            .rename(&from, &Tag(tag), path, file, no_attributes)
            .await
            .map(|renamed| renamed.map(encode_written).unwrap_or_default()),
        Call::SetModeAndTime { tag } => {
            target.set_mode_and_time(path, &Tag(tag), file).await.map(|tag| encode_text(tag.0))
        }
        Call::MakeDirectory => target.make_directory(path, false).await.map(encode_nothing),
        Call::SetDirectoryMode { mode } => target.set_directory_mode(path, mode).await.map(encode_nothing),
        Call::MakeSymlink { target: link_target } => target.make_symlink(path, &link_target).await.map(encode_written),
        Call::SetOwners { changes } => return set_owners(target, changes).await,
        Call::Sync { paths } => {
            let paths: Vec<_> = paths.iter().map(|path| path_from_wire(path)).collect::<Result<_, _>>()?;
            target.sync(&paths).await.map(encode_nothing)
        }
        Call::Remove => target.remove(path).await.map(encode_nothing),
        Call::RemoveLeftovers => target.remove_leftovers().await.map(encode_nothing),
    };
    result.map_err(|error| status(&error))
}

/// Applies changes of ownership, and returns the new tag of each file. A tag that the backend does not return is empty.
async fn set_owners(
    target: &dyn StorageBackend,
    sent: Vec<(String, String, Ownership)>,
) -> Result<v1::RelayWritten, Status> {
    let mut changes = Vec::new();
    for (path, tag, ownership) in sent {
        changes.push(OwnerChange { path: path_from_wire(&path)?, tag: Tag(tag), ownership });
    }
    let target =
        target.as_owners().and_then(Owners::as_writable).ok_or_else(|| Status::unimplemented("it has no owners"))?;
    let tags = target.set_owners(&changes).await.map_err(|error| status(&error))?;
    let results = tags.into_iter().map(|tag| tag.map(|tag| tag.0).unwrap_or_default()).collect();
    Ok(v1::RelayWritten { results, checked: true })
}
