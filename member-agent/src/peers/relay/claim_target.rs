//! A claim as the target of a sync. The cluster's agent runs the copy, and a pod that mounts the claim carries out each
//! call on its directory. If that pod is lost, the attempt fails, and the next one resumes with its replacement.

use std::any::Any;
use std::sync::Arc;

use bytes::Bytes;
use fluvial_base::copies::file_report::ReportedFile;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_base::storage::backends::{self, Capabilities};
use fluvial_macros::dyn_async;
use fluvial_proto::v1;
use fluvial_stores::access::location::Access;
use fluvial_stores::backend::bucket::Bucket;
use fluvial_stores::backend::local::is_temporary;
use fluvial_stores::backend::owners::{BATCH, OwnerChange, Owners, Ownership, SetOwners};
use fluvial_stores::backend::readonly::Source as _;
use fluvial_stores::backend::relay::Relay;
use fluvial_stores::backend::{
    Attributes, Detail, Download, Found, PartLimits, RESERVED_NAME, Reader, StorageBackend, Tag, TargetState, Written,
};
use fluvial_stores::error::TransferError;
use tokio::sync::mpsc;
use tonic::transport::Channel;

use super::backend::RelayBackend;
use super::connections::Connections;
use super::wire::tag_from_wire;
use super::writes::Call;
use crate::state::memory::CHUNK;

/// A directory in a PVC, as the target of a sync. It can only be updated in place.
pub struct ClaimTarget {
    pod: RelayBackend,
}

/// Converts the pod's answer to a write into its last result, as a tag. `None` if the answer has no result.
fn written(mut answer: v1::RelayWritten) -> Option<Written> {
    Some(Written { tag: Tag(answer.results.pop()?), checked: answer.checked })
}

impl ClaimTarget {
    /// The directory that the pod behind `channel` exports as `export`, with `name` for display.
    pub fn new(channel: Channel, export: &str, name: String) -> Self {
        Self { pod: RelayBackend::new(Arc::new(Connections::single(export, channel)), name, 0) }
    }

    /// Makes a call that has no result.
    async fn run(&self, call: Call, path: &RelativePath) -> Result<(), TransferError> {
        self.pod.write(&call, path, None, Bytes::new()).await.map(drop)
    }

    /// Makes a call that has one result: a file's tag, an upload's id or a part's receipt. Whichever it is, it is
    /// returned in the field `tag`.
    async fn ask(
        &self,
        call: Call,
        path: &RelativePath,
        file: Option<&File>,
        data: Bytes,
    ) -> Result<Written, TransferError> {
        written(self.pod.write(&call, path, file, data).await?).ok_or_else(|| self.pod.invalid_entry("write", path))
    }

    fn only_in_place(&self) -> TransferError {
        TransferError::BadJob { what: format!("{} can only be updated in place", self.name()) }
    }
}

#[dyn_async]
impl Owners for ClaimTarget {
    async fn owners(&self, paths: &[RelativePath]) -> Result<Vec<Option<Ownership>>, TransferError> {
        self.pod.owners(paths).await
    }

    fn as_writable(&self) -> Option<&dyn SetOwners> {
        Some(self)
    }
}

#[dyn_async]
impl SetOwners for ClaimTarget {
    async fn set_owners(&self, changes: &[OwnerChange]) -> Result<Vec<Option<Tag>>, TransferError> {
        let root = RelativePath::root();
        let sent =
            changes.iter().map(|change| (change.path.to_string(), change.tag.0.clone(), change.ownership)).collect();
        let tags = self.pod.write(&Call::SetOwners { changes: sent }, &root, None, Bytes::new()).await?.results;
        if tags.len() != changes.len() {
            return Err(self.pod.invalid_entry("set owner", &root));
        }
        Ok(tags.iter().map(|tag| tag_from_wire(tag)).collect())
    }
}

#[dyn_async]
impl Reader for ClaimTarget {
    fn name(&self) -> &str {
        self.pod.name()
    }

    /// Returns the capabilities of a local directory, because the pod carries out the calls on one.
    fn capabilities(&self) -> Capabilities {
        backends::FILE.capabilities
    }

    async fn probe(&self, access: Access) -> Result<(), TransferError> {
        match access {
            Access::Read => self.pod.probe().await,
            Access::Write => self.run(Call::Probe, &RelativePath::root()).await,
        }
    }

    async fn list(&self, detail: Detail, found: mpsc::Sender<Found>) -> Result<(), TransferError> {
        self.pod.list(detail, found).await
    }

    async fn list_prefixes(&self, _: &[&str], _: mpsc::Sender<Found>) -> Result<bool, TransferError> {
        Ok(false)
    }

    fn take_skipped(&self) -> Vec<ReportedFile> {
        self.pod.take_skipped()
    }

    async fn stat(&self, path: &RelativePath) -> Result<Found, TransferError> {
        self.pod.stat(path).await
    }

    async fn describe(&self, path: &RelativePath) -> Result<Found, TransferError> {
        self.pod.stat(path).await
    }

    async fn directory_mode(&self, path: &RelativePath) -> Result<Option<u32>, TransferError> {
        self.pod.directory_mode(path).await
    }

    async fn attributes(&self, _: &RelativePath) -> Result<Attributes, TransferError> {
        Ok(Attributes::default())
    }

    async fn read(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, TransferError> {
        self.pod.read(path, tag, offset, length).await
    }

    async fn download(
        &self,
        path: &RelativePath,
        tag: Option<&Tag>,
        offset: u64,
        length: u64,
    ) -> Result<Download, TransferError> {
        self.read(path, tag, offset, length).await.map(Download::from)
    }

    async fn fetch(&self, path: &RelativePath, size: u64) -> Result<(Found, Bytes), TransferError> {
        self.pod.fetch(path, size).await
    }

    async fn read_listed(
        &self,
        path: &RelativePath,
        tag: &Tag,
        size: u64,
    ) -> Result<(Entry, Attributes, Bytes), TransferError> {
        self.pod.read_listed(path, tag, size).await
    }

    async fn remote_digest(&self, path: &RelativePath, tag: &Tag, size: u64) -> Result<Option<Digest>, TransferError> {
        self.pod.remote_digest(path, tag, size).await
    }

    async fn open_local(&self, _: &RelativePath) -> Result<Option<(std::fs::File, File)>, TransferError> {
        Ok(None)
    }

    fn as_any(&self) -> Option<&dyn Any> {
        None
    }

    fn as_relay(&self) -> Option<&dyn Relay> {
        None
    }

    fn as_bucket(&self) -> Option<&dyn Bucket> {
        None
    }

    fn as_owners(&self) -> Option<&dyn Owners> {
        Some(self)
    }
}

#[dyn_async]
impl StorageBackend for ClaimTarget {
    async fn set_directory_mode(&self, path: &RelativePath, mode: u32) -> Result<(), TransferError> {
        match self.run(Call::SetDirectoryMode { mode }, path).await {
            // The top of a volume belongs to root, so it keeps its mode if the pod runs as another user.
            Err(TransferError::Denied { .. }) if path.is_root() => Ok(()),
            set => set,
        }
    }

    async fn written_as(&self, _: &RelativePath) -> Result<Option<File>, TransferError> {
        Ok(None)
    }

    fn dropped_attributes(&self, attributes: &Attributes) -> Option<String> {
        attributes.dropped_by_folders()
    }

    fn refuses_name(&self, path: &RelativePath) -> Option<String> {
        path.name().is_some_and(is_temporary).then(|| RESERVED_NAME.to_owned())
    }

    fn part_limits(&self) -> PartLimits {
        PartLimits { smallest: 1024, most: u64::MAX, in_order: false }
    }

    /// Writes a file with one call if it fits into a message, and otherwise as an upload of one part.
    async fn put(
        &self,
        path: &RelativePath,
        file: &File,
        attributes: &Attributes,
        data: Bytes,
    ) -> Result<Written, TransferError> {
        if data.len() as u64 <= CHUNK {
            return self.ask(Call::Put, path, Some(file), data).await;
        }
        let upload = self.begin(path, file, attributes).await?;
        let written = match self.put_part(path, &upload, 0, 0, data).await {
            Ok(receipt) => self.complete(path, &upload, file, &[receipt]).await,
            Err(error) => Err(error),
        };
        if written.is_err() {
            // Abort the upload now, because it is in no journal and so cannot be resumed. If the abort fails too, the
            // next pass removes the temporary file.
            let _ = self.abort(path, &upload).await;
        }
        written
    }

    fn copies_from(&self, _: &dyn Reader) -> bool {
        false
    }

    async fn copy_server_side(
        &self,
        _: &RelativePath,
        _: &File,
        _: &dyn Reader,
        _: &RelativePath,
        _: &Tag,
    ) -> Result<Option<Written>, TransferError> {
        Ok(None)
    }

    async fn hard_link(&self, _: &RelativePath, _: &dyn Reader, _: &Found) -> Result<bool, TransferError> {
        Ok(false)
    }

    async fn rename(
        &self,
        from: &RelativePath,
        tag: &Tag,
        to: &RelativePath,
        file: &File,
        _: &Attributes,
    ) -> Result<Option<Written>, TransferError> {
        let call = Call::Rename { from: from.clone(), tag: tag.0.clone() };
        self.pod.write(&call, to, Some(file), Bytes::new()).await.map(written)
    }

    async fn set_mode_and_time(&self, path: &RelativePath, tag: &Tag, file: &File) -> Result<Tag, TransferError> {
        Ok(self.ask(Call::SetModeAndTime { tag: tag.0.clone() }, path, Some(file), Bytes::new()).await?.tag)
    }

    async fn begin(&self, path: &RelativePath, file: &File, _: &Attributes) -> Result<String, TransferError> {
        Ok(self.ask(Call::Begin, path, Some(file), Bytes::new()).await?.tag.0)
    }

    async fn can_continue(&self, path: &RelativePath, upload: &str) -> Result<bool, TransferError> {
        let answer = self.pod.write(&Call::CanContinue { upload: upload.to_owned() }, path, None, Bytes::new()).await?;
        Ok(!answer.results.is_empty())
    }

    /// Sends a part in pieces that each fit into a message, and returns the receipt of the last piece.
    async fn put_part(
        &self,
        path: &RelativePath,
        upload: &str,
        _: u32,
        mut offset: u64,
        mut data: Bytes,
    ) -> Result<String, TransferError> {
        loop {
            let piece = data.split_to(data.len().min(CHUNK as usize));
            let receipt = self.ask(Call::PutPart { upload: upload.to_owned(), offset }, path, None, piece).await?.tag.0;
            if data.is_empty() {
                return Ok(receipt);
            }
            offset += CHUNK;
        }
    }

    async fn complete(
        &self,
        path: &RelativePath,
        upload: &str,
        file: &File,
        receipts: &[String],
    ) -> Result<Written, TransferError> {
        // Drop repeated receipts, because those of a huge file would not fit into one message. Nothing is lost: a
        // directory gives the same receipt for every part.
        let mut receipts = receipts.to_vec();
        receipts.dedup();
        self.ask(Call::Complete { upload: upload.to_owned(), receipts }, path, Some(file), Bytes::new()).await
    }

    async fn abort(&self, path: &RelativePath, upload: &str) -> Result<(), TransferError> {
        self.run(Call::Abort { upload: upload.to_owned() }, path).await
    }

    async fn make_directory(&self, path: &RelativePath, _: bool) -> Result<(), TransferError> {
        self.run(Call::MakeDirectory, path).await
    }

    async fn make_symlink(&self, path: &RelativePath, target: &str) -> Result<Written, TransferError> {
        self.ask(Call::MakeSymlink { target: target.to_owned() }, path, None, Bytes::new()).await
    }

    async fn sync(&self, paths: &[RelativePath]) -> Result<(), TransferError> {
        // If there are too many paths for one call, send none, which makes the pod sync the whole file system.
        let paths = if paths.len() > BATCH { Vec::new() } else { paths.iter().map(ToString::to_string).collect() };
        self.run(Call::Sync { paths }, &RelativePath::root()).await
    }

    async fn remove(&self, path: &RelativePath) -> Result<(), TransferError> {
        self.run(Call::Remove, path).await
    }

    async fn remove_leftovers(&self) -> Result<(), TransferError> {
        self.run(Call::RemoveLeftovers, &RelativePath::root()).await
    }

    async fn wait_for_pending_calls(&self) -> Result<(), TransferError> {
        self.run(Call::Start, &RelativePath::root()).await
    }

    async fn remove_all(&self) -> Result<(), TransferError> {
        Err(self.only_in_place())
    }

    async fn target_state(&self) -> Result<TargetState, TransferError> {
        Err(self.only_in_place())
    }

    async fn commit(&self) -> Result<(), TransferError> {
        Err(self.only_in_place())
    }
}
