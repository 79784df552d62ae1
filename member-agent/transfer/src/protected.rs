//! The paths that no `file://` location may show or change: the files of this process's cloud identity, and its own keys and
//! state. Changing them is as bad as reading them, since a profile can name an endpoint, and a program to run.
//!
//! Invariant: a directory or link on the way to such a path is neither moved nor replaced, or the path would lead elsewhere.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use crate::credentials;
use crate::environment::Environment;

/// Why a path is refused.
pub const REASON: &str = "it is reserved for the agent's cloud identity or Fluvial's own state";
/// It has the variables of processes.
pub const PROC: &str = "/proc";

/// What [`add`] was given. Like the identity it belongs to the process, which under `fluvial up` has several agents and hubs.
static OWN: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// A path without links. Components that do not exist yet are taken literally.
#[must_use]
pub fn real_path(path: &Path) -> PathBuf {
    let there = path.ancestors().find_map(|part| Some((part.canonicalize().ok()?, path.strip_prefix(part).ok()?)));
    there.map_or_else(|| path.to_owned(), |(real, missing)| real.components().chain(missing.components()).collect())
}

/// A path as it is spelt before each link on its way is resolved, and after the last.
fn spellings(path: &Path) -> Vec<PathBuf> {
    if real_path(path) == path {
        return vec![path.to_owned()];
    }
    let resolved_up_to =
        |part: &Path| Some(real_path(part).components().chain(path.strip_prefix(part).ok()?.components()).collect());
    path.ancestors().filter_map(resolved_up_to).collect()
}

/// Protects a file or directory from now on, whether it exists or not.
pub fn add(path: &Path) {
    let spellings = spellings(&std::path::absolute(path).unwrap_or_else(|_| path.to_owned()));
    OWN.lock().unwrap_or_else(PoisonError::into_inner).extend(spellings);
}

/// A set of protected paths. Everything below them is protected too.
#[derive(Debug, Clone, Default)]
pub struct Protected(Arc<[PathBuf]>);

impl FromIterator<PathBuf> for Protected {
    fn from_iter<I: IntoIterator<Item = PathBuf>>(paths: I) -> Self {
        let mut sorted = Vec::from_iter(paths);
        sorted.sort();
        sorted.dedup_by(|path, above| path.starts_with(above));
        Self(sorted.into())
    }
}

impl Protected {
    /// All of this process, as absolute paths. It reads the files that name others.
    #[must_use]
    pub fn all() -> Self {
        let identity = credentials::files::all(&Environment::default(), std::env::home_dir().as_deref());
        let own = OWN.lock().unwrap_or_else(PoisonError::into_inner).clone();
        identity.iter().flat_map(|path| spellings(path)).chain(own).chain([PROC.into()]).collect()
    }

    /// Those in a directory, relative to it: the empty path if it is protected itself.
    #[must_use]
    pub fn inside(&self, directory: &Path) -> Self {
        let real = real_path(directory);
        let below = self.0.iter().filter_map(|path| Some(path.strip_prefix(&real).ok()?.to_owned()));
        below.chain(self.covers(&real).then(PathBuf::new)).collect()
    }

    /// The paths, of which none is below another.
    #[must_use]
    pub fn paths(&self) -> &[PathBuf] {
        &self.0
    }

    /// Whether a path is protected.
    #[must_use]
    pub fn covers(&self, path: &Path) -> bool {
        self.0.iter().any(|protected| path.starts_with(protected))
    }

    /// A protected path at, above or below `path`. If there is one, `path` must not be moved or replaced.
    #[must_use]
    pub fn overlap(&self, path: &Path) -> Option<&Path> {
        self.0.iter().map(PathBuf::as_path).find(|protected| path.starts_with(protected) || protected.starts_with(path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_protected_where_it_is_named_and_where_its_links_lead() {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join("dotfiles")).unwrap();
        std::os::unix::fs::symlink("dotfiles", home.path().join(".config")).unwrap();
        add(&home.path().join(".config/keys"));
        add(&home.path().join(".config/keys/one"));
        let inside = |directory: &str| Protected::all().inside(&home.path().join(directory));
        assert_eq!(inside("").paths(), [".config/keys", "dotfiles/keys"].map(PathBuf::from));
        assert!(inside(".config/keys/below").covers(Path::new("any")));
        assert!(!inside("").covers(Path::new(".config/keys2")) && inside("").overlap(Path::new(".config")).is_some());
    }
}
