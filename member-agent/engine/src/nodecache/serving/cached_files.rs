//! Lists the locations of cached files, so that mounts and local programs can open them without asking the agent.

use std::fs::File;
use std::io::{self, BufWriter, Seek as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::path::RelativePath;

use crate::cached_file::CachedFile;
use crate::engine::EngineError;
use crate::nodecache::storing::ranges::PathRanges;
use crate::nodecache::storing::store::{self, Store};

/// The number of files listed at a time. The index is unlocked between pages, so that readers are not blocked.
const PAGE: u32 = 1024;

/// Writes the path, size and location of each of a version's cached files to an unnamed file, for
/// [`crate::engine::Engine::locations`]. Also marks them as just opened, which delays their eviction.
pub(in crate::nodecache) fn write(store: &Store, uid: &str, root: Root) -> Result<File, EngineError> {
    let directory = store.index_directory();
    let io_error = |source: io::Error| EngineError::Io {
        op: "list cached files in",
        file: directory.display().to_string(),
        source,
    };
    let mut table = BufWriter::new(tempfile::tempfile_in(directory).map_err(io_error)?);
    let mut last_path = String::new();
    loop {
        let page = {
            let inner = store.lock();
            let key = inner.index.prepared(uid, root, &last_path)?.key;
            let page = inner.index.files_below(&key, &PathRanges::new(&[]), &last_path, PAGE)?;
            let Some((last, _)) = page.last() else { break };
            inner.index.mark_range_opened(&key, &last_path, &last.path, store::now())?;
            last_path.clone_from(&last.path);
            page
        };
        for (file, tier) in page {
            // A file without a tier is not cached.
            let Some(tier) = tier else { continue };
            let location = std::path::absolute(store::object_path(Path::new(&tier), &file.object)).map_err(io_error)?;
            write!(table, "\0\0{}\0{}\0", file.path, file.bytes).map_err(io_error)?;
            table.write_all(location.as_os_str().as_bytes()).map_err(io_error)?;
        }
    }
    table.rewind().map_err(io_error)?;
    table.into_inner().map_err(|error| io_error(error.into_error()))
}

/// Returns the location of each path whose file is fully cached, for [`crate::engine::Engine::locate`]. If
/// `marks_opened` is set, also updates the files' last open times.
pub(in crate::nodecache) fn find(
    store: &Store,
    uid: &str,
    root: Root,
    paths: &[RelativePath],
    marks_opened: bool,
) -> Result<Vec<Option<CachedFile>>, EngineError> {
    let inner = store.lock();
    let now = store::now();
    let mut locations = Vec::new();
    let mut just_opened = Vec::new();
    for path in paths {
        let Some((file, Some((tier, last_opened)))) = inner.index.openable(uid, root, path.as_str())?.file else {
            locations.push(None);
            continue;
        };
        let location = std::path::absolute(tier).ok().zip(file.object.parse().ok());
        locations.push(location.map(|(tier, object)| CachedFile { tier, object }));
        if marks_opened && now - last_opened > store::OPEN_TIME_GRANULARITY {
            just_opened.push(file.object);
        }
    }
    if !just_opened.is_empty() {
        inner.index.opened(&just_opened, now)?;
    }
    Ok(locations)
}
