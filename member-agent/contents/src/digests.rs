//! Reads the files of a version that have no digest, and builds the version's manifest with their digests.

use fluvial_base::manifest::build::TreeBuilder;
use fluvial_base::manifest::hash::{Digest, Root};
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::read::walk;
use fluvial_base::manifest::{Entry, File};

use crate::cache::Cache;
use crate::error::{Error, Unread};
use crate::request::Request;
use crate::source::Sources;

/// The size of one read in bytes. The 16 parallel readers thus hold 16 MiB together.
const STEP: u64 = 1 << 20;
/// Digests are saved after this many files, or after [`BATCH_BYTES`] if that comes first.
const BATCH_FILES: usize = 256;
const BATCH_BYTES: u64 = 16 << 30;

/// A version's manifest with all digests that could be computed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Digested {
    pub root: Root,
    /// The number of files that still have no digest.
    pub missing: u64,
    /// An example of a file without a digest: its path, and why it could not be read.
    pub example: Option<String>,
}

/// Computes the digests that a version's files lack, and builds a new manifest with them. Digests are cached, so an
/// interrupted call is resumed by the next.
pub fn add_digests(request: &Request<'_>, sources: &Sources) -> Result<Digested, Error> {
    request.with_cache(|cache| {
        let mut first_failure = None;
        let mut batch: Vec<(RelativePath, File)> = Vec::new();
        for entry in request.files() {
            sources.check_running()?;
            let (path, file) = entry?;
            if file.digest.is_none() && cache.digest(&path, &file)?.is_none() {
                batch.push((path, file));
                let batch_bytes = || batch.iter().map(|(_, file)| file.size).sum::<u64>();
                if batch.len() == BATCH_FILES || batch_bytes() > BATCH_BYTES {
                    first_failure = first_failure.or(read_batch(&std::mem::take(&mut batch), sources, cache)?);
                }
            }
        }
        first_failure = first_failure.or(read_batch(&batch, sources, cache)?);
        let (root, missing_digests) = build(request, cache)?;
        Ok(Digested { root, missing: missing_digests, example: first_failure })
    })
}

/// Computes and saves the digests of a batch of files. If some cannot be read, returns one of them with the reason.
fn read_batch(batch: &[(RelativePath, File)], sources: &Sources, cache: &Cache) -> Result<Option<String>, Error> {
    let mut example = None;
    let mut failure = None;
    for (path, file, result) in
        sources.for_each(batch, |(path, file)| (path.clone(), *file, read(sources, path, *file)))
    {
        match result {
            Ok(digest) => cache.put_digest(&path, &file, digest)?,
            Err(Unread::Invalid(why) | Unread::Unavailable(why)) => {
                example = Some(format!("{:?}: {why}", path.as_str()))
            }
            Err(Unread::Failed(error)) => failure = Some(error),
            // The budget runs out here only because another read has failed, and that failure is reported instead.
            Err(Unread::OverBudget) => {}
        }
    }
    failure.map_or(Ok(example), Err)
}

/// Reads a whole file, and returns its digest.
fn read(sources: &Sources, path: &RelativePath, file: File) -> Result<Digest, Unread> {
    let source = sources.file(path, file)?;
    let mut hasher = blake3::Hasher::new();
    for offset in (0..file.size).step_by(STEP as usize) {
        hasher.update(&source.read(offset, STEP)?);
    }
    Ok(Digest::from_bytes(*hasher.finalize().as_bytes()))
}

/// Rebuilds the version's manifest with the cached digests. Returns its root, and the number of files that still have
/// no digest.
fn build(request: &Request<'_>, cache: &Cache) -> Result<(Root, u64), Error> {
    request.blocks.in_batches(|put| {
        let mut builder = TreeBuilder::new(|_, block| put(block));
        let mut missing = 0;
        for entry in walk(request.root, request.blocks.getter()) {
            let (path, mut entry) = entry?;
            if let Entry::File(file @ File { digest: None, .. }) = &mut entry {
                file.digest = cache.digest(&path, file)?;
                missing += u64::from(file.digest.is_none());
            }
            builder.push(&path, entry)?;
        }
        Ok((builder.finish()?.root, missing))
    })
}
