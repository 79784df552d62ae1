//! Finds out cheaply whether a Storage answers, and whether copies in it still have any file.
//!
//! Invariant: nothing is written. If the file that the last health check found in a copy is still there, the copy costs
//! one request and no listing.

use std::time::Duration;

use fluvial_base::copies::storage_check::CheckedCopy;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, Totals};
use fluvial_stores::access::location::{Access, Location};
use fluvial_stores::backend::{Detail, Found, Reader};
use fluvial_stores::error::TransferError;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::sync::mpsc;

use crate::gate::claims::UNMOUNTED;

/// How long one request may take. The backend's own retries take longer, and would only delay reporting an outage.
const TIMEOUT: Duration = Duration::from_secs(5);
const CONCURRENCY: usize = 8;

/// Awaits a request, and treats a timeout as an outage.
///
/// # Errors
/// Returns the request's own error, or [`TransferError::Unreachable`] for the backend `name` after a timeout.
pub async fn in_time<T>(
    name: &str,
    request: impl Future<Output = Result<T, TransferError>>,
) -> Result<T, TransferError> {
    let late = |_| TransferError::Unreachable {
        op: "read",
        backend: name.to_owned(),
        why: format!("no answer within {TIMEOUT:?}"),
    };
    tokio::time::timeout(TIMEOUT, request).await.map_err(late)?
}

/// The first file that a listing shows.
async fn any_file(backend: &dyn Reader) -> Result<Option<RelativePath>, TransferError> {
    let (sender, mut entries) = mpsc::channel::<Found>(1);
    let first = async move {
        while let Some(found) = entries.recv().await {
            if !found.entry.is_directory() {
                return Some(found.path);
            }
        }
        None
    };
    match tokio::join!(backend.list(Detail::Tags, sender), first) {
        (_, Some(path)) => Ok(Some(path)),
        (Ok(()) | Err(TransferError::NotFound { .. }), None) => Ok(None),
        (Err(error), None) => Err(error),
    }
}

/// Counts the files and links that a listing shows, and their bytes. `None` if that takes longer than [`TIMEOUT`].
async fn count_files(backend: &dyn Reader) -> Result<Option<Totals>, TransferError> {
    let (sender, mut entries) = mpsc::channel::<Found>(1024);
    let count = async move {
        let mut totals = Totals::default();
        while let Some(Found { entry, .. }) = entries.recv().await {
            totals.files += u64::from(!entry.is_directory());
            totals.bytes += if let Entry::File(file) = entry { file.size } else { 0 };
        }
        totals
    };
    let listing = async { tokio::join!(backend.list(Detail::Tags, sender), count) };
    let Ok((listed, totals)) = tokio::time::timeout(TIMEOUT, listing).await else { return Ok(None) };
    listed.map(|()| Some(totals))
}

/// Looks for any file in a copy, and returns the copy with `file` set to it, or to `None` if it is empty. The file from
/// the last check is tried first, which saves a listing.
async fn check_copy(storage: &Location, root: &dyn Reader, copy: CheckedCopy) -> Result<CheckedCopy, TransferError> {
    let known = copy.file.as_ref().map(|file| format!("{}/{file}", copy.path));
    if let Some(path) = known.and_then(|path| RelativePath::parse(path.trim_start_matches('/')).ok()) {
        match in_time(root.name(), root.stat(&path)).await {
            Ok(_) => return Ok(copy),
            Err(error) if error.is_transient() => return Err(error),
            Err(_) => {}
        }
    }
    let uri = format!("{}/{}", storage.uri.trim_end_matches('/'), copy.path);
    let backend = Location { uri: uri.trim_end_matches('/').to_owned(), ..storage.clone() }.open_in_place()?;
    let file = in_time(root.name(), any_file(&*backend)).await?;
    let totals = if file.is_some() && copy.totals.is_some() { count_files(&*backend).await? } else { None };
    Ok(CheckedCopy { file: file.map(|path| path.to_string()), totals, ..copy })
}

/// Checks that a Storage answers, and looks for any file in each of its `copies`. Returns the copies with `file` set to
/// the file that was found, or to `None`.
///
/// # Errors
/// Fails if the Storage does not answer or refuses access. Also fails if it is a folder without any file, which
/// suggests an unmounted volume.
pub async fn check_copies(storage: &Location, copies: Vec<CheckedCopy>) -> Result<Vec<CheckedCopy>, TransferError> {
    let root = storage.open_in_place()?;
    if copies.is_empty() {
        return match in_time(root.name(), root.probe(Access::Read)).await {
            Ok(()) | Err(TransferError::NotFound { .. }) => Ok(copies),
            Err(error) => Err(error),
        };
    }
    let checks: Vec<_> = copies.into_iter().map(|copy| check_copy(storage, &*root, copy)).collect();
    let checked_copies: Vec<CheckedCopy> = stream::iter(checks).buffered(CONCURRENCY).try_collect().await?;
    if root.capabilities().has_directories()
        && checked_copies.iter().all(|copy| copy.file.is_none())
        && in_time(root.name(), any_file(&*root)).await?.is_none()
    {
        return Err(storage.bad(UNMOUNTED));
    }
    Ok(checked_copies)
}

#[cfg(test)]
mod tests {
    use super::*;

    // A Storage and its copies are `Unreachable` while the Storage does not answer, or while its folder is empty, which
    // is how an unmounted volume looks. The copies count again when the Storage is back.
    #[tokio::test]
    async fn a_missing_copy_is_told_from_a_missing_volume() {
        let directory = tempfile::tempdir().unwrap();
        let storage = Location::new(format!("file://{}", directory.path().display()));
        std::fs::create_dir_all(directory.path().join("here/below")).unwrap();
        std::fs::create_dir_all(directory.path().join("emptied/below")).unwrap();
        std::fs::write(directory.path().join("here/below/new"), "1").unwrap();
        let copies = || {
            ["here", "emptied", "gone"].map(|path| CheckedCopy {
                path: path.into(),
                file: Some("old".into()),
                totals: None,
            })
        };
        let files: Vec<_> =
            check_copies(&storage, copies().into()).await.unwrap().into_iter().map(|copy| copy.file).collect();
        assert_eq!(files, [Some("below/new".to_owned()), None, None]);
        std::fs::remove_dir_all(directory.path().join("here")).unwrap();
        assert!(check_copies(&storage, copies().into()).await.unwrap_err().to_string().contains("mount its volume"));
    }
}
