//! Stores blobs that the repository lacks: compresses and encrypts each on the caller's thread, and collects them in
//! packs.

use std::collections::HashSet;
use std::sync::{Arc, Mutex};

use fluvial_base::helpers::poison::Locked as _;
use rustic_core::repofile::{BlobType, SnapshotSummary};
use rustic_core::{DataId, Id, PackedId, TreeId};
use sha2::{Digest as _, Sha256};
use tokio::runtime::Handle;
use zstd::bulk::Compressor;

use super::pack::{Encoded, Pack};
use super::pack_writer::PackWriter;
use crate::BackupError;
use crate::cipher::Cipher;
use crate::packs::Packs;
use crate::repository::Repository;
use crate::tree::Indexed;

/// The maximum number of blobs in a pack. It keeps a single pack from making an index file large.
const MOST_BLOBS: usize = 10_000;
/// The maximum size of a blob in bytes. The format stores lengths in 32 bits, and encryption needs some room.
const LARGEST_BLOB: usize = u32::MAX as usize - (64 << 20);

pub(super) struct Packer {
    indexed: Arc<Indexed>,
    packs: Packs,
    backend: String,
    cipher: Cipher,
    /// The zstd level; `None` if the repository is not compressed.
    compression: Option<i32>,
    /// Idle compressors. They are reused, because setting one up takes longer than compressing a small file.
    compressors: Mutex<Vec<Compressor<'static>>>,
    /// Whether the repository asks that each blob is decoded again before it is stored.
    verifies: bool,
    pack_size: usize,
    data: Mutex<NewBlobs>,
    trees: Mutex<NewBlobs>,
    writer: Arc<PackWriter>,
}

/// The blobs of one type that this backup adds.
#[derive(Default)]
struct NewBlobs {
    ids: HashSet<Id>,
    pack: Pack,
    bytes: u64,
    packed_bytes: u64,
}

impl Packer {
    pub(super) fn new(
        repository: &Repository,
        indexed: Arc<Indexed>,
        pack_size: usize,
        handle: Handle,
    ) -> Result<Self, BackupError> {
        let config = repository.inner.config();
        let compression = repository.convert_error("back up", config.zstd())?;
        Ok(Self {
            indexed,
            packs: Packs::list(&repository.files)?,
            backend: repository.files.backend().to_owned(),
            cipher: repository.cipher.clone(),
            compression,
            compressors: Mutex::default(),
            verifies: config.extra_verify(),
            pack_size,
            data: Mutex::default(),
            trees: Mutex::default(),
            writer: PackWriter::new(repository, compression, handle),
        })
    }

    /// Whether the repository had this blob when the backup began.
    ///
    /// # Errors
    /// If the blob's pack is lost. Storing the blob again would not help, because a restore could follow either entry
    /// of the index.
    fn had(&self, blob: &impl PackedId) -> Result<bool, BackupError> {
        Ok(self.packs.find(&self.indexed, blob)?.is_some())
    }

    /// Whether the repository had all these chunks when the backup began.
    pub(super) fn had_all(&self, chunks: &[DataId]) -> Result<bool, BackupError> {
        chunks.iter().try_fold(true, |had_earlier, chunk| Ok(had_earlier && self.had(chunk)?))
    }

    /// Stores a chunk of a file unless the repository already has it, and returns its id.
    pub(super) fn add_chunk(&self, chunk: &[u8]) -> Result<DataId, BackupError> {
        let id = Id::new(Sha256::digest(chunk).into());
        if !self.had(&DataId::from(id))? {
            self.add(&self.data, BlobType::Data, id, chunk)?;
        }
        Ok(id.into())
    }

    /// Stores the JSON of a directory unless the repository already has it, and returns its id.
    pub(super) fn add_tree(&self, json: &[u8]) -> Result<TreeId, BackupError> {
        let id = Id::new(Sha256::digest(json).into());
        if !self.had(&TreeId::from(id))? {
            self.add(&self.trees, BlobType::Tree, id, json)?;
        }
        Ok(id.into())
    }

    /// Adds a blob to the open pack of its type, unless this backup has added it already. A full pack is written.
    fn add(&self, blobs: &Mutex<NewBlobs>, kind: BlobType, id: Id, plain: &[u8]) -> Result<(), BackupError> {
        if !blobs.locked().ids.insert(id) {
            return Ok(());
        }
        let encoded = self.encode(plain).map_err(|message| self.failed(message))?;
        let mut blobs = blobs.locked();
        blobs.bytes += plain.len() as u64;
        blobs.packed_bytes += encoded.bytes.len() as u64;
        blobs.pack.push(kind, id, encoded);
        if blobs.pack.bytes.len() >= self.pack_size || blobs.pack.blobs.len() >= MOST_BLOBS {
            // The lock is kept while this waits for a free write, so that no further pack fills up meanwhile.
            self.writer.begin(std::mem::take(&mut blobs.pack));
        }
        Ok(())
    }

    /// Encrypts a blob, after compressing it if that makes it smaller.
    fn encode(&self, plain: &[u8]) -> Result<Encoded, String> {
        if plain.len() > LARGEST_BLOB {
            return Err("a directory has more entries than a snapshot can hold, which is about ten million".to_owned());
        }
        let compressed = self.compress(plain).map_err(|error| format!("compressing a blob failed: {error}"))?;
        let compressed = compressed.filter(|compressed| compressed.len() < plain.len());
        let encoded = Encoded {
            bytes: self.cipher.encrypt(compressed.as_deref().unwrap_or(plain)),
            uncompressed_length: compressed.map(|_| plain.len() as u32),
        };
        if self.verifies && self.decode(&encoded).is_none_or(|decoded| decoded != plain) {
            return Err("a blob changed while it was encrypted; check the memory of this machine".to_owned());
        }
        Ok(encoded)
    }

    /// Compresses a blob with a pooled compressor. Returns `None` if the repository does not use compression.
    fn compress(&self, plain: &[u8]) -> std::io::Result<Option<Vec<u8>>> {
        let Some(level) = self.compression else { return Ok(None) };
        let idle = self.compressors.locked().pop();
        let mut compressor = idle.map_or_else(|| Compressor::new(level), Ok)?;
        let compressed = compressor.compress(plain)?;
        self.compressors.locked().push(compressor);
        Ok(Some(compressed))
    }

    /// Reverses `encode`. Returns `None` if decryption or decompression fails.
    fn decode(&self, encoded: &Encoded) -> Option<Vec<u8>> {
        let decrypted = self.cipher.decrypt(&encoded.bytes)?;
        match encoded.uncompressed_length {
            Some(length) => zstd::bulk::decompress(&decrypted, length as usize).ok(),
            None => Some(decrypted),
        }
    }

    fn failed(&self, message: String) -> BackupError {
        BackupError::Repository { op: "back up", backend: self.backend.clone(), message }
    }

    /// Writes the partly filled packs, and records the counts and sizes of all new blobs in `summary`. Succeeds only if
    /// every blob is durable and indexed.
    pub(super) fn close(&self, summary: &mut SnapshotSummary) -> Result<(), BackupError> {
        let [data, trees] = [&self.data, &self.trees].map(|blobs| std::mem::take(&mut *blobs.locked()));
        summary.data_blobs = data.ids.len() as u64;
        summary.tree_blobs = trees.ids.len() as u64;
        summary.data_added_files = data.bytes;
        summary.data_added_files_packed = data.packed_bytes;
        summary.data_added_trees = trees.bytes;
        summary.data_added_trees_packed = trees.packed_bytes;
        summary.data_added = data.bytes + trees.bytes;
        summary.data_added_packed = data.packed_bytes + trees.packed_bytes;
        for pack in [data.pack, trees.pack].into_iter().filter(|pack| !pack.blobs.is_empty()) {
            self.writer.begin(pack);
        }
        let added = data.ids.len() + trees.ids.len();
        match self.writer.close()? {
            stored if stored == added => Ok(()),
            stored => Err(self.failed(format!("only {stored} of {added} new blobs were stored"))),
        }
    }
}
