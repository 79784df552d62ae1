//! Reads a table in path order, a page at a time. Several cursors side by side join their tables without a lookup for
//! each row.

use std::cmp::Ordering;

use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::error::TransferError;

/// How many entries are read or written together. A page takes a few hundred KiB.
pub(crate) const PAGE: usize = 1000;

pub(crate) trait HasPath {
    fn path(&self) -> &RelativePath;
}

/// Reads up to [`PAGE`] rows after a path.
type ReadPage<'a, T> = Box<dyn Fn(Option<&RelativePath>) -> Result<Vec<T>, TransferError> + Send + 'a>;

pub(crate) struct Cursor<'a, T> {
    read: ReadPage<'a, T>,
    page: std::vec::IntoIter<T>,
    last: Option<RelativePath>,
    ended: bool,
}

impl<'a, T: HasPath> Cursor<'a, T> {
    /// Creates a cursor that starts after the path `last`, or at the beginning, and fetches its pages with `read`.
    pub(crate) fn new(
        last: Option<RelativePath>,
        read: impl Fn(Option<&RelativePath>) -> Result<Vec<T>, TransferError> + Send + 'a,
    ) -> Self {
        Self { read: Box::new(read), page: Vec::new().into_iter(), last, ended: false }
    }

    /// Reads the next page if the current one is used up. A short page is the last.
    fn fill(&mut self) -> Result<(), TransferError> {
        if self.page.len() == 0 && !self.ended {
            let page = (self.read)(self.last.as_ref())?;
            self.ended = page.len() < PAGE;
            self.last = page.last().map(|row| row.path().clone());
            self.page = page.into_iter();
        }
        Ok(())
    }

    pub(crate) fn next(&mut self) -> Result<Option<T>, TransferError> {
        self.fill()?;
        Ok(self.page.next())
    }

    /// The row at `path`, if there is one. Paths must be asked for in order.
    pub(crate) fn seek(&mut self, path: &RelativePath) -> Result<Option<T>, TransferError> {
        self.seek_past(path, |_| Ok(()))
    }

    /// Advances to `path`, and returns the row there, if any. The rows before it are passed to `skipped`.
    pub(crate) fn seek_past(
        &mut self,
        path: &RelativePath,
        mut skipped: impl FnMut(T) -> Result<(), TransferError>,
    ) -> Result<Option<T>, TransferError> {
        loop {
            self.fill()?;
            match self.page.as_slice().first().map(|row| row.path().cmp(path)) {
                Some(Ordering::Less) => self.page.next().map_or(Ok(()), &mut skipped)?,
                Some(Ordering::Equal) => return Ok(self.page.next()),
                Some(Ordering::Greater) | None => return Ok(None),
            }
        }
    }
}
