//! Writes and reads the metadata files that a snapshot holds beside the dataset's files: its entry, digests and report.

use std::fs::File;
use std::io::{BufRead as _, BufReader, BufWriter, Seek as _, Write as _};
use std::path::Path;
use std::sync::Arc;

use fluvial_base::copies::file_report::{self, FileReason, ReportedFile, Summary};
use fluvial_base::manifest::Selection;
use fluvial_base::manifest::hash::{Digest, Root};
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::read::{ReadError, walk};
use fluvial_stores::error::TransferError;
use fluvial_transfer::records::blocks::BlockStore;
use rustic_core::repofile::SnapshotFile;

use crate::BackupError;
use crate::entry::{Dataset, Entry};
use crate::repository::Repository;
use crate::tree::Indexed;

const DIGEST_BYTES: usize = 32;
const REPORT: &str = "report.jsonl";

/// A local file that goes into a snapshot.
pub(crate) struct CatalogFile {
    pub(crate) name: &'static str,
    pub(crate) size: u64,
    pub(crate) contents: File,
}

/// Writes the metadata files for a snapshot of the manifest `root` to the directory `scratch`, and returns them in name
/// order.
///
/// They hold the dataset's entry, the digest of each file and, if it has rows, the report.
pub(crate) fn write(
    scratch: &Path,
    entry: &Entry,
    root: Root,
    report: &Summary,
    blocks: &BlockStore,
) -> Result<Vec<CatalogFile>, BackupError> {
    let text = serde_json::to_vec_pretty(entry).map_err(|error| TransferError::Build { why: error.to_string() })?;
    let digests = walk(root, blocks.getter())
        .filter_map(|step| step.map(|(_, entry)| entry.digest().map(|digest| *digest.as_bytes())).transpose());
    let mut files = vec![spool(scratch, "dataset.json", [Ok(text)])?, spool(scratch, "digests", digests)?];
    if let Ok(rows) = report.rows_root.parse() {
        files.push(spool(scratch, REPORT, file_report::read(rows, blocks.getter()))?);
    }
    Ok(files)
}

/// Writes `pieces` to the file `name` in `scratch`, and opens it for reading.
fn spool<T: AsRef<[u8]>>(
    scratch: &Path,
    name: &'static str,
    pieces: impl IntoIterator<Item = Result<T, ReadError>>,
) -> Result<CatalogFile, BackupError> {
    let path = scratch.join(name);
    let failed = |error| BackupError::file("write a catalog file", &path, error);
    let mut file = BufWriter::new(File::create(&path).map_err(failed)?);
    for piece in pieces {
        let piece = piece.map_err(|source| TransferError::Manifest { op: "back up", source })?;
        file.write_all(piece.as_ref()).map_err(failed)?;
    }
    file.flush().map_err(failed)?;
    Ok(CatalogFile {
        name,
        size: file.stream_position().map_err(failed)?,
        contents: File::open(&path).map_err(failed)?,
    })
}

/// Copies a snapshot's report of the files that it lacks into `blocks`, and returns the report's summary.
///
/// Keeps only the rows that concern `paths`, or all rows if `paths` is empty. The summary is empty if the snapshot has
/// no report.
pub(crate) fn saved_report(
    repository: &Repository,
    indexed: &Indexed,
    snapshot: &SnapshotFile,
    dataset: &Dataset,
    paths: &[RelativePath],
    blocks: &BlockStore,
) -> Result<Summary, BackupError> {
    const OP: &str = "read the report of a snapshot";
    let Ok(node) = indexed.node_from_path(snapshot.tree, &dataset.catalog().join(REPORT)) else {
        // There is no report, unless the lookup failed in the backend. `settle` returns the error in that case.
        return repository.stop.settle(Ok(Summary::default()));
    };
    let scratch = blocks.scratch()?;
    let path = scratch.path().join(REPORT);
    let file_error = |error| BackupError::file(OP, &path, error);
    repository.convert_error(OP, indexed.dump(&node, &mut File::create(&path).map_err(file_error)?))?;
    let selection = Selection::new(paths);
    let parse_if_selected = |line: String| {
        // A row that cannot be parsed is reported as a missing file.
        let row = serde_json::from_str(&line).unwrap_or_else(|_| ReportedFile::new("", FileReason::Missing, &line));
        RelativePath::parse(&row.path).ok().is_none_or(|path| selection.intersects(&path)).then_some(row)
    };
    let lines = BufReader::new(File::open(&path).map_err(file_error)?).lines();
    let rows = lines.filter_map(|line| line.map(parse_if_selected).map_err(file_error).transpose());
    let write_result = file_report::write(rows, |_, bytes| Ok(blocks.put(&bytes).map(drop)?));
    Ok(write_result
        .map_err(|error| TransferError::Build { why: fluvial_base::reporting::causes::chain(&error) })?
        .unwrap_or_default())
}

/// Reads the file digests that are stored in a snapshot, in path order.
pub(crate) struct SavedDigests {
    indexed: Arc<Indexed>,
    file: rustic_core::vfs::OpenFile,
    backend: String,
    offset: usize,
    page: bytes::Bytes,
}

impl SavedDigests {
    /// Opens the file `digests` among a snapshot's metadata files. `backend` names the repository in errors.
    pub(crate) fn open(
        indexed: &Arc<Indexed>,
        snapshot: &SnapshotFile,
        dataset: &Dataset,
        backend: &str,
    ) -> Result<Self, BackupError> {
        let convert_error = |error| BackupError::library("read the digests of a snapshot", backend, &error);
        let node = indexed.node_from_path(snapshot.tree, &dataset.catalog().join("digests"));
        let file =
            indexed.open_file(&node.map_err(|error| convert_error(*error))?).map_err(|error| convert_error(*error))?;
        Ok(Self { indexed: indexed.clone(), file, backend: backend.to_owned(), offset: 0, page: bytes::Bytes::new() })
    }

    /// The digest of the next file; `None` at the end.
    pub(crate) fn next(&mut self) -> Result<Option<Digest>, BackupError> {
        const PAGE: usize = 2048 * DIGEST_BYTES;
        if self.page.is_empty() {
            let read = self.indexed.read_file_at(&self.file, self.offset, PAGE);
            self.page =
                read.map_err(|error| BackupError::library("read the digests of a snapshot", &self.backend, &error))?;
            self.offset += self.page.len();
        }
        let length = DIGEST_BYTES;
        if self.page.len() < length {
            return Ok(None);
        }
        let digest = <[u8; 32]>::try_from(self.page.split_to(length).as_ref());
        Ok(digest.ok().map(Digest::from_bytes))
    }
}
