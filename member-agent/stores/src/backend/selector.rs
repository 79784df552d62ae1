//! Applies a source's [`Selection`](crate::access::location::Selection) to its listings.
//!
//! A backend asks [`Selector::skips`] before it inspects, enters or reports a name, and passes what it finds through a
//! [`Pass`].

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use fluvial_base::manifest::path::RelativePath;
use fluvial_base::storage::source_filter::Matcher;
use tokio::sync::mpsc;

use super::raw_keys;
use super::types::Found;
use crate::access::location::Location;
use crate::error::TransferError;

/// How many entries may wait between a backend's listing and the filter.
const QUEUE: usize = 256;

struct Rules {
    source: String,
    matcher: Matcher,
    has_include: bool,
    nested: Vec<RelativePath>,
}

/// A compiled selection. The default selects everything.
#[derive(Clone, Default)]
pub(super) struct Selector(Option<Arc<Rules>>);

impl Selector {
    pub(super) fn of(location: &Location) -> Result<Self, TransferError> {
        let filter = &location.selection.filter;
        let nested = &location.selection.nested;
        if filter.is_empty() && nested.is_empty() {
            return Ok(Self::default());
        }
        let nested: Result<_, _> = nested.iter().map(|path| RelativePath::parse(path)).collect();
        Ok(Self(Some(Arc::new(Rules {
            source: location.redacted(),
            matcher: filter.compile().map_err(|error| location.bad(error.to_string()))?,
            has_include: !filter.include.is_empty(),
            nested: nested.map_err(|error| location.bad(error.to_string()))?,
        }))))
    }

    /// Whether the patterns exclude a path; see [`Matcher::skips`].
    pub(super) fn skips(&self, path: &str, is_directory: bool) -> bool {
        self.0.as_ref().is_some_and(|rules| rules.matcher.skips(path, is_directory))
    }

    /// Whether the patterns exclude an object key, given without the prefix of the source. A final `/` marks a
    /// directory.
    pub(super) fn skips_key(&self, key: &str) -> bool {
        self.skips(key.trim_end_matches('/'), key.ends_with('/'))
    }

    /// Whether the patterns select an object key, which need not be a valid path. A directory marker is selected only
    /// if they select its directory as a whole.
    pub(super) fn selects_key(&self, key: &str) -> bool {
        let includes = |rules: &Arc<Rules>| rules.matcher.includes(key.trim_end_matches('/'), key.ends_with('/'));
        !self.skips_key(key) && self.0.as_ref().is_none_or(includes)
    }

    /// Whether there are `include` patterns, so that a directory is listed only if something in it is selected.
    pub(super) fn has_include(&self) -> bool {
        self.0.as_ref().is_some_and(|rules| rules.has_include)
    }

    /// Creates the state with which the filter follows one listing.
    pub(super) fn pass(&self) -> Pass {
        Pass { rules: self.0.clone(), held: HashMap::new(), needed: HashSet::new() }
    }

    /// Runs `list`, and sends the selected entries to `output`.
    pub(super) async fn select<F: Future<Output = Result<(), TransferError>>>(
        &self,
        output: mpsc::Sender<Found>,
        list: impl FnOnce(mpsc::Sender<Found>) -> F,
    ) -> Result<(), TransferError> {
        if self.0.is_none() {
            return Box::pin(list(output)).await;
        }
        let (unfiltered_sender, mut unfiltered_entries) = mpsc::channel::<Found>(QUEUE);
        let mut pass = self.pass();
        let forward_selected = async move {
            while let Some(entry) = unfiltered_entries.recv().await {
                let selected = if raw_keys::is_raw(&entry.path) {
                    // An escaped key has already been filtered by its real key, and has no parent directories.
                    vec![entry]
                } else if self.skips(entry.path.as_str(), entry.entry.is_directory()) {
                    continue;
                } else {
                    pass.offer(entry)?
                };
                for entry in selected {
                    if output.send(entry).await.is_err() {
                        return Ok(());
                    }
                }
            }
            Ok(())
        };
        futures::future::try_join(Box::pin(list(unfiltered_sender)), forward_selected).await.map(drop)
    }
}

/// The state of one listing. With `include`, a directory is listed only if it matches or holds something that does.
/// Memory is bounded by the directories of the tree, not by its files.
pub(super) struct Pass {
    rules: Option<Arc<Rules>>,
    /// Directories in which nothing is selected so far.
    held: HashMap<RelativePath, Found>,
    /// Directories in which something is selected. A store may list them after their contents.
    needed: HashSet<RelativePath>,
}

impl Pass {
    /// Takes an entry that is not excluded, and returns the entries to list now. A directory that `include` does not
    /// match is held back until something inside it is listed.
    pub(super) fn offer(&mut self, found: Found) -> Result<Vec<Found>, TransferError> {
        if found.entry.is_directory()
            && self.rules.as_ref().is_some_and(|rules| !rules.matcher.includes(found.path.as_str(), true))
            && !self.needed.contains(&found.path)
        {
            self.held.insert(found.path.clone(), found);
            return Ok(Vec::new());
        }
        self.keep(found)
    }

    /// Lists an entry unconditionally: returns it, after any parent directories that were held back. Fails if it
    /// collides with another source that is nested in this one.
    pub(super) fn keep(&mut self, found: Found) -> Result<Vec<Found>, TransferError> {
        let Some(rules) = &self.rules else { return Ok(vec![found]) };
        // An entry collides if it is a non-directory at or above the path of a nested source, or lies below that path.
        let collides = |nested_path: &&RelativePath| match nested_path.strip_prefix(&found.path) {
            Some(_) => !found.entry.is_directory(),
            None => found.path.strip_prefix(nested_path).is_some(),
        };
        if let Some(nested_path) = rules.nested.iter().find(collides) {
            return Err(TransferError::BadEntry {
                backend: rules.source.clone(),
                name: found.path.as_str().escape_debug().to_string(),
                why: format!(
                    "it collides with the source at /{nested_path}; exclude it, or give that source another path"
                ),
            });
        }
        // The other source provides this directory, with its own mode.
        if rules.nested.contains(&found.path) {
            return Ok(Vec::new());
        }
        let mut entries = Vec::new();
        if rules.has_include {
            let parents = std::iter::successors(found.path.parent(), RelativePath::parent);
            let newly_needed = parents.take_while(|parent| self.needed.insert(parent.clone()));
            entries.extend(newly_needed.filter_map(|parent| self.held.remove(&parent)));
            entries.reverse();
        }
        entries.push(found);
        Ok(entries)
    }
}
