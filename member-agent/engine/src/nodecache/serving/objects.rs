//! Finds a bucket's objects in the cache, for writable mounts, which show the bucket as it is now and not a version.
//!
//! Equal sizes and times prove nothing here, because programs can set the times of the files they write. A cached file
//! stands in for a bucket's object only if it was read from an object with the same tag, or if the tag is the MD5 of
//! its contents.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use fluvial_base::manifest::path::RelativePath;
use md5::{Digest as _, Md5};

use super::open::{OpenedObject, Opener, open_as, open_complete};
use crate::engine::{Contents, EngineError, OpenFile};
use crate::nodecache::blocking::blocking;
use crate::nodecache::config::PART_BYTES;
use crate::nodecache::state::Shared;

/// Opens a file of a dataset's main version if it has the contents of the bucket's object with this size and tag.
/// Implements [`crate::engine::Engine::open_object`].
pub(in crate::nodecache) async fn open(
    shared: &Arc<Shared>,
    uid: &str,
    path: &RelativePath,
    size: u64,
    tag: &str,
) -> Result<Option<OpenFile>, EngineError> {
    let main_root = shared.fetch.mounts().get(uid).and_then(|versions| Some(versions.first()?.root));
    let Some(root) = main_root else { return Ok(None) };
    let opened = open_as(shared, uid, root, path, Opener::Reader).await?;
    let source_tag = opened.tag().await?;
    let OpenedObject { object, file, .. } = opened;
    if file.size != size {
        return Ok(None);
    }
    // A download of the very same source version can be used as it is. Any other file must be complete, so that its tag
    // can be compared below.
    let complete_file = match &file.contents {
        Contents::Filling(..) if source_tag.as_deref() == Some(tag) => return Ok(Some(file)),
        // The tag of a small file is known only once it has been read.
        Contents::Filling(_, filling) if size <= PART_BYTES => {
            filling.fill(0, size).await?;
            open_complete(shared, uid, root, path).await?
        }
        Contents::Complete(_) => Some(file),
        Contents::Filling(..) | Contents::Uncached(_) => None,
    };
    let Some(complete_file) = complete_file else { return Ok(None) };
    let shared = shared.clone();
    let tag = tag.to_owned();
    blocking("open", move || Ok(has_tag(&shared, &object, &complete_file, &tag)?.then_some(complete_file))).await
}

/// Whether a complete cached file has the contents that `tag` identifies. If `tag` looks like an MD5 and the recorded
/// tag does not, the file's MD5 is computed and recorded.
fn has_tag(shared: &Shared, object: &str, open: &OpenFile, tag: &str) -> Result<bool, EngineError> {
    let recorded = shared.store.lock().index.tag_of(object)?;
    let Contents::Complete(file) = &open.contents else { return Ok(false) };
    if !could_be_md5(tag) || recorded.as_deref().is_some_and(could_be_md5) {
        return Ok(recorded.as_deref() == Some(tag));
    }
    let failed = |source| EngineError::Io { op: "read", file: object.to_owned(), source };
    let computed = md5_tag(file, open.size).map_err(failed)?;
    shared.store.lock().index.set_tag(object, &computed)?;
    Ok(computed == tag)
}

/// Whether the ETag in a tag (`ETAG-SIZE`) has the form of an MD5 digest. The ETag of a multipart upload does not,
/// because it ends with the number of parts.
fn could_be_md5(tag: &str) -> bool {
    tag.rsplit_once('-').is_some_and(|(etag, _)| etag.len() == 32 && etag.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// Computes the tag `MD5-SIZE` that a bucket gives a file which is uploaded in one piece.
fn md5_tag(file: &File, size: u64) -> io::Result<String> {
    let mut hasher = Md5::new();
    let mut buffer = vec![0; size.min(PART_BYTES) as usize];
    for offset in (0..size).step_by(PART_BYTES as usize) {
        let part = &mut buffer[..(size - offset).min(PART_BYTES) as usize];
        file.read_exact_at(part, offset)?;
        hasher.update(part);
    }
    Ok(format!("{:032x}-{size}", u128::from_be_bytes(hasher.finalize().into())))
}
