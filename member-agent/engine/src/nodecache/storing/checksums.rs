//! The digest of a cached file, and the checksums of its blocks, with which any range of it can be checked.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

use fluvial_base::manifest::hash::Digest;

/// The size of the blocks that each have a checksum. A checked read is rounded to whole blocks. The checksums take 64
/// KiB for each GiB of data.
pub(in crate::nodecache) const BLOCK_BYTES: u64 = 64 << 10;
const BUFFER_BYTES: u64 = 1 << 20;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::nodecache) struct Checksums {
    pub digest: Digest,
    /// The CRC-32C of each block. Empty for a file of one block, which is checked by its digest, and for a file that an
    /// earlier release has cached.
    pub blocks: Vec<u32>,
}

impl Checksums {
    pub fn of(data: &[u8]) -> Self {
        let mut hasher = Hasher::default();
        hasher.update(data);
        hasher.finish()
    }

    pub fn of_file(file: &File, bytes: u64) -> io::Result<Self> {
        let mut hasher = Hasher::default();
        hasher.read_up_to(file, bytes)?;
        Ok(hasher.finish())
    }

    /// Whether `data`, which consists of whole blocks from `offset` on, matches the checksums.
    pub fn matches(&self, offset: u64, data: &[u8]) -> bool {
        if self.blocks.is_empty() {
            return Digest::of(data) == self.digest;
        }
        let expected = self.blocks.get((offset / BLOCK_BYTES) as usize..).unwrap_or_default();
        let mut found = data.chunks(BLOCK_BYTES as usize).map(crc32c::crc32c).enumerate();
        found.all(|(at, checksum)| expected.get(at) == Some(&checksum))
    }
}

/// Computes the checksums of a file in one pass, which may take several steps.
#[derive(Default)]
pub(in crate::nodecache) struct Hasher {
    whole: blake3::Hasher,
    blocks: Vec<u32>,
}

impl Hasher {
    fn update(&mut self, data: &[u8]) {
        self.whole.update(data);
        self.blocks.extend(data.chunks(BLOCK_BYTES as usize).map(crc32c::crc32c));
    }

    pub fn bytes_read(&self) -> u64 {
        self.whole.count()
    }

    /// Hashes the file from the current position up to `end`, which must be the end of a block or of the file.
    pub fn read_up_to(&mut self, file: &File, end: u64) -> io::Result<()> {
        let mut buffer = vec![0; (end - self.bytes_read()).min(BUFFER_BYTES) as usize];
        while self.bytes_read() < end {
            let part = &mut buffer[..(end - self.bytes_read()).min(BUFFER_BYTES) as usize];
            file.read_exact_at(part, self.bytes_read())?;
            self.update(part);
        }
        Ok(())
    }

    /// Returns the checksums. A file of one block gets no block checksums, because its digest is enough.
    pub fn finish(self) -> Checksums {
        let digest = Digest::from_bytes(*self.whole.finalize().as_bytes());
        Checksums { digest, blocks: if self.blocks.len() > 1 { self.blocks } else { Vec::new() } }
    }
}
