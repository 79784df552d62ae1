//! The `backup` benchmark, against restic: a first backup of large files to a disk and to S3, and the [`folders`] that
//! people have.
//!
//! Fluvial runs the agent's backup with its defaults: BLAKE3 digests are computed besides restic's hashes, and writes
//! are synced. Both create a repository of format 2, with compression.

mod folders;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result};
use clap::{Args, ValueEnum};
use fluvial_backup::{Dataset, Meter, Repository, Save, Target, save};
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::open::OpenMount;
use fluvial_tests::bed::bed_bin;
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;
use fluvial_transfer::records::blocks::BlockStore;
use tempfile::TempDir;
use tokio::process::Command;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use self::folders::{AREA, PASSWORD, RESTIC};
use crate::common::figures::{Case, Report, Unit};
use crate::common::measured::{self, Usage};
use crate::common::size::Size;
use crate::copies::copy_once::{self, location};

const BUCKET: &str = "bench";
const MIB: usize = 1 << 20;

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Run only these parts.
    #[arg(long, value_delimiter = ',', default_value = "large,system,flat")]
    only: Vec<Part>,
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// The folder that `system` copies and backs up.
    #[arg(long, default_value = "/usr/share")]
    system_folder: PathBuf,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Mostly large files, to a disk and to S3.
    Large,
    /// A system folder: the first backup, two repeats and the restore.
    System,
    /// One folder of 200,000 tiny files: the first backup and the restore.
    Flat,
}

#[derive(Debug, Args)]
pub(crate) struct Once {
    /// `file:///DIR` or `s3://BUCKET/PREFIX`.
    repository: String,
    /// A folder.
    source: PathBuf,
    /// Directory for manifests and listings.
    state: PathBuf,
    /// Create the repository instead of backing up.
    #[arg(long)]
    create: bool,
}

/// Runs one backup, or creates an empty repository.
pub(crate) async fn once(arguments: Once) -> Result<()> {
    let Once { repository, source, state, create } = arguments;
    let repository = Target { location: location(repository)?, password: PASSWORD.into(), untrimmed_password: None };
    if create {
        let handle = Handle::current();
        let make = move || Repository::create(&repository, &handle, CancellationToken::new());
        tokio::task::spawn_blocking(make).await??;
        return Ok(());
    }
    let blocks = BlockStore::open(state.join("blocks"))?;
    let location = location(format!("file://{}", source.display()))?;
    let job = Save {
        id: "bench".to_owned(),
        repository,
        dataset: Dataset { namespace: "bench".to_owned(), name: "tree".to_owned() },
        incarnation: None,
        sources: vec![OpenMount { path: RelativePath::root(), backend: location.open()? }],
        source_root: None,
        catalog: serde_json::Value::Null,
        host: "bench".to_owned(),
        expects_files: false,
        memory: None,
    };
    let saved = save(job, &blocks, Arc::new(Meter::default()), CancellationToken::new()).await?;
    eprintln!("{}", serde_json::to_string(&saved.snapshot)?);
    Ok(())
}

/// A repository's location.
#[derive(Debug, Clone, Copy)]
enum Place {
    Disk,
    S3,
}

struct Bench {
    minio: Minio,
    folder: TempDir,
    this: PathBuf,
    repositories: usize,
}

/// Runs the benchmark.
pub(crate) async fn run(size: Size, arguments: Arguments, report: &mut Report) -> Result<()> {
    for part in arguments.only {
        match part {
            Part::Large => large_files(size, arguments.rounds, report).await?,
            Part::System => folders::system(&arguments.system_folder, arguments.rounds, report).await?,
            Part::Flat => folders::flat(arguments.rounds, report).await?,
        }
    }
    Ok(())
}

async fn large_files(size: Size, rounds: usize, report: &mut Report) -> Result<()> {
    // Two workloads: large files that do not compress, like model weights, and small files that do, like logs and
    // tables.
    let (large, small) = match size {
        Size::Small => (2, 1000),
        Size::Full => (16, 20_000),
    };
    let folder = tempfile::Builder::new().prefix("bench-backup-").tempdir()?;
    let minio = Minio::start();
    minio.create_bucket(BUCKET);
    let this = std::env::current_exe().context("finding this program")?;
    let source = folder.path().join("source");
    let bytes = tokio::task::spawn_blocking(move || make(&source, large, small)).await??;
    let mut bench = Bench { minio, folder, this, repositories: 0 };
    let mut peaks = (Vec::new(), Vec::new());
    for (backend, case) in [(Place::Disk, "disk"), (Place::S3, "s3")] {
        let mut ours = Vec::new();
        let mut peer = Vec::new();
        for round in 1..=rounds {
            eprintln!("{case}: round {round} of {rounds}");
            ours.push(bench.ours(backend).await?);
            peer.push(bench.restic(backend).await?);
        }
        let speed = |runs: &[Usage]| runs.iter().map(|run| bytes as f64 / MIB as f64 / run.seconds).collect::<Vec<_>>();
        let cpu = |runs: &[Usage]| {
            let gib = bytes as f64 / (1024 * MIB) as f64;
            runs.iter().map(|run| run.cpu_seconds / gib).collect::<Vec<_>>()
        };
        let version = "restic, its defaults: format 2, automatic compression";
        report.add(Case {
            area: AREA,
            case: case.to_owned(),
            unit: Unit::MibPerSecond,
            ours: &speed(&ours),
            peer: &speed(&peer),
            peer_name: "restic",
            bar: Some(2.0),
            note: format!("{version}; Fluvial also computes BLAKE3 digests"),
        })?;
        report.add(Case {
            area: AREA,
            case: format!("{case}-cpu"),
            unit: Unit::CpuSecondsPerGib,
            ours: &cpu(&ours),
            peer: &cpu(&peer),
            peer_name: "restic",
            bar: None,
            note: "user and system time of the process; the server's is not counted".to_owned(),
        })?;
        peaks.0.extend(ours);
        peaks.1.extend(peer);
    }
    let highest = |runs: &[Usage]| [runs.iter().map(|run| run.peak_mib).fold(0.0, f64::max)];
    report.add(Case {
        area: AREA,
        case: "rss".to_owned(),
        unit: Unit::Mib,
        ours: &highest(&peaks.0),
        peer: &highest(&peaks.1),
        peer_name: "restic",
        bar: None,
        note: "highest resident memory over all runs with these files".to_owned(),
    })
}

impl Bench {
    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Returns an unused repository name.
    fn next(&mut self) -> String {
        self.repositories += 1;
        format!("repository-{}", self.repositories)
    }

    async fn ours(&mut self, backend: Place) -> Result<Usage> {
        let name = self.next();
        let state = self.path("state");
        let uri = match backend {
            Place::Disk => format!("file://{}", self.path(&name).display()),
            Place::S3 => format!("s3://{BUCKET}/{name}"),
        };
        let command = |create: bool| {
            let mut command = Command::new(&self.this);
            command.arg("backup-once").arg(&uri).arg(self.path("source")).arg(&state);
            command.args(create.then_some("--create"));
            command.env(copy_once::ENDPOINT, &self.minio.endpoint).env(copy_once::REGION, Minio::REGION);
            command.env(copy_once::ACCESS_KEY, &self.minio.access_key);
            command.env(copy_once::SECRET_KEY, &self.minio.secret_key);
            command
        };
        measured::run(command(true), &self.path("ours.log")).await?;
        let usage = measured::run(command(false), &self.path("ours.log")).await?;
        std::fs::remove_dir_all(&state).context("removing the state directory")?;
        self.clean(&name, backend).await?;
        Ok(usage)
    }

    async fn restic(&mut self, backend: Place) -> Result<Usage> {
        let name = self.next();
        let uri = match backend {
            Place::Disk => self.path(&name).display().to_string(),
            Place::S3 => format!("s3:{}/{BUCKET}/{name}", self.minio.endpoint),
        };
        let command = |arguments: &[&str]| {
            let mut command = Command::new(bed_bin(RESTIC));
            command.args(["--no-cache", "--repo", &uri]).args(arguments).env("RESTIC_PASSWORD", PASSWORD);
            command.env("AWS_ACCESS_KEY_ID", &self.minio.access_key).env("AWS_DEFAULT_REGION", Minio::REGION);
            command.env("AWS_SECRET_ACCESS_KEY", &self.minio.secret_key);
            command
        };
        let source = self.path("source").display().to_string();
        let log = self.path("restic.log");
        measured::run(command(&["init", "--repository-version", "2"]), &log)
            .await
            .context("restic: run `tests/bed/install benches`")?;
        let usage = measured::run(command(&["backup", &source]), &log).await?;
        self.clean(&name, backend).await?;
        Ok(usage)
    }

    /// Removes a repository and syncs, so that the next run does not pay for this one's writeback.
    async fn clean(&self, name: &str, backend: Place) -> Result<()> {
        let folder = match backend {
            Place::Disk => self.path(name),
            Place::S3 => self.minio.dir().join(BUCKET).join(name),
        };
        std::fs::remove_dir_all(folder).with_context(|| format!("removing {name}"))?;
        tokio::task::spawn_blocking(nix::unistd::sync).await?;
        Ok(())
    }
}

/// Creates large random files and small text files, and returns their total size.
fn make(folder: &Path, large: usize, small: usize) -> Result<u64> {
    let mut total = 0;
    std::fs::create_dir_all(folder.join("large"))?;
    for number in 0..large {
        let data = tree::bytes(number as u64, 256 * MIB);
        std::fs::write(folder.join("large").join(format!("f{number}")), &data)?;
        total += data.len() as u64;
    }
    for number in 0..small {
        let parent = folder.join(format!("small/d{:03}", number / 100));
        std::fs::create_dir_all(&parent)?;
        let line = format!("{number} {}\n", number.wrapping_mul(7919));
        let data = line.repeat(200 + number % 3000);
        std::fs::write(parent.join(format!("f{number:05}")), &data)?;
        total += data.len() as u64;
    }
    Ok(total)
}
