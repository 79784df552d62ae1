//! The objects of a bucket: stored ones, and generated ones that take no memory.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use crc_fast::{CrcAlgorithm, checksum_combine, crc64_nvme};
use http::HeaderMap;
use jiff::Timestamp;
use md5::{Digest as _, Md5};

pub(super) const CLASS: &str = "x-amz-storage-class";
pub(super) const RESTORE: &str = "x-amz-restore";
pub(super) const RESTORED: &str = r#"ongoing-request="false""#;

/// An object, a part or a request's body.
#[derive(Clone)]
pub(super) struct Object {
    parts: Vec<Bytes>,
    crc: u64,
    /// The ETag, without quotes.
    pub(super) etag: String,
    pub(super) modified: Timestamp,
    /// The object's user metadata, content type, storage class and restore state.
    pub(super) headers: HeaderMap,
}

/// Hashes a body as it arrives, so that the response does not wait for it.
#[derive(Default)]
pub(super) struct Hasher {
    data: Vec<u8>,
    md5: Md5,
}

impl Hasher {
    pub(super) fn push(&mut self, data: &[u8]) {
        self.md5.update(data);
        self.data.extend_from_slice(data);
    }

    pub(super) fn finish(self, headers: &HeaderMap) -> Object {
        let kept = headers.iter().filter(|(name, _)| {
            name.as_str().starts_with("x-amz-meta-") || ["content-type", CLASS].contains(&name.as_str())
        });
        Object {
            crc: crc64_nvme(&self.data),
            parts: vec![self.data.into_boxed_slice().into()],
            etag: hex::encode(self.md5.finalize()),
            modified: Timestamp::from_second(Timestamp::now().as_second()).unwrap_or_default(),
            headers: kept.map(|(name, value)| (name.clone(), value.clone())).collect(),
        }
    }
}

impl Object {
    pub(super) fn class(&self) -> &str {
        self.headers.get(CLASS).and_then(|class| class.to_str().ok()).unwrap_or("STANDARD")
    }

    pub(super) fn is_archived(&self) -> bool {
        self.class() == "GLACIER" && self.headers.get(RESTORE).is_none_or(|state| state != RESTORED)
    }

    /// Builds the result of a multipart upload: this object's metadata with the contents of `parts`.
    pub(super) fn with_parts(&self, parts: &[&Self]) -> Self {
        let digests: Vec<u8> = parts.iter().flat_map(|part| hex::decode(&part.etag).unwrap_or_default()).collect();
        let append = |crc, part: &&Self| checksum_combine(CrcAlgorithm::Crc64Nvme, crc, part.crc, part.size() as u64);
        Self {
            parts: parts.iter().flat_map(|part| part.parts.clone()).collect(),
            crc: parts.iter().fold(0, append),
            etag: format!("{}-{}", hex::encode(Md5::digest(digests)), parts.len()),
            modified: self.modified,
            headers: self.headers.clone(),
        }
    }

    pub(super) fn repeated(self, times: usize) -> Self {
        Self { parts: std::iter::repeat_n(&self.parts, times).flatten().cloned().collect(), ..self }
    }

    /// A range of the object as a part that shares its memory. Neither its ETag nor its CRC is computed from the data.
    pub(super) fn slice(&self, range: Range<usize>) -> Self {
        let etag = hex::encode(Md5::digest(format!("{} {range:?}", self.etag)));
        Self { parts: self.pieces(range), crc: 0, etag, modified: self.modified, headers: HeaderMap::new() }
    }

    pub(super) fn size(&self) -> usize {
        self.parts.iter().map(Bytes::len).sum()
    }

    pub(super) fn checksum(&self) -> String {
        STANDARD.encode(self.crc.to_be_bytes())
    }

    pub(super) fn read(&self, range: Range<usize>) -> Bytes {
        let mut pieces = self.pieces(range);
        if pieces.len() == 1 { pieces.remove(0) } else { pieces.concat().into() }
    }

    fn pieces(&self, range: Range<usize>) -> Vec<Bytes> {
        let mut pieces = Vec::new();
        let mut offset = 0;
        for part in &self.parts {
            let [start, end] = [range.start, range.end].map(|at| at.saturating_sub(offset).min(part.len()));
            pieces.extend((start < end).then(|| part.slice(start..end)));
            offset += part.len();
        }
        pieces
    }
}

/// Objects that all have the same contents, and whose keys are computed from their numbers.
pub(super) struct Generated {
    pub(super) count: u64,
    pub(super) key: fn(u64) -> String,
    pub(super) object: Object,
}

impl Generated {
    fn starting_at(&self, first: &str) -> impl Iterator<Item = (String, &Object)> + use<'_> {
        let mut low = 0;
        let mut high = self.count;
        while low < high {
            let middle = low.midpoint(high);
            if (self.key)(middle).as_str() < first { low = middle + 1 } else { high = middle }
        }
        (low..self.count).map(|number| ((self.key)(number), &self.object))
    }
}

#[derive(Default)]
pub(super) struct Bucket {
    /// The stored objects. They hide generated objects with the same keys.
    pub(super) objects: BTreeMap<String, Object>,
    pub(super) generated: Option<Generated>,
}

impl Bucket {
    pub(super) fn get(&self, key: &str) -> Option<&Object> {
        self.starting_at(key).next().filter(|(found, _)| found == key).map(|(_, object)| object)
    }

    /// The objects in the order of their keys, from `first` on.
    pub(super) fn starting_at(&self, first: &str) -> impl Iterator<Item = (String, &Object)> + use<'_> {
        let mut stored = self.objects.range::<str, _>((Bound::Included(first), Bound::Unbounded)).peekable();
        let mut generated = self.generated.as_ref().map(|all| all.starting_at(first)).into_iter().flatten().peekable();
        std::iter::from_fn(move || {
            let Some((key, object)) = stored.next_if(|(key, _)| generated.peek().is_none_or(|(next, _)| *key <= next))
            else {
                return generated.next();
            };
            generated.next_if(|(hidden, _)| hidden == key);
            Some((key.clone(), object))
        })
    }
}
