//! Saves standard input in a temporary file, so that a sync can copy, retry and verify it like any other.
//!
//! Invariant: the file has no name until the input has ended. So a command that is killed before that leaves nothing,
//! here or at the target.

use std::fs::{File, Permissions};
use std::io::{self, IsTerminal as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use fluvial_kinds::answers::locations::is_registered;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::uri::redacted;
use kube::Client;
use nix::fcntl::{AT_FDCWD, AtFlags, OFlag};
use tempfile::TempDir;

use crate::location::{self, is_location};
use crate::{client, objects};

/// The argument that stands for standard input or output.
pub(super) const DASH: &str = "-";

/// All of standard input, in a file that has the name of the target.
pub(super) struct Saved {
    directory: TempDir,
    /// The file's path.
    pub source: String,
}

impl Saved {
    /// Reads standard input to its end. `targets` must be one folder or URI that names a file.
    pub(super) async fn read(targets: &[String], allow_empty: bool) -> Result<Self> {
        const NEEDS_FILE: &str = "standard input needs one target that names a file, such as s3://BUCKET/dump.sql";
        let [target] = targets else { bail!(NEEDS_FILE) };
        ensure!(is_location(target) && !target.ends_with('/') && !Path::new(target).is_dir(), NEEDS_FILE);
        let uri = location::parse(target)?;
        let name = uri.path().rsplit('/').next().filter(|name| !name.is_empty()).context(NEEDS_FILE)?.to_owned();
        ensure!(!io::stdin().is_terminal(), "- stands for standard input, which is a terminal: pipe the data in");

        // /tmp is often kept in memory.
        let parent = std::env::var_os("TMPDIR").filter(|path| !path.is_empty());
        let parent = parent.map_or_else(|| PathBuf::from("/var/tmp"), PathBuf::from);
        let failure = format!("standard input was not saved in {}, and nothing was written", parent.display());
        let (directory, path, size) = tokio::task::spawn_blocking(move || save(&parent, &name))
            .await?
            .with_context(|| format!("{failure} (TMPDIR chooses another folder)"))?;
        ensure!(
            size > 0 || allow_empty,
            "standard input is empty, so {} was not written: add --allow-empty if that is right",
            redacted(&uri.to_string())
        );
        let source = path.to_str().context("the path in TMPDIR is not UTF-8")?.to_owned();
        Ok(Self { directory, source })
    }

    /// Removes the file, and the dataset that the hub has registered for it. The copy stays.
    pub(super) async fn forget(self, client: &Client, namespace: &str) -> Result<()> {
        let uri = location::parse(&self.source)?.to_string();
        for dataset in objects::list::<Dataset>(client, namespace).await? {
            if is_registered(&dataset.metadata) && dataset.sources().iter().any(|source| source.mount_point == uri) {
                let path = objects::path(&Dataset::INFO, namespace, Some(&dataset.metadata.name));
                client::delete(client, &path).await?;
            }
        }
        Ok(())
    }

    /// Keeps the file, because a pipe cannot be read twice. Returns what to tell the user.
    pub(super) fn keep(self) -> String {
        let _kept = self.directory.keep();
        format!(
            "the input is kept in {}: give that path in place of -, add --no-delete, and remove it then",
            self.source
        )
    }
}

/// Copies standard input into a new private directory in `parent`. Returns it with the file's path and size.
fn save(parent: &Path, name: &str) -> io::Result<(TempDir, PathBuf, u64)> {
    let mut file = File::options().write(true).custom_flags(OFlag::O_TMPFILE.bits()).open(parent)?;
    let size = io::copy(&mut io::stdin().lock(), &mut file)?;
    let private = Permissions::from_mode(0o700);
    let directory = tempfile::Builder::new().prefix("fluvial-stdin-").permissions(private).tempdir_in(parent)?;
    let path = directory.path().join(name);
    let unnamed = format!("/proc/self/fd/{}", file.as_raw_fd());
    nix::unistd::linkat(AT_FDCWD, Path::new(&unnamed), AT_FDCWD, path.as_path(), AtFlags::AT_SYMLINK_FOLLOW)?;
    Ok((directory, path, size))
}
