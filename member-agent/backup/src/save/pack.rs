//! The layout of a pack, and of its entry in an index file, as restic's design document describes them.

use rustic_core::Id;
use rustic_core::repofile::BlobType;
use serde::Serialize;

use crate::cipher::{Cipher, file_name};

/// A pack that is being filled. All its blobs are of one type.
#[derive(Default)]
pub(super) struct Pack {
    pub(super) bytes: Vec<u8>,
    pub(super) blobs: Vec<PackedBlob>,
}

/// Where a blob is in its pack.
#[derive(Serialize)]
pub(super) struct PackedBlob {
    id: Id,
    #[serde(rename = "type")]
    kind: BlobType,
    offset: usize,
    length: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    uncompressed_length: Option<u32>,
}

/// A blob that is encrypted and possibly compressed, ready for a pack. It is shorter than 4 GiB.
pub(super) struct Encoded {
    pub(super) bytes: Vec<u8>,
    /// The blob's length before compression; `None` if it is not compressed.
    pub(super) uncompressed_length: Option<u32>,
}

#[derive(Serialize)]
pub(super) struct IndexedPack {
    pub(super) id: String,
    pub(super) blobs: Vec<PackedBlob>,
}

#[derive(Serialize)]
pub(super) struct IndexFile {
    pub(super) packs: Vec<IndexedPack>,
}

impl Pack {
    pub(super) fn push(&mut self, kind: BlobType, id: Id, Encoded { bytes, uncompressed_length }: Encoded) {
        let offset = self.bytes.len();
        self.blobs.push(PackedBlob { id, kind, offset, length: bytes.len() as u32, uncompressed_length });
        self.bytes.extend_from_slice(&bytes);
    }

    /// Appends the header, from which a lost index can be rebuilt. Returns the pack's file and its entry for the index.
    pub(super) fn finish(self, cipher: &Cipher) -> (Vec<u8>, IndexedPack) {
        let Self { mut bytes, blobs } = self;
        let mut header = Vec::new();
        for blob in &blobs {
            // The type byte has bit 0 set for a tree, and bit 1 for a compressed blob.
            header.push(u8::from(blob.kind == BlobType::Tree) | (u8::from(blob.uncompressed_length.is_some()) << 1));
            header.extend(blob.length.to_le_bytes());
            header.extend(blob.uncompressed_length.into_iter().flat_map(u32::to_le_bytes));
            header.extend(hex::decode(blob.id.to_hex().as_str()).expect("an id is written in hexadecimal digits"));
        }
        let header = cipher.encrypt(&header);
        bytes.extend_from_slice(&header);
        bytes.extend((header.len() as u32).to_le_bytes());
        let id = file_name(&bytes);
        (bytes, IndexedPack { id, blobs })
    }
}
