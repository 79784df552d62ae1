//! Trees of incompressible files, in a directory or a bucket.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use fluvial_tests::machines::line::Line;
use fluvial_tests::servers::memory_s3::MemoryS3;
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::steps::{file_uri, s3_options_at};
use fluvial_tests::tree;

use super::settings::BUCKET;

const SMALL: usize = 16 << 10;

/// One end of a copy.
pub(super) enum Place<'a> {
    Folder(PathBuf),
    /// A prefix in the in-memory S3 server, reached through a simulated line.
    Prefix(&'a MemoryS3, &'a Line, &'a str),
    /// A prefix in MinIO, reached through a simulated line.
    Minio(&'a Minio, &'a Line, &'a str),
}

impl Place<'_> {
    /// The place's URI, followed by the options that `fluvial` needs for it.
    pub(super) fn arguments(&self) -> Vec<String> {
        match self {
            Self::Folder(folder) => vec![file_uri(folder)],
            Self::Minio(minio, line, prefix) => {
                [vec![format!("s3://{BUCKET}/{prefix}")], s3_options_at(minio, &line.endpoint())].concat()
            }
            Self::Prefix(_, line, prefix) => {
                [vec![format!("s3://{BUCKET}/{prefix}")], MemoryS3::options(&line.endpoint())].concat()
            }
        }
    }

    fn write(&self, path: &str, data: &[u8]) -> Result<()> {
        match self {
            Self::Folder(folder) => {
                let file = folder.join(path);
                fs::create_dir_all(file.parent().unwrap_or(folder))?;
                fs::write(&file, data).with_context(|| format!("writing {}", file.display()))?;
            }
            Self::Prefix(store, _, prefix) => store.put_object(BUCKET, &format!("{prefix}/{path}"), data),
            Self::Minio(minio, _, prefix) => minio.put_object(BUCKET, &format!("{prefix}/{path}"), data),
        }
        Ok(())
    }

    fn read(&self, path: &str) -> Result<Bytes> {
        match self {
            Self::Folder(folder) => fs::read(folder.join(path)).ok().map(Bytes::from),
            Self::Prefix(store, _, prefix) => store.get_object(BUCKET, &format!("{prefix}/{path}")),
            Self::Minio(minio, _, prefix) => Some(minio.get_object(BUCKET, &format!("{prefix}/{path}")).into()),
        }
        .with_context(|| format!("{} lacks {path}", self.arguments()[0]))
    }

    /// Creates the place if necessary, and empties it.
    pub(super) fn clear(&self) -> Result<()> {
        match self {
            Self::Folder(folder) if folder.exists() => {
                fs::remove_dir_all(folder).and_then(|()| fs::create_dir(folder))?
            }
            Self::Folder(folder) => fs::create_dir(folder)?,
            Self::Prefix(store, _, prefix) => store.remove(BUCKET, prefix),
            // MinIO has no index besides its directories, so deleting the directory is enough.
            Self::Minio(minio, _, prefix) => {
                let folder = minio.dir().join(BUCKET).join(prefix);
                if folder.exists() {
                    fs::remove_dir_all(folder)?;
                }
            }
        }
        Ok(())
    }

    /// Appends a byte to the first file, so that even tools that compare only sizes notice the change.
    pub(super) fn change_one(&self) -> Result<()> {
        let path = Workload::path(0);
        self.write(&path, &[&self.read(&path)?[..], b"+"].concat())
    }
}

/// A benchmark's file tree: a number of files of the same size, 100 in each directory.
#[derive(Debug, Clone, Copy)]
pub(super) struct Workload {
    pub(super) files: usize,
    pub(super) size: usize,
}

impl Workload {
    pub(super) fn small(files: usize, scale: f64) -> Self {
        Self { files: ((files as f64 * scale) as usize).max(1), size: SMALL }
    }

    pub(super) fn large(files: usize, mib: usize, scale: f64) -> Self {
        Self { files, size: ((mib << 20) as f64 * scale) as usize }
    }

    pub(super) fn is_small(self) -> bool {
        self.size <= SMALL
    }

    pub(super) fn mib(self) -> f64 {
        (self.files * self.size) as f64 / f64::from(1 << 20)
    }

    pub(super) fn path(number: usize) -> String {
        format!("d{:05}/f{number:07}", number / 100)
    }

    pub(super) fn write(self, place: &Place<'_>) -> Result<()> {
        (0..self.files).try_for_each(|number| place.write(&Self::path(number), &tree::bytes(number as u64, self.size)))
    }

    pub(super) fn compare(self, source: &Place<'_>, copy: &Place<'_>) -> Result<()> {
        for path in (0..self.files).map(Self::path) {
            let is_same = match (source, copy) {
                // Use `cmp`, because two large files may not fit into memory.
                (Place::Folder(source), Place::Folder(copy)) if !self.is_small() => {
                    Command::new("cmp").args([source.join(&path), copy.join(&path)]).status()?.success()
                }
                _ => source.read(&path)? == copy.read(&path)?,
            };
            ensure!(is_same, "the copy of {path} differs");
        }
        Ok(())
    }
}
