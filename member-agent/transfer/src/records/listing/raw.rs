//! Handles the [`raw_keys`] in a listing: object keys that do not fit into a directory tree. They are stored as files
//! under escaped paths, which have no rows for their directories and are adjacent in path order.

use std::sync::Arc;

use fluvial_base::copies::file_report::{FileReason, ReportedFile};
use fluvial_base::copies::own_names::RAW_KEYS;
use fluvial_base::manifest::Entry;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::backend::objects::Objects;
use fluvial_stores::backend::{Found, Reader, Tag, raw_keys};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use rusqlite::params;

use super::{EMPTY_SHADOWED, Listed, Listing, PAGE};
use crate::records::statements::Statements as _;

/// The content types with which other tools mark an empty object without a final slash as a directory.
const DIRECTORY_TYPES: [&str; 2] = ["application/x-directory", "httpd/unix-directory"];
const CONCURRENT_LOOKUPS: usize = 32;

/// The SQL condition for the rows of raw keys in a table with the column `key`, which takes [`bounds`] as parameters.
pub(crate) const WITHIN: &str = "key > ?1 AND key < ?2";

/// The sort keys between which the rows of all raw keys lie.
pub(crate) fn bounds() -> [Vec<u8>; 2] {
    [0, 1].map(|byte| [RAW_KEYS.as_bytes(), &[byte]].concat())
}

/// Makes all these backends list their raw keys (keys that do not fit into a tree). Does nothing unless each of them is
/// a bucket that this machine reaches directly.
pub(crate) fn allow<'a>(backends: impl IntoIterator<Item = &'a Arc<dyn Reader>>) {
    let buckets: Option<Vec<_>> = backends.into_iter().map(|backend| Objects::behind(&**backend)).collect();
    buckets.into_iter().flatten().for_each(Objects::allow_raw_keys);
}

/// Returns the name under which a left-out raw key is reported, which is normally the unescaped key.
///
/// A key that itself looks like an escaped path stays escaped, because storing the report would decode it again.
fn name_in_report(path: &RelativePath) -> String {
    raw_keys::key_of(path).filter(|key| !raw_keys::is_raw(key)).unwrap_or_else(|| path.to_string())
}

impl Listing {
    /// Returns the path in the dataset of an entry that its source lists below the reserved directory `RAW_KEYS`.
    ///
    /// If this listing takes no raw keys, the entry really has that reserved name. It is then left out with the result
    /// `None`, and reported unless it is a directory.
    pub(super) fn place_raw(&self, mount: &RelativePath, found: &Found) -> Result<Option<RelativePath>, TransferError> {
        let path = raw_keys::mounted(mount, &found.path).filter(|_| self.has_raw_keys);
        if path.is_none() && !found.entry.is_directory() {
            let why = format!("Fluvial reserves the name {RAW_KEYS} at the top of a source");
            // The name is escaped, or the report would decode it.
            let name = raw_keys::path_of(mount.join_path(&found.path).unwrap_or_else(|_| found.path.clone()).as_str());
            self.report(&ReportedFile::new(name.as_ref().unwrap_or(&found.path), FileReason::Unsupported, why))?;
        }
        Ok(path)
    }

    /// Up to a page of the raw keys after `after`.
    pub(crate) fn raw_page(&self, after: Option<&RelativePath>) -> Result<Vec<Listed>, TransferError> {
        let [first, end] = bounds();
        let sql = format!(
            "SELECT path, kind, size, mtime, mode, target, tag, mount, digest FROM entries
             WHERE {WITHIN} ORDER BY key LIMIT {PAGE}"
        );
        self.query_all("read listing", &sql, [after.map_or(first, RelativePath::sort_key), end], super::listed)
    }

    /// Counts the raw keys with this ending in `table`, which is a table of this listing's database or a subquery.
    pub(crate) fn count_raw_in(&self, table: &str, ending: &str) -> Result<u64, TransferError> {
        let sql = format!("SELECT COUNT(*) FROM {table} WHERE {WITHIN} AND path GLOB '*' || ?3");
        let [first, end] = bounds();
        self.query_one("read listing", &sql, params![first, end, ending], |row| row.get(0).map(i64::cast_unsigned))
    }

    /// Looks up an object key that is listed as a raw key, that is, under its escaped path.
    pub(crate) fn get_raw(&self, key: &str) -> Result<Option<Listed>, TransferError> {
        raw_keys::path_of(key).map_or(Ok(None), |path| self.get(&path))
    }

    /// Whether the listing has a directory's marker, the object `DIRECTORY/`, as a raw key.
    pub(crate) fn has_marker(&self, directory: &RelativePath) -> Result<bool, TransferError> {
        Ok(self.get_raw(&format!("{directory}/"))?.is_some())
    }

    /// Whether `directory` or one of its ancestors has the same name as an object. Such an object is listed as a raw
    /// key. False for `None`.
    pub(crate) fn is_below_shadowed(&self, directory: Option<RelativePath>) -> Result<bool, TransferError> {
        for above in std::iter::successors(directory, RelativePath::parent) {
            if self.get_raw(above.as_str())?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Updates the listing with the result of looking up the raw key at `path`; `None` means that the key is gone.
    ///
    /// If the key is a directory's marker, the directory is updated too. Returns `false` if a full listing is needed,
    /// because a file and a directory may have the same name.
    pub(crate) fn enter_raw(&self, path: &RelativePath, found: Option<Found>) -> Result<bool, TransferError> {
        let directory = raw_keys::marked_directory(path);
        if raw_keys::shadowed_path(path).is_some() || self.is_below_shadowed(directory.clone())? {
            return Ok(false);
        }
        let was_listed = self.get(path)?.is_some();
        let exists = found.is_some();
        match found {
            Some(Found { path, entry, tag }) => self.put(&[Listed { path, entry, tag, mount: 0 }])?,
            None => self.remove(path)?,
        }
        // The tree changes only if a directory's marker has appeared or disappeared.
        let Some(directory) = directory.filter(|_| exists != was_listed) else { return Ok(true) };
        for ancestor in std::iter::successors(Some(directory.clone()), RelativePath::parent) {
            if self.get(&ancestor)?.is_some_and(|row| !row.entry.is_directory()) {
                return Ok(false);
            }
        }
        // Only a directory with a marker has a tag.
        let tag = Tag(if exists { "marked" } else { "" }.to_owned());
        self.imply_above(&directory)?;
        self.put(&[Listed { path: directory.clone(), entry: Entry::DIRECTORY, tag, mount: 0 }])?;
        self.prune_above(&format!("{directory}/")).map(|()| true)
    }

    /// Takes a key, which need not be a valid path, out of the report if its row has this message.
    pub(crate) fn withdraw_report(&self, key: &str, message: &str) -> Result<(), TransferError> {
        let sql = "DELETE FROM reported WHERE path = ?1 AND message = ?2";
        self.execute("write report", sql, [key, message])
    }

    /// Takes a raw key out of the listing, and reports it as left out.
    pub(crate) fn leave_out_raw(&self, path: &RelativePath, why: &str) -> Result<(), TransferError> {
        self.remove(path)?;
        self.clear_report(path)?;
        self.report(&ReportedFile::new(name_in_report(path), FileReason::Unsupported, why))
    }

    /// Whether a raw key is reported as left out.
    pub(crate) fn has_left_out(&self, path: &RelativePath) -> Result<bool, TransferError> {
        let sql = "SELECT 1 FROM reported WHERE path = ?1 AND reason = 'Unsupported'";
        self.exists("read report", sql, [name_in_report(path)])
    }

    /// Adds the raw keys of another listing.
    pub(crate) fn add_raw_of(&self, other: &Self) -> Result<(), TransferError> {
        let mut page = other.raw_page(None)?;
        while let Some(last) = page.last() {
            self.put(&page)?;
            page = other.raw_page(Some(&last.path))?;
        }
        Ok(())
    }

    /// Adds to the report the entries that another listing has left out.
    pub(crate) fn add_left_out_of(&self, other: &Self) -> Result<(), TransferError> {
        let mut page = other.reported_after(FileReason::Unsupported, "", PAGE as u32)?;
        while let Some(last) = page.last() {
            page.iter().try_for_each(|file| self.report(file))?;
            page = other.reported_after(FileReason::Unsupported, &last.path, PAGE as u32)?;
        }
        Ok(())
    }

    /// Removes from the report each empty object that has the name of a directory, if its content type shows that it is
    /// only that directory's marker. A copy in a folder loses nothing without it.
    pub(crate) async fn excuse_typed_markers(&self, mounts: &[OpenMount]) -> Result<(), TransferError> {
        let mut cursor = String::new();
        loop {
            let page = self.reported_after(FileReason::Unsupported, &cursor, PAGE as u32)?;
            let Some(last_file) = page.last() else { return Ok(()) };
            cursor.clone_from(&last_file.path);
            let empty_objects = page.iter().filter(|file| file.message == EMPTY_SHADOWED);
            let paths = empty_objects.filter_map(|file| RelativePath::parse(&file.path).ok());
            let lookups: Vec<_> = paths.map(|path| self.excuse_typed_marker(mounts, path)).collect();
            stream::iter(lookups).buffer_unordered(CONCURRENT_LOOKUPS).try_collect::<()>().await?;
        }
    }

    /// Removes one object from the report if its content type marks it as a directory.
    async fn excuse_typed_marker(&self, mounts: &[OpenMount], path: RelativePath) -> Result<(), TransferError> {
        let Some(mount) = self.get(&path)?.and_then(|row| mounts.get(row.mount)) else { return Ok(()) };
        let content_type = match mount.backend.attributes(&mount.below(&path)).await {
            Err(error) if error.is_transient() => return Err(error),
            attributes => attributes.ok().and_then(|attributes| attributes.content_type).unwrap_or_default(),
        };
        if DIRECTORY_TYPES.iter().any(|known| content_type.starts_with(known)) {
            self.clear_report(&path)?;
        }
        Ok(())
    }
}
