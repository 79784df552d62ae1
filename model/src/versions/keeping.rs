//! ③ Whether the bytes of a tagged version outlast changes of its sources.

use crate::kinds::Dataset;
use crate::kinds::dataset::history::Version;

/// What a tag can promise.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Keeping {
    /// The names of the Storages that have the bytes.
    Kept(Vec<String>),
    /// Not known yet, and what that waits for.
    Pending(String),
    /// Why not, and what to do.
    NotKept(String),
}

#[must_use]
pub fn keeping(dataset: &Dataset, version: &Version) -> Keeping {
    let homes = dataset.status.iter().flat_map(|status| &status.homes);
    let storages: Vec<_> = homes.filter(|home| home.holds(&version.root)).map(|home| home.storage.clone()).collect();
    if storages.is_empty() {
        return Keeping::NotKept("no Storage has a copy of it".to_owned());
    }
    Keeping::Kept(storages)
}
