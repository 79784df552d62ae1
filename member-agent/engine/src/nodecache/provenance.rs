//! What is needed to verify a partial file: its parts' origins and its digest.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::FileExt as _;

use fluvial_base::manifest::Digest;

/// Where a file's parts came from; kept while its download is suspended.
#[derive(Default)]
pub(super) struct Provenance {
    /// Each part's hash on arrival, if peers may request it.
    pub(super) hashes: Vec<Option<blake3::Hash>>,
    /// The peers that supplied parts.
    pub(super) suppliers: BTreeSet<String>,
    /// A peer sent wrong bytes, so only the source is used from now on.
    pub(super) source_only: bool,
    /// Some parts predate a restart, so their origin is unknown.
    pub(super) earlier: bool,
}

impl Provenance {
    /// The provenance of a file whose parts were fetched before a restart.
    pub(super) fn earlier() -> Self {
        Self { earlier: true, ..Self::default() }
    }
}

/// BLAKE3 of the file's current contents.
pub(super) fn digest_of(file: &File, bytes: u64) -> std::io::Result<Digest> {
    let mut hasher = blake3::Hasher::new();
    let mut buffer = vec![0; 1 << 20];
    let mut offset = 0;
    while offset < bytes {
        let length = usize::try_from(bytes - offset).unwrap_or(usize::MAX).min(buffer.len());
        file.read_exact_at(&mut buffer[..length], offset)?;
        hasher.update(&buffer[..length]);
        offset += length as u64;
    }
    Ok(Digest::from_bytes(*hasher.finalize().as_bytes()))
}
