//! Distinguishes the temporary files that a crash has left in a directory tree from those of uploads in progress.

use std::collections::{HashMap, HashSet};
use std::sync::{Mutex, MutexGuard};

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::path::RelativePath;

use super::types::Tag;

/// What a backend knows of the temporary files in its tree. The id of an upload is the name of its file.
#[derive(Default)]
pub(super) struct Temporaries(Mutex<Known>);

#[derive(Default)]
struct Known {
    /// The temporary files that listings have seen, each with the tag that it had when it was first seen.
    listed: HashMap<RelativePath, Tag>,
    /// The uploads that were begun or continued here, and have not ended.
    uploads: HashSet<String>,
}

impl Temporaries {
    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.locked()
    }

    /// Records a temporary file that a listing has found. If it was seen before, its first tag is kept.
    pub(super) fn saw(&self, path: RelativePath, tag: Tag) {
        self.known().listed.entry(path).or_insert(tag);
    }

    /// Marks an upload as in progress, so that its temporary file is not taken for abandoned.
    pub(super) fn began(&self, upload: &str) {
        self.known().uploads.insert(upload.to_owned());
    }

    pub(super) fn ended(&self, upload: &str) {
        self.known().uploads.remove(upload);
    }

    /// Removes and returns the listed temporary files that belong to no running upload: those in `directory`, or all if
    /// it is `None`.
    ///
    /// The caller must compare each tag before deleting, because a file that has changed is still being written by
    /// somebody else.
    pub(super) fn take_abandoned(&self, directory: Option<&RelativePath>) -> Vec<(RelativePath, Tag)> {
        let Known { listed, uploads } = &mut *self.known();
        let is_abandoned = |path: &RelativePath| {
            (directory.is_none() || path.parent().as_ref() == directory)
                && path.name().is_some_and(|name| !uploads.contains(name))
        };
        listed.extract_if(|path, _| is_abandoned(path)).collect()
    }

    /// Removes and returns all temporary files that listings have seen, including those of running uploads.
    pub(super) fn take_listed(&self) -> Vec<RelativePath> {
        std::mem::take(&mut self.known().listed).into_keys().collect()
    }
}
