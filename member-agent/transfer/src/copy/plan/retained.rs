//! Entries that a pass leaves at the target although the source's listing lacks them: those that a filter excludes or
//! the source leaves out, and all of them if the pass must not delete.
//!
//! They leave the mirror's manifest, which remains that of the source. They stay in the journal, so that a later pass
//! can remove them, or need not transfer them again.

use std::sync::Arc;

use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::read::lookup;
use fluvial_base::storage::source_filter::Matcher;
use fluvial_stores::backend::raw_keys;
use fluvial_stores::error::TransferError;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::copy::job::Mode;
use crate::copy::state::pass::Pass;
use crate::gate::Permit;
use crate::kept::Method;
use crate::records::listing::Listed;

pub(crate) const FOREIGN: &str = "Fluvial did not put it at the target, so it stays";
/// The directory that `fsck` keeps at the top of a volume. It is neither removed nor reported.
pub(crate) const LOST_AND_FOUND: &str = "lost+found";

/// Tracks the entries that stay at the target although the source lacks them. It must be given entries in path order.
pub(crate) struct Retained<'a> {
    pass: &'a Pass,
    filters: Vec<(&'a RelativePath, Matcher)>,
    /// The directories around the current entry whose removal is planned.
    leaving: Vec<RelativePath>,
}

impl<'a> Retained<'a> {
    /// Compiles the job's filters, and sorts them so that the most deeply mounted source comes first.
    pub(crate) fn new(pass: &'a Pass) -> Result<Self, TransferError> {
        let mut filters = Vec::new();
        for (top, filter) in &pass.job.filters {
            filters.push((top, filter.compile().map_err(|error| TransferError::BadJob { what: error.to_string() })?));
        }
        filters.sort_by_key(|(top, _)| std::cmp::Reverse(top.depth()));
        Ok(Self { pass, filters, leaving: Vec::new() })
    }

    /// Whether a filter excludes this entry of the target. The filter that applies is that of the most deeply mounted
    /// source that contains the entry.
    pub(crate) fn is_excluded(&self, target_row: &Listed) -> bool {
        if let Some(key) = raw_keys::key_of(&target_row.path) {
            return self.excludes_key(&key);
        }
        let is_directory = target_row.entry.is_directory();
        let source = self.filters.iter().find_map(|(top, matcher)| Some((target_row.path.strip_prefix(top)?, matcher)));
        source.is_some_and(|(path, matcher)| {
            matcher.skips(path.as_str(), is_directory) || !matcher.includes(path.as_str(), is_directory)
        })
    }

    /// Whether a filter excludes this key, using the filter of the most deeply mounted source that contains it. The key
    /// need not be a valid path, and ends with a slash for a directory marker.
    pub(crate) fn excludes_key(&self, key: &str) -> bool {
        let is_marker = key.ends_with('/');
        let source = self.filters.iter().find_map(|(top, matcher)| Some((raw_keys::key_below(top, key)?, matcher)));
        source.is_some_and(|(key, matcher)| {
            let name = key.trim_end_matches('/');
            matcher.skips(name, is_marker) || !matcher.includes(name, is_marker)
        })
    }

    /// Notes that the removal of a directory is planned, so that `add` can cancel it if an entry inside has to stay.
    pub(crate) fn note_removal(&mut self, directory: &RelativePath) {
        self.leaving.retain(|above| directory.strip_prefix(above).is_some());
        self.leaving.push(directory.clone());
    }

    /// Keeps an entry at the target, and cancels the planned removal of the directories above it.
    pub(crate) fn add(&mut self, target_row: &Listed) -> Result<(), TransferError> {
        let Pass { job, steps, blocks, undoing, .. } = self.pass;
        for above in self.leaving.drain(..).filter(|above| target_row.path.strip_prefix(above).is_some()) {
            steps.cancel_removal(&above)?;
        }
        // If the previous version may have this file, plan to save it for the earlier versions that the mirror keeps,
        // because the new manifest will not have it. For undoing a pass, it is enough that the file stays.
        if let Mode::Mirror { previous: Some(root), .. } = job.mode
            && undoing.as_ref().map_or(job.keep.is_some(), |undoing| !undoing.required_roots.is_empty())
            && !matches!(lookup(root, &target_row.path, &blocks.getter()), Ok(None))
        {
            steps.retain(&target_row.path)?;
        }
        Ok(())
    }
}

/// Saves a copy of each file that stays at the target but leaves its manifest. Readers of earlier versions look for
/// such a file only among the saved files.
pub(crate) async fn set_aside(pass: &Arc<Pass>, _: &Permit) -> Result<(), TransferError> {
    let mut after = None;
    loop {
        let page = pass.steps.retained(after.as_ref())?;
        let Some(last) = page.last() else { return Ok(()) };
        after = Some(last.clone());
        let saves: Vec<_> = page.iter().map(|path| pass.set_aside(path, None, Method::Copy)).collect();
        stream::iter(saves).buffer_unordered(pass.job.streams).try_collect::<()>().await?;
    }
}
