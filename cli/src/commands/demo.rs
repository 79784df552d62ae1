//! `fluvial demo`: takes real data through all of Fluvial in one process (steps ① to ⑧ of `docs/architecture.md`).
//!
//! It starts three hubs and two clusters ("onprem" with a directory as storage, "cloud" with a loopback S3 endpoint),
//! creates a dataset from a real directory, caches it, migrates it to the other cloud, runs three catalog queries and
//! removes a cluster. It uses the same API, tokens and agents as production.
//!
//! With `--keep` it runs `demo/sample-fleet.sh` instead, which leaves a fleet to explore.
//!
//! Invariant: the source is only read; all output goes to one directory, which is removed unless the user named it or
//! passed `--keep`.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, anyhow, ensure};
use clap::Args;
use fluvial_client::demo::{self, BUCKET, CLOUD, Endpoint, ONPREM, STEPS, Show};
use fluvial_client::output;
use fluvial_client::signals::shutdown_signal;

use crate::local::{Federation, FederationConfig};

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The folder to use as the dataset; it is only read. Default: cargo's downloaded packages, or else this program
    /// and its CRDs.
    #[arg(long)]
    source: Option<PathBuf>,
    /// An empty folder for the demo's files, which is kept. Default: a temporary one.
    #[arg(long)]
    data_dir: Option<PathBuf>,
    /// Build a sample fleet instead, with clusters in three clouds, and leave it running for `fluvial ui`.
    #[arg(long, conflicts_with = "source")]
    keep: bool,
}

/// Runs the demo until it ends or is interrupted, and removes its temporary folder. With `--keep`, builds the sample
/// fleet instead.
pub(crate) async fn run(arguments: Arguments) -> Result<()> {
    let explicit_source = arguments.source.as_deref().map(named_source).transpose()?;
    let OutputDirectory { path: data_dir, temporary: temporary_dir } = output_directory(arguments.data_dir)?;
    if arguments.keep {
        sample_fleet(&data_dir).await?;
        // The fleet outlives this command, so its temporary folder must not be removed.
        std::mem::forget(temporary_dir);
        return Ok(());
    }
    let source = match explicit_source.or_else(cargo_packages) {
        Some(source) => source,
        None => create_sample_files(&data_dir.join("source"))?,
    };
    let stop = shutdown_signal()?;
    let outcome = tokio::select! {
        outcome = Box::pin(perform(&source, &data_dir)) => outcome,
        () = stop => Err(anyhow!("stopped before completion")),
    };
    if let Some(temporary_dir) = temporary_dir {
        temporary_dir.close().with_context(|| format!("removing {}", data_dir.display()))?;
    }
    outcome
}

/// Runs the script that builds the sample fleet. If the script fails or is interrupted, it stops the fleet itself.
async fn sample_fleet(data_dir: &Path) -> Result<()> {
    let mut shell = tokio::process::Command::new("sh");
    shell.args(["-c", include_str!("demo/sample-fleet.sh"), "sample-fleet"]);
    shell.arg(std::env::current_exe().context("finding this program")?).arg(data_dir);
    let status = shell.status().await.context("running sh, which --keep needs")?;
    ensure!(status.success(), "the sample fleet could not be built ({status})");
    Ok(())
}

/// The folder of `--source`, absolute.
fn named_source(named: &Path) -> Result<PathBuf> {
    let found = named.canonicalize().with_context(|| format!("finding --source {}", named.display()))?;
    ensure!(found.is_dir(), "--source {}: must be a folder", found.display());
    Ok(found)
}

/// Cargo's cache of downloaded packages, if it is not empty.
fn cargo_packages() -> Option<PathBuf> {
    let home = std::env::var_os("CARGO_HOME").map(PathBuf::from);
    let home = home.or_else(|| Some(PathBuf::from(std::env::var_os("HOME")?).join(".cargo")))?;
    let packages = home.join("registry/cache").canonicalize().ok()?;
    packages.read_dir().ok()?.next().is_some().then_some(packages)
}

/// Creates fallback sample data: this binary as a large file, and its CRDs as many small ones.
fn create_sample_files(folder: &Path) -> Result<PathBuf> {
    let making = || format!("making {}", folder.display());
    let definitions = folder.join("definitions");
    std::fs::create_dir_all(&definitions).with_context(making)?;
    let program = std::env::current_exe().context("finding this program")?;
    std::fs::copy(&program, folder.join("fluvial")).with_context(|| format!("copying {}", program.display()))?;
    for file in fluvial_operator::crd::files()? {
        std::fs::write(definitions.join(&file.name), &file.yaml).with_context(making)?;
    }
    folder.canonicalize().with_context(making)
}

/// The directory that receives all files of the demo.
struct OutputDirectory {
    path: PathBuf,
    /// Removes the directory when dropped. `None` if the user named the directory.
    temporary: Option<tempfile::TempDir>,
}

/// Creates the named directory, which must be empty, or else a temporary one.
fn output_directory(named: Option<PathBuf>) -> Result<OutputDirectory> {
    let Some(named) = named else {
        let temporary = tempfile::Builder::new().prefix("fluvial-demo-").tempdir().context("making a folder")?;
        return Ok(OutputDirectory { path: temporary.path().to_owned(), temporary: Some(temporary) });
    };
    let making = || format!("making --data-dir {}", named.display());
    std::fs::create_dir_all(&named).with_context(making)?;
    let found = named.canonicalize().with_context(making)?;
    ensure!(found.read_dir().with_context(making)?.next().is_none(), "--data-dir {}: must be empty", found.display());
    Ok(OutputDirectory { path: found, temporary: None })
}

/// Starts three hubs and the S3 endpoint, runs the demo's steps, and shuts everything down even if a step fails.
async fn perform(source: &Path, data_dir: &Path) -> Result<()> {
    let mut show = Show::new(STEPS);
    show.step("three hubs, of which any two suffice")?;
    let any_port = Some(([127, 0, 0, 1], 0).into());
    let mut federation = Box::pin(Federation::start_hubs(FederationConfig {
        data_dir: data_dir.join("federation"),
        hubs: Some(3),
        listen: any_port,
        ..FederationConfig::default()
    }))
    .await?;
    show.done(&format!("{}; kubectl --kubeconfig {}", federation.url(), federation.kubeconfig().display()))?;

    let endpoint = Endpoint::start(&data_dir.join("s3"), BUCKET)?;
    let outcome = Box::pin(add_clusters_and_run_steps(&mut show, &mut federation, &endpoint, source)).await;
    federation.shutdown().await;
    endpoint.stop().await;
    outcome?;
    output::print(&format!("done in {:.1} s", show.total().as_secs_f64()))
}

/// Adds the two member clusters, and runs the remaining steps of the demo.
async fn add_clusters_and_run_steps(
    show: &mut Show,
    federation: &mut Federation,
    endpoint: &Endpoint,
    source: &Path,
) -> Result<()> {
    show.step("two clusters join, each with its own token: onprem and cloud")?;
    for name in [ONPREM, CLOUD] {
        federation.add_member(name).await?;
    }
    demo::steps(show, federation.client().clone(), endpoint, source).await
}
