//! Records in-flight multipart uploads in the staging directory, so that a successor can abort them after a crash.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fs, io};

use serde::{Deserialize, Serialize};

use crate::write::staging::create_private_directory;

/// An in-flight multipart upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unfinished {
    /// The write target's index within the mount.
    #[serde(rename = "home")]
    pub target: usize,
    /// The path of the file being uploaded.
    pub path: String,
    /// The store's upload id.
    pub upload: String,
}

/// The on-disk record of an upload, deleted on drop.
pub struct UploadRecord(PathBuf);

impl UploadRecord {
    /// Leaves the record on disk, for the next mount process.
    pub fn keep(self) {
        std::mem::forget(self);
    }
}

impl Drop for UploadRecord {
    fn drop(&mut self) {
        // A leftover record only causes a harmless abort of a finished upload.
        let _ = fs::remove_file(&self.0);
    }
}

/// The records of one mount's uploads.
pub struct UploadRecords {
    directory: PathBuf,
    next: AtomicU64,
}

impl UploadRecords {
    /// Opens and empties the mount's private directory, returning the unfinished uploads recorded there.
    pub fn open(directory: &Path) -> io::Result<(Self, Vec<Unfinished>)> {
        create_private_directory(directory)?;
        let mut unfinished = Vec::new();
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            // Skip partially written records: no part had been uploaded yet.
            if let Ok(upload) = serde_json::from_slice(&fs::read(&path)?) {
                unfinished.push(upload);
            }
            fs::remove_file(&path)?;
        }
        Ok((Self { directory: directory.to_owned(), next: AtomicU64::new(1) }, unfinished))
    }

    /// Records an in-flight upload.
    pub fn record(&self, upload: &Unfinished) -> io::Result<UploadRecord> {
        create_private_directory(&self.directory)?;
        let path = self.directory.join(format!("{}.upload", self.next.fetch_add(1, Ordering::Relaxed)));
        fs::write(&path, serde_json::to_vec(upload)?)?;
        Ok(UploadRecord(path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::write::staging::Staging;

    #[test]
    fn recovery_finds_only_unfinished_uploads() {
        let folder = tempfile::tempdir().unwrap();
        let (records, _) = UploadRecords::open(folder.path()).unwrap();
        let upload = |upload: &str| Unfinished { target: 1, path: "a/b".into(), upload: upload.into() };
        drop(records.record(&upload("finished")).unwrap());
        records.record(&upload("killed")).unwrap().keep();
        let _file = Staging::new(folder.path(), 100).file().unwrap();
        fs::write(folder.path().join("9.upload"), "{\"home\": 1, \"pa").unwrap();

        let (_, unfinished) = UploadRecords::open(folder.path()).unwrap();

        assert_eq!(unfinished, [upload("killed")]);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
    }
}
