//! `fluvial hub snapshot save`: from the fleet, from a hub without a majority, or from a stopped hub's directory.
//!
//! Invariants: the new file appears, and older ones are deleted, only once it is complete, checked and synced; a
//! snapshot from a hub without a majority never replaces a newer one; the password never leaves this process, only a
//! key derived from it.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use fluvial_base::helpers::text;
use fluvial_client::client::{self, Call, Failure, JSON};
use fluvial_client::commands::fleet::hubs::HUBS;
use fluvial_hub::run::{Hub, HubConfig};
use fluvial_hub_fleet::snapshot::format::{self, Contents};
use fluvial_hub_fleet::snapshot::key::{Derivation, SnapshotKey};
use fluvial_raft::store::Consistency;
use http::Method;
use http_body_util::BodyExt as _;
use jiff::Timestamp;
use secrecy::SecretString;
use serde_json::{Value, json};

/// The `strftime` pattern for the names of the snapshots that `--keep` writes and deletes.
const NAME: &str = "hubs-%Y%m%dT%H%M%SZ.snapshot";

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The file; with --keep, a directory.
    file: PathBuf,
    /// The password to encrypt the file with.
    #[arg(long, value_name = "env:NAME|file:PATH")]
    pub(super) password: String,
    /// Name the file by the time, and then delete all but the newest N such files of this fleet.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    keep: Option<u16>,
    /// Read the data directory of a stopped hub, which needs no kubeconfig.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

/// A snapshot that is complete and on disk.
pub(super) struct Saved {
    pub file: PathBuf,
    pub contents: Contents,
}

/// Saves a snapshot and, with `--keep`, deletes the oldest ones.
pub(super) async fn run(kubeconfig: Option<PathBuf>, options: Options, password: SecretString) -> Result<Saved> {
    let Options { mut file, keep, data_dir, .. } = options;
    // With --keep, the argument names a folder, and each snapshot in it is named after its time.
    if keep.is_some() {
        std::fs::create_dir_all(&file).with_context(|| format!("making {}", file.display()))?;
        file.push(Timestamp::now().strftime(NAME).to_string());
    }
    let writing_context = || format!("writing {}", file.display());
    let folder = file.parent().filter(|path| !path.as_os_str().is_empty()).unwrap_or(Path::new("."));
    // The temporary file is readable only by its owner, and is removed on failure.
    let mut temporary_file =
        tempfile::Builder::new().prefix(".fluvial-snapshot-").tempfile_in(folder).with_context(writing_context)?;
    let mut write = |data: &[u8]| temporary_file.write_all(data).with_context(writing_context);
    let derivation = Derivation::fresh();
    let key = {
        let derivation = derivation.clone();
        fluvial_runtime::spawn_blocking(move || derivation.derive(&password)).await??
    };
    // A snapshot is stale if no majority of the hubs has confirmed it. A stale one must not replace a better one.
    let is_stale = if let Some(data_dir) = data_dir {
        Box::pin(read_stopped_hub(data_dir, derivation, key, &mut write)).await?;
        true
    } else {
        let request = json!({ "derivation": derivation, "key": STANDARD.encode(key.as_slice()) });
        download(kubeconfig.clone(), request, &mut write).await?
    };
    let contents = format::inspect(temporary_file.path())?;
    if is_stale {
        check_stale_snapshot(&contents, &file, keep.is_some())?;
        fluvial_client::eprintln_or_drop!(
            "warning: no majority of the hubs has confirmed this snapshot: it may lack the last writes"
        );
    }
    // The new snapshot and its name must be on disk before any older snapshot is deleted.
    temporary_file.as_file().sync_all().with_context(writing_context)?;
    temporary_file.persist(&file).with_context(writing_context)?;
    std::fs::File::open(folder).and_then(|folder| folder.sync_all()).with_context(writing_context)?;
    if !is_stale && let Err(error) = report_saved(kubeconfig, &contents).await {
        fluvial_client::eprintln_or_drop!(
            "warning: the snapshot is saved, but `fluvial status` will not show it: {error:#}"
        );
    }
    if let Some(keep) = keep {
        let unrelated_snapshots = prune(folder, &file, &contents, keep.into())
            .with_context(|| format!("deleting old snapshots in {}", folder.display()))?;
        if unrelated_snapshots > 0 {
            fluvial_client::eprintln_or_drop!(
                "--keep leaves {} in {}: of another fleet, from before a restore, newer, or unreadable",
                text::count(unrelated_snapshots, "snapshot", "snapshots"),
                folder.display()
            );
        }
    }
    Ok(Saved { file, contents })
}

/// Fails if a stale snapshot with `contents` might replace a better one: the one in `file` or, with `prunes_folder`,
/// any in its folder.
fn check_stale_snapshot(contents: &Contents, file: &Path, prunes_folder: bool) -> Result<()> {
    let revision = contents.header.revision;
    // Refuse to overwrite a later snapshot of the same fleet.
    if let Ok(Contents { header: old_header, .. }) = format::inspect(file) {
        ensure!(
            old_header.cluster != contents.header.cluster || old_header.revision <= revision,
            "{} is newer (revision {}) than what this hub has ({revision}), and was kept",
            file.display(),
            old_header.revision
        );
    }
    // No other hub has confirmed this hub's key, so an earlier snapshot may hold the only readable Secrets.
    ensure!(
        contents.footer.unreadable_secrets == 0 || (!prunes_folder && !file.exists()),
        "this hub's data.key does not decrypt all Secrets, so its snapshot replaces no other: repair that file, \
             or save to a new file without --keep"
    );
    Ok(())
}

/// Starts the stopped hub in `data_dir` for a moment, and passes the bytes of a snapshot of its state to `write`. `key`
/// encrypts the snapshot, and `derivation` says how it was derived from the password.
pub(crate) async fn read_stopped_hub(
    data_dir: PathBuf,
    derivation: Derivation,
    key: SnapshotKey,
    write: &mut impl FnMut(&[u8]) -> Result<()>,
) -> Result<()> {
    // Start the hub on a random loopback port, so that no agent or client connects to it.
    let listener = Some(tokio::net::TcpListener::bind("127.0.0.1:0").await.context("finding a port")?.into());
    let hub =
        Hub::start(HubConfig { listener, plans: false, indexes_files: false, ..HubConfig::new(data_dir) }).await?;
    hub.store().read_unconfirmed();
    let saved = async {
        let mut chunks = hub.saver().begin(derivation, key, Consistency::Stale).await?;
        while let Some(chunk) = chunks.recv().await {
            write(&chunk.context("reading the hub's state")?)?;
        }
        anyhow::Ok(())
    };
    let saved = saved.await;
    hub.shutdown().await;
    saved
}

/// Tells the hubs that the snapshot was saved, for `fluvial status`. The user may lack the right to, which is not
/// an error.
async fn report_saved(kubeconfig: Option<PathBuf>, contents: &Contents) -> Result<()> {
    let client = client::connect(kubeconfig).await?;
    let path = format!("{HUBS}/snapshot/saved");
    let saved = json!({ "created": contents.header.created, "revision": contents.header.revision });
    match client::write(&client, Method::POST, &path, Some((JSON, &saved))).await {
        Err(failure) if failure.code() != Some(403) => Err(failure.into()),
        _ => Ok(()),
    }
}

/// Downloads a snapshot and passes its bytes to `write`. Returns whether it is stale, that is, from a hub without a
/// majority.
async fn download(
    kubeconfig: Option<PathBuf>,
    mut request: Value,
    write: &mut impl FnMut(&[u8]) -> Result<()>,
) -> Result<bool> {
    let client = client::connect(kubeconfig).await?;
    let path = format!("{HUBS}/snapshot");
    let ask = async |request: &Value| {
        let content = Some((JSON, request.to_string().into_bytes()));
        client::open(&client, Call { method: Method::POST, path: &path, content, accept: "*/*" }).await
    };
    let (answer, is_stale) = match ask(&request).await {
        // The hubs have no majority, so ask for the state of the one that answers.
        Err(failure) if matches!(failure.code(), Some(503 | 504)) => {
            request["stale"] = true.into();
            let advice = "a hub that has restarted without a majority serves nothing: stop it, and pass its --data-dir; \
                          for a pod, see \"After losing the majority\" in docs/guides/deploying-hubs.md";
            (ask(&request).await.context(advice)?, true)
        }
        answer => (answer?, false),
    };
    let mut body = answer.into_body();
    loop {
        let frame = tokio::time::timeout(client::RESPONSE_TIMEOUT, body.frame()).await.map_err(|_| Failure::Silent)?;
        let Some(frame) = frame else { return Ok(is_stale) };
        let frame = frame.map_err(|error| {
            anyhow!(error).context("the hub's response ended before the whole snapshot was received")
        })?;
        if let Ok(data) = frame.into_data() {
            write(&data)?;
        }
    }
}

/// Deletes the oldest snapshots of the fleet in `folder`, so that `keep` remain. `newest` was just saved, with
/// `contents`. Returns the number of other snapshots that it has left alone.
///
/// Only files named by [`NAME`] count. `newest` always stays, even if the clock has gone back. Unreadable snapshots and
/// those of other fleets stay too, since they may be all that is left of a lost fleet. So do those with later
/// writes than `newest`, which may come from a hub that was behind.
fn prune(folder: &Path, newest: &Path, contents: &Contents, keep: usize) -> std::io::Result<u64> {
    let mut older_snapshots = Vec::new();
    let mut unrelated_snapshots = 0;
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        let path = entry.path();
        if jiff::civil::DateTime::strptime(NAME, entry.file_name().as_encoded_bytes()).is_err() || path == newest {
            continue;
        }
        let saved = &contents.header;
        if format::read_header(&path)
            .is_ok_and(|header| header.cluster == saved.cluster && header.revision <= saved.revision)
        {
            older_snapshots.push(path);
        } else {
            unrelated_snapshots += 1;
        }
    }
    older_snapshots.sort();
    older_snapshots.iter().rev().skip(keep - 1).try_for_each(std::fs::remove_file)?;
    Ok(unrelated_snapshots)
}
