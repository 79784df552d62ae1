//! Writes the administrator's kubeconfig from a hub's data directory, and renews it while that hub runs.
//!
//! Invariants: a hub renews only files that were written from its data directory and belong to that directory's owner;
//! it never renews a kubeconfig that the fleet refuses, because that would undo a revocation.

use std::convert::Infallible;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use fluvial_certs::{files, kubeconfig};
use fluvial_client::client::{self, write_private};
use fluvial_client::commands::fleet::hubs;
use fluvial_hub::run::admin_kubeconfig;
use fluvial_hub_core::clock::{Clock as _, SystemClock};
use jiff::{SignedDuration, Timestamp};

/// The file in a hub's data directory that lists the kubeconfigs to renew, one path a line.
const LIST: &str = "kubeconfigs";
/// A certificate lasts a year, and is renewed when less than this time is left. Commands warn only in its last month,
/// so renewal comes well before that.
const MIN_LEFT: SignedDuration = SignedDuration::from_hours(180 * 24);
/// The interval between two checks.
const INTERVAL: Duration = Duration::from_secs(6 * 3600);
/// The delay before the first check, which gives the hub time to start listening.
const FIRST_DELAY: Duration = Duration::from_secs(2);

/// Writes a kubeconfig for the hub at `url` to `file`, and lists it for renewal.
pub(crate) fn write(data_dir: &Path, url: &str, file: &Path) -> Result<()> {
    write_private(file, &admin_kubeconfig(data_dir, url)?)?;
    if let Err(error) = add_to_list(data_dir, file) {
        fluvial_client::eprintln_or_drop!("warning: the hub will not renew {}: {error:#}", file.display());
    }
    Ok(())
}

/// The kubeconfigs that the hub in `data_dir` is to renew.
fn listed(data_dir: &Path) -> Vec<PathBuf> {
    let list = std::fs::read_to_string(data_dir.join(LIST)).unwrap_or_default();
    // Drop files that no longer exist. A file stays listed if its existence cannot be checked.
    list.lines().map(PathBuf::from).filter(|file| file.try_exists().unwrap_or(true)).collect()
}

/// Registers `file` for renewal by the hub in `data_dir`.
fn add_to_list(data_dir: &Path, file: &Path) -> Result<()> {
    let mut all = listed(data_dir);
    let file = file.canonicalize()?;
    check_owner(data_dir, &file)?;
    all.retain(|known| *known != file);
    all.push(file);
    let lines: Vec<String> = all.iter().map(|file| format!("{}\n", file.display())).collect();
    Ok(files::write_public(&data_dir.join(LIST), &lines.concat())?)
}

/// Fails unless `file` is a regular file that belongs to the owner of `data_dir`.
fn check_owner(data_dir: &Path, file: &Path) -> Result<()> {
    let file = file.symlink_metadata()?;
    let directory = data_dir.metadata()?;
    ensure!(
        file.is_file() && file.uid() == directory.uid(),
        "it is not a file of the user who owns {}",
        data_dir.display()
    );
    Ok(())
}

/// Returns the text of `file` if it is the administrator's kubeconfig and its certificate needs renewal: it expires
/// within `MIN_LEFT`, or is not valid yet.
fn read_if_due(file: &Path) -> Result<Option<String>> {
    let text = std::fs::read_to_string(file)?;
    let certificate = kubeconfig::certificate(&text).filter(|certificate| certificate.user == "admin");
    let now = Timestamp::now();
    let is_due = certificate.is_some_and(|certificate| {
        now < certificate.not_before || certificate.not_after.duration_since(now) < MIN_LEFT
    });
    Ok(is_due.then_some(text))
}

/// Rewrites `file`, whose text is `old`, with newly issued credentials.
fn replace(data_dir: &Path, file: &Path, old: &str) -> Result<()> {
    // Only the credentials and CAs of the new kubeconfig are used, so it needs no URL.
    let text = kubeconfig::renewed(old, &admin_kubeconfig(data_dir, "")?).context("it has other clusters or users")?;
    write_private(file, &text)
}

/// Renews the kubeconfig that `fluvial up` keeps beside its hubs, if it is due. It does not ask the fleet, since the
/// certificate may have expired while the hubs were stopped. A failure is only logged.
pub(crate) fn renew_local(data_dir: &Path, file: &Path) {
    if let Err(error) = read_if_due(file).and_then(|old| old.map_or(Ok(()), |old| replace(data_dir, file, &old))) {
        tracing::warn!("{} is not renewed: {error:#}", file.display());
    }
}

/// Renews `file` if it is due, but only if the fleet still accepts it and is the one that `data_dir` belongs to.
async fn renew(data_dir: &Path, file: &Path) -> Result<()> {
    // Wait until the clock can be trusted. A certificate dated by a wrong clock would lock the administrator out once
    // the clock is corrected.
    let Some(old) = read_if_due(file)?.filter(|_| SystemClock.is_settled()) else { return Ok(()) };
    check_owner(data_dir, file)?;
    let client = client::connect(Some(file.to_owned())).await?;
    let fleet = client::get(&client, hubs::HUBS, client::JSON).await?;
    let pin = fluvial_hub_fleet::data_dir::DataDirectory::new(data_dir).authority()?.spki_pin().to_string();
    ensure!(fleet["pin"] == pin.as_str(), "it is for another fleet");
    replace(data_dir, file, &old)?;
    tracing::info!("renewed the administrator's kubeconfig {}", file.display());
    Ok(())
}

/// Keeps renewing the listed kubeconfigs, and the file `also`, for as long as the hub runs.
pub(crate) async fn keep_renewed(data_dir: &Path, also: Option<PathBuf>) -> Infallible {
    tokio::time::sleep(FIRST_DELAY).await;
    loop {
        for file in listed(data_dir).iter().chain(&also) {
            if let Err(error) = Box::pin(renew(data_dir, file)).await {
                tracing::warn!("the administrator's kubeconfig {} is not renewed: {error:#}", file.display());
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
