//! Asks for the metadata of one object.

use fluvial_base::manifest::{Entry, RelativePath};

use super::{LINK_LIMIT, S3Backend, entry_of, is_link, size_of, tag_of};
use crate::TransferError;
use crate::backend::types::{Found, check_link};

impl S3Backend {
    /// An object with its own metadata, or only with what a listing has.
    pub(super) async fn look_up(&self, path: &RelativePath, as_listed: bool) -> Result<Found, TransferError> {
        let key = self.key_to_read(path).await?;
        let head = self.client.head(&key, path.as_str()).await?;
        let size =
            size_of(&head).ok_or_else(|| self.bad_entry(path.as_str(), "the server does not report its size"))?;
        let entry = if as_listed || !is_link(&head) {
            entry_of(&head, size, as_listed)
        } else if size > LINK_LIMIT {
            return Err(self.bad_entry(path.as_str(), "it is marked as a link but too long to be one"));
        } else {
            self.link(path, &self.client.get(&key, path.as_str(), &head.etag(), 0, size).await?)?
        };
        Ok(Found { entry, path: path.clone(), tag: tag_of(&head, size) })
    }

    /// Parses a symlink object's body.
    pub(super) fn link(&self, path: &RelativePath, body: &[u8]) -> Result<Entry, TransferError> {
        let target = std::str::from_utf8(body)
            .map_err(|_| self.bad_entry(path.as_str(), "the target of the link is not UTF-8"))?;
        check_link(path, target).map_err(|why| self.bad_entry(path.as_str(), why))?;
        Ok(Entry::Symlink { target: target.to_owned() })
    }
}
