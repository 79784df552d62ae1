//! Saves a file of the target before a pass replaces, renames or removes it.
//!
//! The files of tagged versions and of a rule's restore points must be saved, or they stay. A pass that can be undone
//! also saves all other files. Where that fails it goes on without Fluvial's own files, but leaves other people's.

use std::sync::atomic::Ordering;

use fluvial_base::copies::own_names::RAW_KEYS;
use fluvial_base::manifest::Entry;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::read::lookup;
use fluvial_base::reporting::causes::chain;
use fluvial_stores::backend::raw_keys;
use fluvial_stores::error::TransferError;

use super::pass::Pass;
use super::steps::Owner;
use super::undoing::Undoing;
use crate::copy::job::Mode;
use crate::kept::{Keeper, Method, OldFile};
use crate::records::listing::Listed;

/// The directory under which displaced files have the objects whose keys are not valid paths, with their escaped names.
const ODD_KEYS: &str = ".odd-keys";

/// Whether an error says that the store will not let a file be saved, rather than that trying again may help.
fn prevents_saving(error: &TransferError) -> bool {
    use TransferError::{Blocks, Cancelled, CredentialsRefused, Journal, Manifest};
    !error.is_transient()
        && !matches!(
            error,
            Blocks { .. } | Cancelled { .. } | CredentialsRefused { .. } | Journal { .. } | Manifest { .. }
        )
}

impl Pass {
    /// Saves the target's file at `path` if an earlier version needs it, or the pass can be undone. Call this before
    /// the file is replaced, renamed or removed.
    ///
    /// `replacement` is the digest of the file that takes its place, if known.
    pub(crate) async fn set_aside(
        &self,
        path: &RelativePath,
        replacement: Option<Digest>,
        method: Method,
    ) -> Result<(), TransferError> {
        let Some(keeper) = &self.keeper else { return Ok(()) };
        let Some(row) = self.at_target.get(path)?.filter(|row| !row.entry.is_directory()) else { return Ok(()) };
        let record = self.journal.done_file(&self.job.id, path)?;
        let is_trusted = !self.job.rereads();
        let old = OldFile { copy: &*self.target, path, record: record.as_ref(), is_trusted, replacement, method };
        match &self.undoing {
            Some(undoing) => Box::pin(self.save_if_possible(keeper, undoing, old, &row)).await,
            None => Box::pin(keeper.set_aside(old, keeper.needed_at(path).await?)).await,
        }
    }

    /// Saves a file so that the pass can be undone. If that cannot be done, decides whether the file may go anyway.
    async fn save_if_possible(
        &self,
        keeper: &Keeper,
        undoing: &Undoing,
        old: OldFile<'_>,
        row: &Listed,
    ) -> Result<(), TransferError> {
        let why = if undoing.lacks_room.load(Ordering::Relaxed) {
            "the target has no room for both the old and the new files".to_owned()
        } else {
            match Box::pin(self.save(keeper, undoing, old, row)).await {
                Err(error) if prevents_saving(&error) => chain(&error),
                saved => return saved,
            }
        };
        Box::pin(keeper.set_aside(old, keeper.needed_by(undoing.required_roots.clone(), old.path).await?)).await?;
        if old.method == Method::Copy {
            return Ok(());
        }
        let is_foreign = match self.steps.owner(old.path)? {
            _ if self.has_selection => true,
            _ if undoing.settings.may_lose_foreign => false,
            Owner::Fluvial => false,
            Owner::Other => true,
            Owner::Unknown => match Box::pin(keeper.is_rewritten(old)).await {
                Err(error) if prevents_saving(&error) => true,
                is_rewritten => is_rewritten?,
            },
        };
        if is_foreign {
            let path = raw_keys::key_of(old.path).unwrap_or_else(|| old.path.to_string());
            let advice = if self.has_selection { "copy it yourself" } else { "--keep 0 replaces it for good" };
            return Err(TransferError::NotSetAside { path, why, advice });
        }
        undoing.count_unkept(why);
        Ok(())
    }

    /// Saves a file, and records it as displaced if no kept version has it.
    async fn save(
        &self,
        keeper: &Keeper,
        undoing: &Undoing,
        old: OldFile<'_>,
        row: &Listed,
    ) -> Result<(), TransferError> {
        let needed = keeper.needed_at(old.path).await?;
        // The contents stay at the target if they are only renamed, or if the store copies an equal object over them.
        let has_equal_source = || {
            let source_row = self.steps.writes.get(old.path)?.filter(|_| old.replacement.is_none());
            Ok::<_, TransferError>(source_row.is_some_and(|source_row| self.has_same_checksum(&source_row, row)))
        };
        if old.method == Method::Copy || has_equal_source()? {
            return keeper.set_aside(old, needed).await;
        }
        let raw_key = old.path.as_str().strip_prefix(RAW_KEYS).filter(|_| raw_keys::is_raw(old.path));
        if raw_key.is_some() && row.size() == 0 {
            return Ok(());
        }
        let Some(entry) = keeper.set_aside_any(old, needed).await? else { return Ok(()) };
        if entry.totals().bytes == 0 && self.is_in_previous_version(keeper, old.path, &entry) {
            return Ok(());
        }
        let odd_path = raw_key.and_then(|key| RelativePath::parse(&format!("{ODD_KEYS}{key}")).ok());
        self.journal.record_displaced((&undoing.area, undoing.run), odd_path.as_ref().unwrap_or(old.path), &entry)
    }

    /// Whether the mirror's last version is kept, and has this link or empty file. Those need only a manifest.
    fn is_in_previous_version(&self, keeper: &Keeper, path: &RelativePath, entry: &Entry) -> bool {
        let Mode::Mirror { previous: Some(root), .. } = self.job.mode else { return false };
        let Ok(Some(item)) = lookup(root, path, &self.blocks.getter()) else { return false };
        keeper.roots.contains(&root)
            && match (item.entry(), entry) {
                (Entry::File(file), Entry::File(_)) => file.size == 0,
                (previous, _) => previous == *entry,
            }
    }
}
