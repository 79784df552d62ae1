//! A directory tree on a server. It runs calls on the tree's paths, and repeats a call on a new connection if its
//! connection is lost.

use std::sync::Arc;

use fluvial_base::manifest::path::RelativePath;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};

use super::error::{Error, if_possible, if_present};
use super::parents::Parents;
use super::place::{Place, join};
use super::pool::Pool;
use crate::backend::calls::Calls;
use crate::backend::transport::http::retried;
use crate::error::TransferError;

/// How many directories are processed at once.
pub(super) const CONCURRENT_DIRECTORIES: usize = 32;
/// How many entries of one directory are processed at once.
pub(super) const CONCURRENT_ENTRIES: usize = 64;

pub(super) struct Tree {
    /// The tree's name in messages.
    pub(super) name: String,
    /// The tree's path at the server. It is absolute, or begins with `.` and is relative to the home directory.
    pub(super) root: String,
    pub(super) pool: Arc<Pool>,
    pub(super) calls: Calls,
    pub(super) parents: Arc<Parents>,
}

impl Tree {
    pub(super) fn full(&self, path: &RelativePath) -> String {
        join(&self.root, path.as_str())
    }

    /// Runs a call on a path, with retries. Fails without running it if a parent directory is a link.
    pub(super) fn run<'a, T: Send + 'static, F: Future<Output = Result<T, Error>> + Send + 'static>(
        &'a self,
        op: &'static str,
        path: &'a RelativePath,
        call: impl FnOnce(Place) -> F + Clone + Send + Sync + 'static,
    ) -> BoxFuture<'a, Result<T, TransferError>> {
        self.run_listed(op, path, move |at| async move {
            at.check_parents().boxed().await?;
            call(at).await
        })
    }

    /// Runs a call on a path, with retries, but without checking its parents for links, because a walk has just seen
    /// them.
    ///
    /// An attempt runs to its end even if the caller is dropped, so that it leaves no open handle.
    pub(super) fn run_listed<'a, T: Send + 'static, F: Future<Output = Result<T, Error>> + Send + 'static>(
        &'a self,
        op: &'static str,
        path: &'a RelativePath,
        call: impl FnOnce(Place) -> F + Clone + Send + Sync + 'static,
    ) -> BoxFuture<'a, Result<T, TransferError>> {
        let failed = move |error: Error| error.at(op, &self.name, path.as_str());
        let attempt = move || {
            let call = call.clone();
            async move {
                let (session, permit) = self.pool.lease().await.map_err(failed)?;
                let parents = self.parents.clone();
                let call = call(Place { session, path: path.clone(), full: self.full(path), parents });
                let call = call.inspect(move |_| drop(permit));
                self.calls.finish(call.boxed()).await.ok_or(TransferError::Cancelled { op })?.map_err(failed)
            }
        };
        retried(attempt).boxed()
    }

    /// Removes the tree level by level: the files on the way down, the directories on the way up. It follows no link.
    pub(super) async fn remove_all(&self) -> Result<(), TransferError> {
        let mut levels = Vec::new();
        let mut level = vec![RelativePath::root()];
        while !level.is_empty() {
            let calls = stream::iter(level.clone())
                .map(|path| async move { self.run_listed("remove", &path, remove_files).await });
            let next_level = calls.buffer_unordered(CONCURRENT_DIRECTORIES).try_concat().await?;
            levels.push(std::mem::replace(&mut level, next_level));
        }
        while let Some(level) = levels.pop() {
            let calls =
                stream::iter(level).map(|path| async move {
                    self.run_listed("remove", &path, |place| async move {
                        place.session.remove_directory(&place.full).await
                    })
                    .await
                });
            calls.buffer_unordered(CONCURRENT_DIRECTORIES).try_collect::<()>().await?;
        }
        Ok(())
    }
}

/// Removes the files and links in a directory, and returns its subdirectories. If the path is itself a link, removes
/// only the link.
async fn remove_files(place: Place) -> Result<Vec<RelativePath>, Error> {
    let Place { session, path, full, parents } = &place;
    parents.forget(full);
    let Some(path_stat) = if_present(session.lstat(full).await)? else { return Ok(Vec::new()) };
    if path_stat.is_link() {
        return session.remove_file(full.as_bytes()).await.map(|()| Vec::new());
    } else if !path_stat.is_directory() {
        return Err(Error::NotADirectory);
    } else if path_stat.mode & 0o700 != 0o700 {
        // The owner needs full access to the directory in order to empty it.
        if_possible(session.set_stat(full, path_stat.permissions() | 0o700, None).await)?;
    }
    let mut directories = Vec::new();
    let mut files = Vec::new();
    for (name, stat) in session.read_directory(full).await? {
        if stat.is_directory() {
            directories.extend(str::from_utf8(&name).ok().and_then(|name| path.join(name).ok()));
        } else if !name.contains(&b'/') {
            files.push(name);
        }
    }
    let remove = |name: Vec<u8>| async move { session.remove_file(&[full.as_bytes(), b"/", &name].concat()).await };
    stream::iter(files).map(remove).buffer_unordered(CONCURRENT_ENTRIES).try_collect::<()>().await?;
    Ok(directories)
}
