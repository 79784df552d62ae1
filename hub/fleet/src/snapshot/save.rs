//! Saves the store at one revision, with its manifest blocks and the shared keys.
//!
//! All pages are listed at the first page's revision, so writes continue and no lock is held. The client supplies the
//! encryption key; only it knows the password.
//!
//! Invariants: a complete snapshot holds every key as of the header's revision, including every write acknowledged
//! before the call. A stale snapshot is the exception: it holds only what this hub has applied, and needs no other hub.
//! Secrets that cannot be decrypted are left out, and the footer says so.

use std::collections::HashSet;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use fluvial_base::manifest::hash::BlockHash;
use fluvial_base::store::{KeyValue, Revision};
use fluvial_hub_core::clock::SharedClock;
use fluvial_hub_core::objects::Objects;
use fluvial_hub_core::vault::{Vault, VaultError};
use fluvial_kinds::kinds::core::Secret;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::resource::Resource as _;
use fluvial_proto::v1;
use fluvial_proto::v1::snapshot_record::Record;
use fluvial_raft::store::{Consistency, ListRequest, Listing, StoreError};
use secrecy::ExposeSecret as _;
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use zeroize::Zeroizing;

use super::format::{Footer, Source, Writer, header};
use super::key::{Derivation, KEY_BYTES};
use crate::blocks::maintenance::{NamedRoot, named_roots};
use crate::blocks::{Blocks, below};
use crate::keys::Keys;
use crate::sessions::epoch_at;

/// The number of keys listed at a time. A page takes about half a megabyte, or half a gigabyte with the largest values
/// (2 MiB).
const PAGE: usize = 256;
/// The number of bytes that are collected before they are sent to the client as one chunk.
const CHUNK: usize = 256 * 1024;
/// The number of chunks that may wait for the client.
const CHUNKS: usize = 8;
/// How many unreadable Secrets the footer names.
const MAX_NAMED_SECRETS: u64 = 20;
/// Timeout for the client to accept a chunk.
const SEND_TIMEOUT: Duration = Duration::from_secs(60);

/// Why a snapshot failed.
#[derive(Debug, Error)]
pub enum SaveError {
    #[error("another snapshot is being saved by this hub: wait for it, or ask another hub")]
    Busy,
    #[error("reading the store")]
    Store(#[from] StoreError),
    #[error("encrypting a Secret for the snapshot")]
    Vault(#[from] VaultError),
    #[error("writing the snapshot")]
    Write(#[from] io::Error),
}

/// Produces a hub's snapshots, one at a time.
pub struct Saver {
    objects: Objects,
    blocks: Blocks,
    keys: Arc<Keys>,
    cluster: String,
    clock: SharedClock,
    permit: Arc<Semaphore>,
}

impl std::fmt::Debug for Saver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Saver").field("cluster", &self.cluster).finish_non_exhaustive()
    }
}

impl Saver {
    pub fn new(objects: Objects, blocks: Blocks, keys: Arc<Keys>, cluster: String, clock: SharedClock) -> Self {
        Self { objects, blocks, keys, cluster, clock, permit: Arc::new(Semaphore::new(1)) }
    }

    /// Starts a snapshot of the current store and returns its byte stream.
    pub async fn begin(
        self: &Arc<Self>,
        derivation: Derivation,
        key: Zeroizing<[u8; KEY_BYTES]>,
        consistency: Consistency,
    ) -> Result<mpsc::Receiver<io::Result<Bytes>>, SaveError> {
        let permit = self.permit.clone().try_acquire_owned().map_err(|_| SaveError::Busy)?;
        let pin = self.blocks.pin();
        let epoch = epoch_at(&self.objects, consistency).await?;
        let request = ListRequest { consistency, ..ListRequest::page(PAGE) };
        let first_page = self.objects.store.list(request).await?;
        let (chunks, receiver) = mpsc::channel(CHUNKS);
        let saver = self.clone();
        let runtime = Handle::current();
        fluvial_runtime::spawn_blocking(move || {
            let _pin = pin;
            let writer = ChunkWriter { chunks: chunks.clone(), runtime: runtime.clone(), waiting: BytesMut::new() };
            if let Err(error) = saver.write(writer, (derivation, key), epoch, first_page, &runtime, permit) {
                tracing::warn!(error = &error as &dyn std::error::Error, "a snapshot download was interrupted");
                // The client may be gone, and detects the truncation in any case.
                let _ = chunks.try_send(Err(io::Error::other(error)));
            }
        });
        Ok(receiver)
    }

    /// Writes the whole snapshot: the header, the shared keys, all objects and their manifest blocks. `first_page` of
    /// the store's listing fixes the revision. Runs on the blocking pool.
    fn write(
        &self,
        writer: ChunkWriter,
        (derivation, key): (Derivation, Zeroizing<[u8; KEY_BYTES]>),
        epoch: u64,
        first_page: Listing,
        runtime: &Handle,
        _permit: OwnedSemaphorePermit,
    ) -> Result<(), SaveError> {
        let revision = first_page.revision;
        let source = Source {
            trust_domain: self.keys.trust_domain().to_string(),
            cluster: self.cluster.clone(),
            revision: revision.0,
            epoch,
        };
        let header = header(derivation, self.clock.now(), source);
        let mut writer = Writer::begin(writer, &header, &key)?;
        let trust = self.keys.trust();
        let data_key = self.keys.data_key();
        // Re-encrypt Secrets with the one saved key, even during a rotation.
        let vault = Vault::new(&data_key);
        writer.put(Record::Keys(v1::SnapshotKeys {
            ca: trust.certificates.to_string(),
            ca_key: trust.issuing.key_pem().expose_secret().to_owned(),
            data_key: Bytes::copy_from_slice(data_key.as_slice()),
        }))?;
        let mut footer = Footer::default();
        let mut roots = Vec::new();
        let dataset_prefix = Dataset::INFO.prefix();
        let secret_prefix = Secret::INFO.prefix();
        // Write the objects first, and collect from the datasets the roots of the manifests whose blocks follow.
        let mut page = first_page;
        loop {
            let after = page.items.last().map(|kv| kv.key.clone());
            for kv in page.items {
                if kv.key.starts_with(&dataset_prefix) {
                    self.collect_roots(&kv, &mut roots);
                }
                // A Secret that cannot be decrypted is left out, and the footer reports it.
                let value = if let Some(name) = kv.key.strip_prefix(&secret_prefix) {
                    let Some(sealed) = self.reencrypt(&kv, &vault, revision)? else {
                        footer.unreadable_secrets += 1;
                        if footer.unreadable_secrets <= MAX_NAMED_SECRETS {
                            footer.unreadable_secret_names.push(name.to_owned());
                        }
                        continue;
                    };
                    sealed
                } else {
                    kv.value
                };
                footer.objects += 1;
                writer.put(Record::Object(v1::SnapshotObject { key: kv.key, value: value.into() }))?;
            }
            if !page.more {
                break;
            }
            // This replica has already served the first page at `revision`, so the others need no quorum.
            let request = ListRequest { after, revision: Some(revision), ..ListRequest::page(PAGE) };
            page = runtime
                .block_on(self.objects.store.list(ListRequest { consistency: Consistency::Stale, ..request }))?;
        }
        self.write_blocks(roots, &mut writer, &mut footer)?;
        let Footer { objects, blocks, .. } = footer;
        writer.finish(footer)?.finish()?;
        tracing::info!(revision = revision.0, objects, blocks, "a snapshot was saved");
        Ok(())
    }

    /// Adds to `roots` the root block of each manifest that the stored dataset names.
    fn collect_roots(&self, dataset: &KeyValue, roots: &mut Vec<PendingBlock>) {
        // A version that was adopted without its manifest has no blocks on any hub, so they do not count as missing.
        let status = self.objects.decode::<Dataset>(dataset).ok().and_then(|stored| stored.object.status);
        let versions = status.into_iter().flat_map(|status| status.versions).filter(|version| version.lacks_manifest);
        let lacking: Vec<_> = versions.filter_map(|version| version.root.parse().ok()).collect();
        for NamedRoot { root, is_needed } in named_roots(&dataset.value) {
            let is_needed = is_needed && !lacking.contains(&root);
            roots.push(PendingBlock { hash: root.block(), is_needed });
        }
    }

    /// Re-encrypts a Secret with the snapshot's vault. Returns `None` if the Secret is unreadable.
    fn reencrypt(&self, kv: &KeyValue, vault: &Vault, revision: Revision) -> Result<Option<Vec<u8>>, SaveError> {
        match self.objects.vault.open(&kv.key, &kv.value) {
            Ok(plain) => Ok(Some(vault.seal(&kv.key, &plain)?)),
            Err(error) => {
                // If the Secret has been written since `revision`, a rotation may have retired the key of this old
                // value. Fail then, rather than leave out a Secret that is still readable.
                let current = Handle::current().block_on(self.objects.store.get(&kv.key, Consistency::Stale))?;
                if current.is_some_and(|current| current.mod_revision > revision) {
                    Err(error.into())
                } else {
                    Ok(None)
                }
            }
        }
    }

    /// Writes every manifest block in the trees under `roots`, fetched from whichever hub has it. A block that no hub
    /// has is counted in `footer` as missing if its root is marked `is_needed`.
    fn write_blocks(
        &self,
        mut roots: Vec<PendingBlock>,
        writer: &mut Writer<ChunkWriter>,
        footer: &mut Footer,
    ) -> Result<(), SaveError> {
        let read_block = self.blocks.getter();
        // Remember the blocks already visited, because manifests share them. The set stays small: it takes 32 bytes for
        // a block of up to 256 KiB.
        let mut visited_blocks = HashSet::new();
        // Walk the needed trees first, so that a missing block that they share with other trees is counted.
        roots.sort_by_key(|root| root.is_needed);
        let mut pending_blocks = roots;
        while let Some(PendingBlock { hash, is_needed }) = pending_blocks.pop() {
            if !visited_blocks.insert(hash) {
                continue;
            }
            let Some(data) = read_block(&hash) else {
                footer.missing_blocks += u64::from(is_needed);
                continue;
            };
            pending_blocks.extend(below(&data).into_iter().map(|hash| PendingBlock { hash, is_needed }));
            footer.blocks += 1;
            writer.put(Record::Block(v1::SnapshotBlock { hash: Bytes::copy_from_slice(hash.as_bytes()), data }))?;
        }
        Ok(())
    }
}

/// A block that is still to be written to the snapshot.
struct PendingBlock {
    hash: BlockHash,
    /// Whether the block counts as missing if no hub has it.
    is_needed: bool,
}

/// Streams bytes to the client.
struct ChunkWriter {
    chunks: mpsc::Sender<io::Result<Bytes>>,
    runtime: Handle,
    waiting: BytesMut,
}

impl ChunkWriter {
    fn send(&mut self) -> io::Result<()> {
        let chunk = self.waiting.split().freeze();
        let sent = self.runtime.block_on(self.chunks.send_timeout(Ok(chunk), SEND_TIMEOUT));
        sent.map_err(|error| match error {
            mpsc::error::SendTimeoutError::Closed(_) => io::ErrorKind::BrokenPipe.into(),
            mpsc::error::SendTimeoutError::Timeout(_) => io::ErrorKind::TimedOut.into(),
        })
    }

    fn finish(mut self) -> io::Result<()> {
        if self.waiting.is_empty() { Ok(()) } else { self.send() }
    }
}

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.waiting.extend_from_slice(bytes);
        if self.waiting.len() >= CHUNK {
            self.send()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
