//! The `transfer` benchmark: whole trees from a path to S3, from S3 to a path and from S3 to S3, against the
//! fastest of rclone, s5cmd and juicefs sync.
//!
//! Fluvial runs the agent's copy with all its checks: every byte has a BLAKE3 digest, the store compares
//! checksums or is read back, the manifest's root must equal the source's, and progress is durable.

use std::fs;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use clap::{Args, ValueEnum};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;
use tempfile::TempDir;
use tokio::process::Command;

use crate::common::figures::{Case, Report, Unit};
use crate::common::measured::{self, Usage};
use crate::common::programs;
use crate::common::size::Size;
use crate::copies::movers::{CopyTool, CopyTools, End};
use crate::copies::rclone::Setting;
use crate::copies::{azure, copy_once, downloads, resync};

const AREA: &str = "transfer";
const BUCKET: &str = "bench";
const MIB: f64 = (1 << 20) as f64;
const OURS_VERIFIES: &str =
    "Fluvial has S3 verify a CRC-64/NVME of each upload, and compares local files with what it wrote";

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Run only this part.
    #[arg(long)]
    only: Option<Part>,
    /// A factor for the size of the files of `downloads`.
    #[arg(long, default_value_t = 1.0)]
    scale: f64,
    /// Rounds of `routes` and `downloads`. Default: 3, and 5 at size `full`.
    #[arg(long)]
    rounds: Option<NonZeroUsize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Small and large files on every route.
    Routes,
    /// Repeated passes over many local files.
    Resync,
    /// Large files to a directory, against peers that sync them.
    Downloads,
}

/// A workload's file count and size range.
#[derive(Debug, Clone, Copy)]
struct Shape {
    name: &'static str,
    files: usize,
    smallest: usize,
    largest: usize,
    unit: Unit,
}

/// A generated workload.
#[derive(Debug)]
struct Tree {
    shape: Shape,
    bytes: u64,
}

impl Tree {
    /// The tree's size in the quantity that its unit counts: files or MiB.
    fn amount(&self) -> f64 {
        if self.shape.unit == Unit::FilesPerSecond { self.shape.files as f64 } else { self.bytes as f64 / MIB }
    }
}

/// The benchmark's parameters.
struct Plan {
    shapes: [Shape; 2],
    rounds: usize,
}

impl Plan {
    fn of(size: Size) -> Self {
        const KIB: usize = 1 << 10;
        const MIB: usize = 1 << 20;
        let (many, few, rounds) = match size {
            Size::Small => (1000, 2, 3),
            Size::Full => (20_000, 16, 5),
        };
        let small = ("small", many, 4 * KIB, 64 * KIB, Unit::FilesPerSecond);
        let large = ("large", few, 256 * MIB, 256 * MIB, Unit::MibPerSecond);
        let shapes =
            [small, large].map(|(name, files, smallest, largest, unit)| Shape { name, files, smallest, largest, unit });
        Self { shapes, rounds }
    }
}

/// A copy's source and target types.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Route {
    PathToS3,
    S3ToPath,
    S3ToS3,
}

impl Route {
    const ALL: [Self; 3] = [Self::PathToS3, Self::S3ToPath, Self::S3ToS3];

    /// Returns the benchmark case's name for this route and workload. S3 to S3, the route with a target ratio, has no
    /// prefix.
    fn case(self, shape: &str) -> String {
        match self {
            Self::PathToS3 => format!("path-s3-{shape}"),
            Self::S3ToPath => format!("s3-path-{shape}"),
            Self::S3ToS3 => shape.to_owned(),
        }
    }
}

/// Each side's results, per round.
#[derive(Debug, Default)]
struct Rounds {
    ours: Vec<Usage>,
    peer: Vec<Usage>,
    /// The peer's copy followed by its own check of every byte.
    checked: Vec<Usage>,
}

/// What the cases of the `transfer` benchmark share: the MinIO server, the copy tools and the working directory.
struct Bench {
    minio: Minio,
    movers: CopyTools,
    this: PathBuf,
    folder: TempDir,
    /// A counter that gives each copy a target of its own.
    copies: usize,
}

/// Runs the benchmark.
pub(crate) async fn run(size: Size, arguments: Arguments, report: &mut Report) -> Result<()> {
    let mut plan = Plan::of(size);
    plan.rounds = arguments.rounds.map_or(plan.rounds, usize::from);
    let is_wanted = |part| arguments.only.is_none_or(|only| only == part);
    programs::peer("minio")?;
    if is_wanted(Part::Routes) {
        routes(&plan, report).await?;
    }
    if is_wanted(Part::Resync) {
        let folder = tempfile::Builder::new().prefix("bench-resync-").tempdir()?;
        resync::run(&std::env::current_exe()?, folder.path(), report).await?;
    }
    if is_wanted(Part::Downloads) {
        let [_, Shape { files, largest, .. }] = plan.shapes;
        Box::pin(downloads::run(files, (largest as f64 * arguments.scale) as usize, plan.rounds, report)).await?;
    }
    Ok(())
}

async fn routes(plan: &Plan, report: &mut Report) -> Result<()> {
    let folder = tempfile::Builder::new().prefix("bench-transfer-").tempdir()?;
    let minio = Minio::start();
    minio.create_bucket(BUCKET);
    let movers = CopyTools::new(&minio, BUCKET, folder.path())?;
    let this = std::env::current_exe().context("finding this program")?;
    let mut bench = Bench { minio, movers, this, folder, copies: 0 };

    let mut peaks = Rounds::default();
    for shape in plan.shapes {
        let tree = bench.make(shape).await?;
        for route in Route::ALL {
            let (rounds, mover) = bench.measure(&tree, route, plan.rounds).await?;
            add_lines(report, &tree, route, &rounds, mover)?;
            peaks.ours.extend(rounds.ours);
            peaks.peer.extend(rounds.peer);
        }
        let workload =
            azure::Workload { name: shape.name, amount: tree.amount(), unit: shape.unit, rounds: plan.rounds };
        azure::run(&bench.this, bench.folder.path(), &bench.movers.rclone, workload, report).await?;
    }
    let highest = |runs: &[Usage]| [runs.iter().map(|run| run.peak_mib).fold(0.0, f64::max)];
    report.add(Case {
        area: AREA,
        case: "rss".into(),
        unit: Unit::Mib,
        ours: &highest(&peaks.ours),
        peer: &highest(&peaks.peer),
        peer_name: "the peer of each case",
        bar: None,
        note: "highest resident memory of the copying process over all runs of this area".into(),
    })
}

fn add_lines(report: &mut Report, tree: &Tree, route: Route, rounds: &Rounds, mover: CopyTool) -> Result<()> {
    let Shape { name, unit, .. } = tree.shape;
    let amount = tree.amount();
    let speed = |runs: &[Usage]| runs.iter().map(|run| amount / run.seconds).collect::<Vec<_>>();
    let ours = speed(&rounds.ours);
    let both_ends = route == Route::S3ToS3;
    let mut add = |case, unit, ours: &[f64], peer: &[f64], peer_name, bar, note| {
        report.add(Case { area: AREA, case, unit, ours, peer, peer_name, bar, note })
    };
    let note = format!("{OURS_VERIFIES}; {}", mover.note());
    add(route.case(name), unit, &ours, &speed(&rounds.peer), mover.name(), None, note)?;
    if !both_ends {
        return Ok(());
    }
    let note = "both read every byte back from the target: the peer is rclone copy --checksum, then \
                rclone check --download";
    let checked = speed(&rounds.checked);
    add(format!("{name}-checked"), unit, &ours, &checked, "rclone copy + check", Some(1.0), note.to_owned())?;
    let cpu = |runs: &[Usage]| {
        runs.iter().map(|run| run.cpu_seconds / (tree.bytes as f64 / MIB / 1024.0)).collect::<Vec<_>>()
    };
    let note = "user and system time of the copying process; the server's is not counted".to_owned();
    let unit = Unit::CpuSecondsPerGib;
    add(format!("{name}-cpu"), unit, &cpu(&rounds.ours), &cpu(&rounds.peer), mover.name(), None, note)
}

impl Bench {
    /// Makes a tree on disk and in the bucket.
    async fn make(&self, shape: Shape) -> Result<Tree> {
        let Shape { name, files, smallest, largest, .. } = shape;
        eprintln!("{name}: making {files} files");
        let folder = self.path(name);
        let bytes = tokio::task::spawn_blocking(move || make(&folder, files, smallest, largest)).await??;
        // Upload with rclone, so that the objects are not specific to Fluvial.
        let setting = Setting::Checksum;
        self.movers
            .rclone
            .copy(setting, &self.path(name).display().to_string(), &format!("one:{BUCKET}/{name}"))
            .await?;
        Ok(Tree { shape, bytes })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Alternates Fluvial and the peer. The first round tries every tool, and later rounds use the fastest.
    async fn measure(&mut self, tree: &Tree, route: Route, rounds: usize) -> Result<(Rounds, CopyTool)> {
        let name = tree.shape.name;
        let case = route.case(name);
        let mut measured = Rounds::default();
        eprintln!("{case}: round 1 of {rounds}");
        measured.ours.push(self.ours(name, route).await?);
        let mut tried = Vec::new();
        let (from, to) = self.ends(name, "", route);
        for mover in CopyTool::all(&from, &to) {
            tried.push((self.theirs(name, route, mover, false).await?, mover));
        }
        tried.sort_by(|(one, _), (other, _)| one.seconds.total_cmp(&other.seconds));
        let (first, mover) = tried[0];
        measured.peer.push(first);
        for round in 2..=rounds {
            eprintln!("{case}: round {round} of {rounds}");
            measured.ours.push(self.ours(name, route).await?);
            measured.peer.push(self.theirs(name, route, mover, false).await?);
        }
        if route == Route::S3ToS3 {
            for round in 1..=rounds {
                eprintln!("{case}-checked: round {round} of {rounds}");
                measured.checked.push(self.theirs(name, route, CopyTool::Rclone(Setting::Checksum), true).await?);
            }
        }
        Ok((measured, mover))
    }

    fn ends(&self, tree: &str, target: &str, route: Route) -> (End, End) {
        let local = |name: &str| End::Folder(self.path(name));
        let remote = |name: &str| End::Prefix(name.to_owned());
        match route {
            Route::PathToS3 => (local(tree), remote(target)),
            Route::S3ToPath => (remote(tree), local(target)),
            Route::S3ToS3 => (remote(tree), remote(target)),
        }
    }

    fn next_target(&mut self) -> String {
        self.copies += 1;
        format!("copy-{}", self.copies)
    }

    async fn ours(&mut self, tree: &str, route: Route) -> Result<Usage> {
        let target = self.next_target();
        let local = |name: &str| format!("file://{}", self.path(name).display());
        let remote = |name: &str| format!("s3://{BUCKET}/{name}");
        let (from, to) = match route {
            Route::PathToS3 => (local(tree), remote(&target)),
            Route::S3ToPath => (remote(tree), local(&target)),
            Route::S3ToS3 => (remote(tree), remote(&target)),
        };
        let state = self.path("state");
        let mut command = Command::new(&self.this);
        command.args(["copy-once", &from, &to]).arg(&state);
        command.env(copy_once::ENDPOINT, &self.minio.endpoint).env(copy_once::REGION, Minio::REGION);
        command.env(copy_once::ACCESS_KEY, &self.minio.access_key);
        command.env(copy_once::SECRET_KEY, &self.minio.secret_key);
        let usage = measured::run(command, &self.path("ours.log")).await?;
        fs::remove_dir_all(&state).context("removing the state directory")?;
        self.clean(&target, route).await?;
        Ok(usage)
    }

    async fn theirs(&mut self, tree: &str, route: Route, mover: CopyTool, check: bool) -> Result<Usage> {
        let target = self.next_target();
        let (from, to) = self.ends(tree, &target, route);
        let mut usage = self.movers.copy(mover, &from, &to).await?;
        if check {
            let from = self.movers.remote("one", &from);
            let to = self.movers.remote("two", &to);
            usage = usage.and_then(self.movers.rclone.check(&from, &to).await?);
        }
        self.clean(&target, route).await?;
        Ok(usage)
    }

    /// Removes a copy and syncs, so that the next run does not pay for this one's writeback.
    async fn clean(&self, target: &str, route: Route) -> Result<()> {
        if route == Route::S3ToPath {
            fs::remove_dir_all(self.path(target)).with_context(|| format!("removing {target}"))?;
        } else {
            // Delete directly from MinIO's directory, which has no separate index. Using the API would take longer than
            // the copy.
            let folder = self.minio.dir().join(BUCKET).join(target);
            fs::remove_dir_all(folder).with_context(|| format!("removing {target}"))?;
        }
        tokio::task::spawn_blocking(nix::unistd::sync).await?;
        Ok(())
    }
}

/// Writes files with sizes in the given range, 100 per directory, and returns the total size.
fn make(folder: &Path, files: usize, smallest: usize, largest: usize) -> Result<u64> {
    let mut total = 0;
    for number in 0..files {
        let parent = folder.join(format!("d{:03}", number / 100));
        fs::create_dir_all(&parent)?;
        let data = tree::bytes(number as u64, size_of_file(number, smallest, largest));
        fs::write(parent.join(format!("f{number:05}")), &data).context("writing a file to copy")?;
        total += data.len() as u64;
    }
    Ok(total)
}

/// The size of a file. The sizes are spread over the range, and do not grow with the file's number.
fn size_of_file(number: usize, smallest: usize, largest: usize) -> usize {
    smallest + number.wrapping_mul(7919) % (largest - smallest + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_sizes_span_the_requested_range() {
        let sizes: Vec<_> = (0..2000).map(|number| size_of_file(number, 4096, 65536)).collect();
        assert!(sizes.iter().all(|size| (4096..=65536).contains(size)));
        let mean = sizes.iter().sum::<usize>() / sizes.len();
        assert!((32_000..38_000).contains(&mean), "{mean}");
        assert_eq!(size_of_file(3, 10, 10), 10);
    }

    #[test]
    fn generated_tree_matches_reported_size() {
        let folder = tempfile::tempdir().unwrap();
        let total = make(folder.path(), 201, 1, 50).unwrap();
        let mut found = (0, 0);
        for directory in fs::read_dir(folder.path()).unwrap() {
            for file in fs::read_dir(directory.unwrap().path()).unwrap() {
                found = (found.0 + 1, found.1 + file.unwrap().metadata().unwrap().len());
            }
        }
        assert_eq!(found, (201, total));
    }
}
