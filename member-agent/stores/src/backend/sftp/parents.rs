//! Remembers which paths at a server are real directories. A server follows the links in a path, and the protocol
//! cannot forbid that, so each parent is looked up before it is used.
//!
//! A link that somebody else puts in the place of a directory is noticed only after [`LIFETIME`].

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use fluvial_base::helpers::poison::Locked as _;

use super::error::{Result, if_present};
use super::session::Session;

const LIFETIME: Duration = Duration::from_secs(10);
const MAX_REMEMBERED: usize = 10_000;

/// The directories by their paths at the server, each with the time at which it was seen.
#[derive(Default)]
pub(super) struct Parents(Mutex<HashMap<String, Instant>>);

impl Parents {
    fn known(&self) -> MutexGuard<'_, HashMap<String, Instant>> {
        self.0.locked()
    }

    /// Records that a path is a real directory right now. A full cache is emptied first.
    pub(super) fn remember(&self, directory: &str) {
        let mut known = self.known();
        if known.len() >= MAX_REMEMBERED {
            known.clear();
        }
        known.insert(directory.to_owned(), Instant::now());
    }

    pub(super) fn forget(&self, directory: &str) {
        self.known().remove(directory);
    }

    /// Whether `path` is a symbolic link. A path that was recently seen to be a directory is not looked up again.
    pub(super) async fn is_link(&self, session: &Session, path: &str) -> Result<bool> {
        if self.known().get(path).is_some_and(|seen| seen.elapsed() < LIFETIME) {
            return Ok(false);
        }
        let Some(there) = if_present(session.lstat(path).await)? else { return Ok(false) };
        if there.is_directory() {
            self.remember(path);
        }
        Ok(there.is_link())
    }
}
