//! Computes a file's BLAKE3 digest from its parts. Each part is hashed on its own as a subtree, and these are merged.

use blake3::hazmat::{ChainingValue, HasherExt, Mode, left_subtree_len, merge_subtrees_non_root, merge_subtrees_root};
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_stores::backend::local::blocking;
use fluvial_stores::backend::objects::Objects;
use fluvial_stores::backend::{Reader, Tag};
use fluvial_stores::error::TransferError;

/// Reads one version of a file from front to back, and returns its digest.
pub async fn read_digest(
    backend: &dyn Reader,
    path: &RelativePath,
    tag: &Tag,
    size: u64,
) -> Result<Digest, TransferError> {
    const STEP: u64 = 2 << 20;
    let mut hasher = Box::new(blake3::Hasher::new());
    for offset in (0..size).step_by(STEP as usize) {
        let data = backend.read(path, Some(tag), offset, STEP.min(size - offset)).await?;
        hasher = blocking(move || {
            hasher.update(&data);
            Ok(hasher)
        })
        .await?;
    }
    Ok(Digest::from_bytes(*hasher.finalize().as_bytes()))
}

/// Reads the version `tag` of `path`, and returns whether it has the contents of `file`.
///
/// A file that was copied server-side may have no digest. It must then match in size and time, and in the store's own
/// checksum if there is one.
pub(crate) async fn has_contents(
    backend: &dyn Reader,
    path: &RelativePath,
    tag: &Tag,
    file: &File,
) -> Result<bool, TransferError> {
    if let Some(digest) = file.digest {
        return Ok(read_digest(backend, path, tag, file.size).await? == digest);
    }
    let Entry::File(stored_file) = backend.describe(path).await?.entry else { return Ok(false) };
    if (stored_file.size, stored_file.mtime_ns) != (file.size, backend.capabilities().stored_time(file.mtime_ns)) {
        return Ok(false);
    }
    if let Some(bucket) = Objects::behind(backend)
        && let Some(is_intact) = Box::pin(bucket.has_own_checksum(path, tag)).await?
    {
        return Ok(is_intact);
    }
    // With no checksum to compare, it is enough that the whole file can be read.
    read_digest(backend, path, tag, file.size).await.map(|_| true)
}

/// Hashes one part of a file as a BLAKE3 subtree, and returns its chaining value. `offset` must be a multiple of the
/// part size, which must be a power of two of at least 1 KiB.
pub(crate) fn part_value(offset: u64, data: &[u8]) -> ChainingValue {
    blake3::Hasher::new().set_input_offset(offset).update(data).finalize_non_root()
}

/// Combines the chaining values of a file's parts into the BLAKE3 digest of all its `size` bytes. There must be at
/// least two parts.
pub(crate) fn merge(size: u64, part_size: u64, values: &[ChainingValue]) -> Digest {
    let left = left_subtree_len(size);
    let (first, second) = split(left, part_size, values);
    let left_value = subtree(left, part_size, first);
    let right_value = subtree(size - left, part_size, second);
    Digest::from_bytes(*merge_subtrees_root(&left_value, &right_value, Mode::Hash).as_bytes())
}

/// The chaining value of `size` bytes of a file, from the values of the smaller parts that they consist of.
pub(crate) fn subtree(size: u64, part_size: u64, values: &[ChainingValue]) -> ChainingValue {
    if let [value] = values {
        return *value;
    }
    let left = left_subtree_len(size);
    let (first, second) = split(left, part_size, values);
    merge_subtrees_non_root(&subtree(left, part_size, first), &subtree(size - left, part_size, second), Mode::Hash)
}

/// Splits the part values at the left subtree, which is a whole number of parts because both sizes are powers of two.
fn split(left: u64, part_size: u64, values: &[ChainingValue]) -> (&[ChainingValue], &[ChainingValue]) {
    let parts = usize::try_from(left / part_size).expect("the number of parts fits in memory");
    values.split_at(parts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_parts_have_the_digest_of_the_whole() {
        let data: Vec<u8> = (0..300_000u32).map(|number| (number % 251) as u8).collect();
        for part_size in [1024usize, 2048, 65_536, 131_072] {
            for size in [part_size + 1, 2 * part_size, 2 * part_size + 1, 3 * part_size, 250_000] {
                let size = size.min(data.len());
                let data = &data[..size];
                let values: Vec<_> = data
                    .chunks(part_size)
                    .enumerate()
                    .map(|(number, part)| part_value((number * part_size) as u64, part))
                    .collect();
                assert_eq!(merge(size as u64, part_size as u64, &values), Digest::of(data), "{part_size} {size}");
            }
        }
    }
}
