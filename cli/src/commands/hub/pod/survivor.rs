//! Makes a new fleet from the volume of the last hub, as saving a snapshot of it and restoring that would.
//!
//! Invariant: the old data directory is renamed only once the new one is complete, and is never deleted.

use std::fs;
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use fluvial_hub::run::is_hub;
use fluvial_hub_core::clock::fresh_uid;
use fluvial_hub_fleet::snapshot::key::Derivation;
use fluvial_hub_fleet::snapshot::{RestoreOptions, restore};
use jiff::Timestamp;
use secrecy::SecretString;

use crate::commands::hub::snapshot::{SETTLE, read_stopped_hub};

/// Where the new data directory is built, before it replaces `data_dir`.
fn staged(data_dir: &Path) -> PathBuf {
    data_dir.with_extension("recovered")
}

/// Builds a new fleet's data directory from the state in `data_dir`, by saving a temporary snapshot and restoring it.
/// Then renames the old directory. [`finish`] must follow.
pub(super) async fn prepare(data_dir: &Path, listen: SocketAddr, advertise: &str) -> Result<()> {
    let password = SecretString::from(fresh_uid());
    let derivation = Derivation::fresh();
    let key = derivation.derive(&password)?;
    let mut file = tempfile::NamedTempFile::new().context("making a temporary file")?;
    let mut write = |data: &[u8]| file.write_all(data).context("writing the temporary snapshot");
    Box::pin(read_stopped_hub(data_dir.to_owned(), derivation, key, &mut write)).await?;
    let staging_dir = staged(data_dir);
    if staging_dir.exists() {
        fs::remove_dir_all(&staging_dir)
            .with_context(|| format!("removing {}, of an earlier attempt", staging_dir.display()))?;
    }
    let advertise = Some(advertise.to_owned());
    let options = RestoreOptions {
        file: file.path().to_owned(),
        password,
        data_dir: staging_dir,
        listen,
        advertise,
        settle: SETTLE,
    };
    fluvial_runtime::spawn_blocking(move || restore(options)).await??;
    let old_dir = data_dir.with_extension(Timestamp::now().strftime("before-%Y%m%dT%H%M%SZ").to_string());
    fs::rename(data_dir, &old_dir).with_context(|| format!("renaming {}", data_dir.display()))?;
    tracing::warn!(
        "this hub begins a new fleet with the state that it had; its old files stay in {}",
        old_dir.display()
    );
    Ok(())
}

/// Renames the directory that [`prepare`] has built to `data_dir`, unless that still holds a hub. This also completes a
/// recovery whose process was killed.
pub(super) fn finish(data_dir: &Path) -> Result<()> {
    let staged = staged(data_dir);
    if !is_hub(data_dir) && is_hub(&staged) {
        fs::rename(&staged, data_dir).with_context(|| format!("renaming {}", staged.display()))?;
        fs::File::open(data_dir.join("..")).and_then(|volume| volume.sync_all()).context("syncing the volume")?;
    }
    Ok(())
}
