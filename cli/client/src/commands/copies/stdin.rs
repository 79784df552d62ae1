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
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::kinds::parts::operation::Operation as _;
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::uri::redacted;
use http::Method;
use jiff::{SignedDuration, Timestamp};
use kube::Client;
use nix::fcntl::{AT_FDCWD, AtFlags, OFlag};
use tempfile::TempDir;

use crate::client::{self, Call, JSON};
use crate::location::{self, is_location};
use crate::objects;

/// The argument that stands for standard input or output.
pub(super) const DASH: &str = "-";
const DIRECTORY_PREFIX: &str = "fluvial-stdin-";
/// For how long the dataset of another pipe may belong to an upload that still runs, perhaps on another machine.
const LONGEST_UPLOAD: SignedDuration = SignedDuration::from_hours(7 * 24);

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

    /// Removes the datasets of this pipe and of old ones. A dataset stays while it keeps a file that its
    /// upload has replaced, or while the upload goes on, as after a timeout. The copies stay too.
    pub(super) async fn forget(&self, client: &Client, namespace: &str) -> Result<()> {
        let uri = location::parse(&self.source)?.to_string();
        let mut running = objects::list::<DataMigrate>(client, namespace).await?;
        running.retain(|sync| !sync.phase().is_final());
        for dataset in objects::list::<Dataset>(client, namespace).await? {
            let [source] = dataset.sources() else { continue };
            let mut versions = dataset.status.iter().flat_map(|status| &status.versions);
            let keeps_files = versions.any(|version| version.restore_point.is_some() || !version.tags.is_empty());
            let has_ended = source.mount_point == uri || is_old_pipe(&dataset, &source.mount_point);
            let is_read =
                running.iter().any(|sync| sync.dataset() == Some((namespace, dataset.metadata.name.as_str())));
            if is_registered(&dataset.metadata) && has_ended && !keeps_files && !is_read {
                let path = objects::path(&Dataset::INFO, namespace, Some(&dataset.metadata.name));
                // Unlike `client::delete`, this prints no warning that the copy stays.
                client::open(client, Call { method: Method::DELETE, path: &path, content: None, accept: JSON }).await?;
            }
        }
        Ok(())
    }

    /// Keeps the file, because a pipe cannot be read twice. Returns what to tell the user.
    pub(super) fn keep(self) -> String {
        let _kept = self.directory.keep();
        format!("the input is kept in {}: give that path in place of -, and remove it then", self.source)
    }
}

/// Whether the `source` of a dataset is the input of a pipe that has long been uploaded and removed.
fn is_old_pipe(dataset: &Dataset, source: &str) -> bool {
    let Some(path) = source.strip_prefix("file://") else { return false };
    let is_old = |created: Timestamp| Timestamp::now().duration_since(created) > LONGEST_UPLOAD;
    path.rsplit('/').nth(1).is_some_and(|directory| directory.starts_with(DIRECTORY_PREFIX))
        && dataset.metadata.creation_timestamp.is_some_and(is_old)
        && !Path::new(path).exists()
}

/// Copies standard input into a new private directory in `parent`. Returns it with the file's path and size.
fn save(parent: &Path, name: &str) -> io::Result<(TempDir, PathBuf, u64)> {
    let mut file = File::options().write(true).custom_flags(OFlag::O_TMPFILE.bits()).open(parent)?;
    let size = io::copy(&mut io::stdin().lock(), &mut file)?;
    let private = Permissions::from_mode(0o700);
    let directory = tempfile::Builder::new().prefix(DIRECTORY_PREFIX).permissions(private).tempdir_in(parent)?;
    let path = directory.path().join(name);
    let unnamed = format!("/proc/self/fd/{}", file.as_raw_fd());
    nix::unistd::linkat(AT_FDCWD, Path::new(&unnamed), AT_FDCWD, path.as_path(), AtFlags::AT_SYMLINK_FOLLOW)?;
    Ok((directory, path, size))
}
