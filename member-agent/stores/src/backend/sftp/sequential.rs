//! Uploads to a server that writes a file only once, from its start and through one handle, as gateways to object
//! stores do.
//!
//! Such an upload lasts as long as its connection. After any failure it is gone, and the file starts over.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};

use fluvial_base::helpers::poison::Locked as _;

use super::error::{Error, Result, if_possible};
use super::place::Place;
use super::session::{Handle, Open};

/// Whether the server needs sequential uploads. It is tested by writing a temporary file out of order, because some
/// servers refuse the second write and others lose the first.
pub(super) async fn is_needed(at: &Place, temporary: &str) -> Result<bool> {
    at.create(temporary, b"1").await?;
    let file = at.sibling(temporary);
    let trial = async {
        at.put_part(temporary, 2, b"3").await?;
        at.put_part(temporary, 1, b"2").await?;
        at.session.open(&file, Open::Read).await?.read(0, 3).await
    };
    let read = if_possible(trial.await)?;
    if_possible(at.session.remove_file(file.as_bytes()).await)?;
    Ok(read.is_none_or(|read| read != "123"))
}

/// The open file of each upload, and its length.
#[derive(Clone, Default)]
pub(super) struct OpenUploads(Arc<Mutex<HashMap<String, (Handle, u64)>>>);

impl OpenUploads {
    fn all(&self) -> MutexGuard<'_, HashMap<String, (Handle, u64)>> {
        self.0.locked()
    }

    /// Removes an upload from the map and returns its open file. Fails with `NoSuchUpload` if it is unknown, or if
    /// `length` is given and differs from the bytes written.
    pub(super) fn take(&self, upload: &str, length: Option<u64>) -> Result<Handle> {
        let open = self.all().remove(upload).filter(|(_, written)| length.is_none_or(|length| length == *written));
        Ok(open.ok_or(Error::NoSuchUpload)?.0)
    }

    /// Appends a part. The file is created only with the first part, so that no file is held open while its upload
    /// waits for its turn.
    pub(super) async fn append(&self, at: &Place, upload: &str, offset: u64, data: &[u8]) -> Result<()> {
        let out = if offset == 0 {
            // Remove any file left by an attempt whose connection broke, because the server cannot open it again.
            if_possible(at.session.remove_file(at.sibling(upload).as_bytes()).await)?;
            at.open_new(upload).await?
        } else {
            self.take(upload, Some(offset))?
        };
        out.write(offset, data).await?;
        self.all().insert(upload.to_owned(), (out, offset + data.len() as u64));
        Ok(())
    }
}
