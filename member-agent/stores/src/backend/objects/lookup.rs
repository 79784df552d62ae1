//! Answers single questions about a tree, such as what a scan would find at one path, without listing all of it.

use fluvial_base::copies::claim::DIRECTORY;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{DIRECTORY_MODE, Entry};

use super::Objects;
use super::names::padded;
use crate::backend::Reader;
use crate::backend::key_ranges::KeyRange;
use crate::backend::types::{Found, Tag, if_present, is_hidden};
use crate::error::TransferError;

/// How many keys are listed at first to find out whether a directory exists.
const FEW_KEYS: usize = 16;

/// What is at a path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lookup {
    Found(Found),
    Absent,
    /// Only a full listing can tell.
    Unknown,
}

/// Whether the version `tag` of an object was uploaded at `time_ns`. Always false for other backends than buckets.
///
/// A first scan records the upload time of an object that it has not looked up. If the object has a stored time, that
/// differs from the record although the object is unchanged.
pub async fn was_uploaded_at(
    backend: &dyn Reader,
    path: &RelativePath,
    tag: &Tag,
    time_ns: i64,
) -> Result<bool, TransferError> {
    // Such a scan records whole seconds.
    let Some(objects) = Objects::behind(backend).filter(|_| time_ns % 1_000_000_000 == 0) else { return Ok(false) };
    match objects.object(path).await {
        Ok(object) => Ok(object.modified_ns == time_ns && object.tag() == *tag),
        Err(TransferError::NotFound { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}

impl Objects {
    /// Whether the tree takes more than one request to list.
    pub async fn has_several_pages(&self) -> Result<bool, TransferError> {
        Ok(!self.page(KeyRange::all(&self.client.prefix), self.dialect.page).await?.next.is_empty())
    }

    /// Whether a Storage at or above the prefix may have the claim of a copy that overlaps it. That takes one request
    /// for each level of the prefix. Claims that the credentials may not list do not count.
    pub async fn may_overlap_a_copy(&self) -> Result<bool, TransferError> {
        let prefix = self.client.prefix.as_str();
        let depths: Vec<_> = std::iter::once(0).chain(prefix.match_indices('/').map(|(at, _)| at + 1)).collect();
        for depth in depths {
            let (storage, own_path) = prefix.split_at(depth);
            let claims = format!("{storage}{DIRECTORY}/claims/");
            let page = match self.page(KeyRange::all(&claims), self.dialect.page).await {
                Ok(page) => page,
                Err(error) if error.is_transient() => return Err(error),
                Err(_) => continue,
            };
            let has_overlap = page
                .objects
                .iter()
                .filter_map(|object| object.key.strip_prefix(claims.as_str())?.strip_suffix("claim.json"))
                .any(|path| path.starts_with(own_path) || own_path.starts_with(path));
            if has_overlap || !page.next.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Looks up a path other than the root. What the source's filter leaves out is absent.
    pub async fn look_up(&self, path: &RelativePath) -> Result<Lookup, TransferError> {
        let object = async { if self.lists_key(path.as_str()) { if_present(self.stat(path).await) } else { Ok(None) } };
        let (object, has_contents) = futures::join!(object, self.has_keys_below(path));
        Ok(match (has_contents?, object) {
            // The scan decides between a file and a directory of the same name.
            (Some(true), Ok(Some(found))) if !found.entry.is_directory() => Lookup::Unknown,
            (None, _) => Lookup::Unknown,
            // A policy may refuse to say that an object is missing, so the directory does not depend on that answer.
            (Some(true), _) => {
                let mode = self.directory_mode(path).await?.unwrap_or(DIRECTORY_MODE);
                Lookup::Found(Found { path: path.clone(), entry: Entry::Directory { mode }, tag: Tag(String::new()) })
            }
            (Some(false), object) => match object? {
                // An empty directory of a store with real directories.
                Some(found) if found.entry.is_directory() => Lookup::Unknown,
                Some(found) => Lookup::Found(found),
                None => Lookup::Absent,
            },
        })
    }

    /// Whether a listing has an entry for a key, which is given without the prefix.
    fn lists_key(&self, key: &str) -> bool {
        !is_hidden(key)
            && self.selector.selects_key(key)
            && RelativePath::parse(key.strip_suffix('/').unwrap_or(key)).is_ok()
            && (self.dialect.has_padded_keys || padded(&format!("{}{key}", self.client.prefix)).is_none())
    }

    /// Whether a listing has a marker for a directory, or anything in it. `None` if its first page does not tell.
    async fn has_keys_below(&self, directory: &RelativePath) -> Result<Option<bool>, TransferError> {
        if self.selector.skips(directory.as_str(), true) {
            return Ok(Some(false));
        }
        for most in [FEW_KEYS, self.dialect.page] {
            let page = self.page(KeyRange::all(&self.marker(directory)), most).await?;
            let has_entry = page.objects.iter().any(|object| self.lists_key(self.client.below(&object.key)));
            if has_entry || page.next.is_empty() {
                return Ok(Some(has_entry));
            }
        }
        Ok(None)
    }
}
