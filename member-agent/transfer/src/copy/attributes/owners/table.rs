//! The table of owners: one object at the top of a copy in a bucket, which stores the owners of all entries.
//! Listings leave it out.
//!
//! It is compressed with zstd, with a checksum. Each line is a JSON array of a path and its [`Ownership`]. The empty
//! path is the top directory.

use std::fs::File as FsFile;
use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use fluvial_base::manifest::File;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::local::blocking;
use fluvial_stores::backend::owners::Ownership;
use fluvial_stores::backend::uploader::Uploader;
use fluvial_stores::backend::{Attributes, if_present, owners_table};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;

use super::collected;
use crate::copy::state::pass::Pass;
use crate::records::listing::{Listed, PAGE, Rows};

/// Bytes of the table that one request downloads.
const READ_STEP: u64 = 4 << 20;
/// The most bytes that are read as one line of the table. The longest path fits even if every character is escaped.
const MAX_LINE: u64 = 32 << 10;

/// A function that returns the ownership to store for a listed entry, or `None` to leave the entry out.
type Lookup = fn(&Pass, &Listed) -> Result<Option<Ownership>, TransferError>;

/// Wraps an I/O error of the temporary file that buffers the table.
fn scratch_failed(source: io::Error) -> TransferError {
    TransferError::Blocks { op: "buffer the owners", file: owners_table().to_string(), source }
}

/// Creates an anonymous temporary file beside the journal.
fn scratch(pass: &Pass) -> Result<FsFile, TransferError> {
    tempfile::tempfile_in(pass.journal.file().parent().unwrap_or(Path::new("."))).map_err(scratch_failed)
}

/// Downloads a source's table of owners, and stores its rows in the listing's database.
pub(super) async fn load(pass: &Arc<Pass>, mount: &OpenMount) -> Result<(), TransferError> {
    let path = owners_table();
    let Some(table_entry) = if_present(mount.backend.stat(&path).await)? else {
        let what = format!("{} has no owners, because no sync with --keep-owners has written it", mount.backend.name());
        return Err(TransferError::BadJob { what });
    };
    let size = table_entry.entry.totals().bytes;
    let file = Arc::new(scratch(pass)?);
    for offset in (0..size).step_by(READ_STEP as usize) {
        let data = mount.backend.read(&path, Some(&table_entry.tag), offset, READ_STEP.min(size - offset)).await?;
        let file = file.clone();
        blocking(move || file.write_all_at(&data, offset).map_err(scratch_failed)).await?;
    }
    let mount = mount.clone();
    pass.blocking(move |pass| decode(pass, &mount, &file)).await
}

/// Reads the compressed table of owners in `file`, and stores its rows under their paths in the dataset.
fn decode(pass: &Pass, mount: &OpenMount, file: &FsFile) -> Result<(), TransferError> {
    let damaged = |why: &dyn std::error::Error| TransferError::BadJob {
        what: format!(
            "{} in {} is damaged ({why}): sync to it with --keep-owners again",
            owners_table(),
            mount.backend.name()
        ),
    };
    let mut lines = BufReader::new(zstd::Decoder::new(file).map_err(scratch_failed)?);
    let mut rows = Vec::new();
    let mut line = String::new();
    while lines.by_ref().take(MAX_LINE).read_line(&mut line).map_err(|error| damaged(&error))? > 0 {
        let (path, ownership): (String, Ownership) = serde_json::from_str(&line).map_err(|error| damaged(&error))?;
        let path = if path.is_empty() { Ok(RelativePath::root()) } else { RelativePath::parse(&path) };
        rows.push((path.and_then(|path| mount.path.join_path(&path)).map_err(|error| damaged(&error))?, ownership));
        if rows.len() == PAGE {
            collected::put(&pass.listing, &std::mem::take(&mut rows))?;
        }
        line.clear();
    }
    collected::put(&pass.listing, &rows)
}

/// Writes the compressed table of owners into a temporary file. Returns that file, and its size and digest. `top` is
/// the ownership of the top directory.
fn encode(pass: &Pass, top: Option<Ownership>, lookup: Lookup) -> Result<(FsFile, File), TransferError> {
    let mut encoder = zstd::Encoder::new(scratch(pass)?, 0).map_err(scratch_failed)?;
    encoder.include_checksum(true).map_err(scratch_failed)?;
    let mut write_row = |path: &str, ownership: Ownership| {
        encoder.write_all(format!("{}\n", serde_json::json!([path, ownership])).as_bytes()).map_err(scratch_failed)
    };
    if let Some(top) = top {
        write_row("", top)?;
    }
    let mut rows = Rows::of(&pass.listing);
    while let Some(row) = rows.next()? {
        if let Some(ownership) = lookup(pass, &row)? {
            write_row(row.path.as_str(), ownership)?;
        }
    }
    let mut contents = encoder.finish().map_err(scratch_failed)?;
    contents.rewind().map_err(scratch_failed)?;
    let mut hasher = blake3::Hasher::new();
    hasher.update_reader(&contents).map_err(scratch_failed)?;
    let digest = Some(Digest::from_bytes(hasher.finalize().into()));
    Ok((contents, File { size: hasher.count(), mtime_ns: 0, mode: 0o600, digest }))
}

/// Uploads the table of owners to the target, and verifies it by reading it back. Does nothing if the target has an
/// identical table already.
pub(super) async fn store(
    pass: &Arc<Pass>,
    top_ownership: Option<Ownership>,
    lookup: Lookup,
) -> Result<(), TransferError> {
    let (contents, file) = pass.blocking(move |pass| encode(pass, top_ownership, lookup)).await?;
    let path = owners_table();
    if let Some(existing_table) = if_present(pass.target.stat(&path).await)?
        && existing_table.entry.totals().bytes == file.size
        && pass.digest_at(&pass.target, &path, &existing_table.tag, file.size).await? == file.digest
    {
        return Ok(());
    }
    let contents = Arc::new(contents);
    let read = move |offset: u64, length: u64| {
        let contents = contents.clone();
        blocking(move || {
            let mut data = vec![0; length as usize];
            contents.read_exact_at(&mut data, offset).map_err(scratch_failed)?;
            Ok(Bytes::from(data))
        })
    };
    let written = Uploader::new(pass.target.clone(), path.clone(), file, Attributes::default()).run(1, read).await?;
    let stored_digest = pass.digest_at(&pass.target, &path, &written.tag, file.size).await?;
    if stored_digest == file.digest { Ok(()) } else { Err(pass.mismatch(&path)) }
}
