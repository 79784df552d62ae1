//! The interface that directories and object stores share as targets of writes.

use std::io::{self, ErrorKind};

use bytes::Bytes;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_macros::dyn_async;
use fluvial_model::datasets::writes::{Kind, Listed, NewFile};
use fluvial_stores::backend::check_link;

use crate::reconciler::report::problem;

/// A directory or object store on which the hub's calls are carried out. The methods correspond to
/// [`fluvial_model::datasets::writes::Call`].
#[dyn_async]
pub(super) trait Target: Send + Sync {
    async fn stat(&self, path: RelativePath) -> Result<Kind, Problem>;
    async fn list(&self, path: RelativePath) -> Result<Vec<Listed>, Problem>;
    async fn read(&self, path: RelativePath, tag: String, offset: u64, length: u32) -> Result<Bytes, Problem>;
    async fn create(&self, path: RelativePath, new: NewFile) -> Result<Box<dyn Draft>, Problem>;
    async fn make_directory(&self, path: RelativePath) -> Result<(), Problem>;
    async fn remove(&self, path: RelativePath) -> Result<(), Problem>;
    async fn rename(&self, from: RelativePath, to: RelativePath) -> Result<(), Problem>;
}

/// A file that is being written, and is not visible to readers yet.
#[dyn_async]
pub(super) trait Draft: Send {
    /// Appends at `offset`, which is the size so far.
    async fn append(&mut self, offset: u64, data: Bytes) -> Result<(), Problem>;
    /// Makes the file durable and visible.
    async fn commit(&mut self, size: u64) -> Result<(), Problem>;
    async fn discard(&mut self) -> Result<(), Problem>;
}

/// How many entries are searched for links before a directory is moved, within the timeout of one call.
const MAX_SEARCHED: usize = 10_000;

/// Refuses a rename after which a symbolic link would lead out of the source, because every later scan would then fail.
///
/// In a directory that is moved, only about `MAX_SEARCHED` entries are searched for such links.
pub(super) async fn check_links(target: &dyn Target, from: &RelativePath, to: &RelativePath) -> Result<(), Problem> {
    // Only a move closer to the root can make a relative link climb out of the source.
    if to.depth() >= from.depth() || to.is_root() {
        return Ok(());
    }
    let mut unchecked_entries = vec![(from.clone(), to.clone(), target.stat(from.clone()).await?)];
    let mut searched_count = 0;
    while let Some((from, to, kind)) = unchecked_entries.pop() {
        match kind {
            Kind::Symlink { target } if check_link(&from, &target).is_ok() => {
                check_link(&to, &target)
                    .map_err(|why| problem(Reason::Invalid, format!("at {:?}, {why}", to.as_str())))?;
            }
            Kind::Directory if searched_count < MAX_SEARCHED => {
                let entries = target.list(from.clone()).await?;
                searched_count += entries.len();
                let child_move =
                    |entry: Listed| Some((from.join(&entry.name).ok()?, to.join(&entry.name).ok()?, entry.kind));
                unchecked_entries.extend(entries.into_iter().filter_map(child_move));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Converts an I/O error to a problem. Clients convert these reasons back into error numbers.
pub(super) fn io_problem(error: impl Into<io::Error>) -> Problem {
    let error: io::Error = error.into();
    let reason = match error.kind() {
        kind if kind == ErrorKind::NotADirectory || error.raw_os_error() == Some(nix::libc::ELOOP) => {
            return problem(Reason::NotADirectory, "a file or a symbolic link is where a directory is needed");
        }
        ErrorKind::NotFound => return problem(Reason::NotFound, "there is no such file or directory"),
        ErrorKind::AlreadyExists => return problem(Reason::AlreadyExists, "it exists"),
        ErrorKind::IsADirectory => Reason::IsADirectory,
        ErrorKind::DirectoryNotEmpty => Reason::NotEmpty,
        ErrorKind::CrossesDevices => Reason::CrossDevice,
        ErrorKind::PermissionDenied => Reason::AccessDenied,
        ErrorKind::ReadOnlyFilesystem => Reason::ReadOnly,
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Reason::NoSpace,
        ErrorKind::StaleNetworkFileHandle => Reason::SourceChanged,
        ErrorKind::InvalidInput | ErrorKind::InvalidFilename => Reason::Invalid,
        _ => Reason::Internal,
    };
    problem(reason, error.to_string())
}

/// The ancestor directories of a path, from its parent up to and including the root.
pub(super) fn parents(path: &RelativePath) -> impl Iterator<Item = RelativePath> + use<> {
    std::iter::successors(path.parent(), RelativePath::parent)
}
