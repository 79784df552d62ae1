//! The `mount` benchmark: an S3 dataset mounted as a directory. Warm reads are compared with the same files on the
//! local disk, and cold reads with other tools that mount a bucket.
//!
//! Warm reads are measured by fio, with the files in the page cache on both sides. Cold reads are measured by this
//! program, through a fresh mount, after dropping the page cache.

use std::fs::{self, File};
use std::io::Read as _;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;

use crate::caches::checkpoint;
use crate::caches::idle_fs::{IdleFs, Opens};
use crate::caches::mounted::{Kind, Server, World};
use crate::common::figures::{Case, DESIGN, Report, Unit, median};
use crate::common::programs;
use crate::common::size::Size;

const AREA: &str = "mount";
pub(crate) const BUCKET: &str = "bench";
pub(crate) const JUICEFS_BUCKET: &str = "juicefs";
const MIB: f64 = (1 << 20) as f64;
const SMALL_BYTES: usize = 16 << 10;
/// The number of readers, and of files, in the parallel cases.
const READERS: usize = 4;

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Measure only the cold reads.
    #[arg(long)]
    only_cold: bool,
    /// Default: 3, and 5 at size `full`.
    #[arg(long)]
    rounds: Option<NonZeroUsize>,
}

/// The benchmark's parameters.
pub(crate) struct Plan {
    pub(crate) large_bytes: usize,
    pub(crate) small_files: usize,
    pub(crate) rounds: usize,
    pub(crate) fio_seconds: u32,
}

impl Plan {
    pub(crate) fn of(size: Size) -> Self {
        match size {
            Size::Small => Self { large_bytes: 512 << 20, small_files: 2000, rounds: 3, fio_seconds: 3 },
            Size::Full => Self { large_bytes: 2 << 30, small_files: 2000, rounds: 5, fio_seconds: 10 },
        }
    }
}

/// One mount tool's cold results, per round.
#[derive(Default)]
pub(crate) struct Cold {
    pub(crate) sequential: Vec<f64>,
    four: Vec<f64>,
    pub(crate) small: Vec<f64>,
}

/// Runs the benchmark.
pub(crate) async fn run(size: Size, arguments: Arguments, report: &mut Report) -> Result<()> {
    let mut plan = Plan::of(size);
    plan.rounds = arguments.rounds.map_or(plan.rounds, NonZeroUsize::get);
    let folder = tempfile::Builder::new().prefix("bench-mount-").tempdir()?;
    let source = folder.path().join("source");
    make(&source, &plan)?;
    programs::peer("minio")?;
    let minio = Minio::start();
    minio.create_bucket(BUCKET);
    minio.create_bucket(JUICEFS_BUCKET);
    upload(&minio, &source)?;
    let server = Server::start(folder.path(), &[])?;
    let world = World { minio: &minio, server: &server, folder: folder.path(), bucket: BUCKET };
    world.fill_juicefs(&source, JUICEFS_BUCKET)?;

    let kinds = [&[Kind::Fluvial][..], &Kind::PEERS].concat();
    let mut cold: Vec<(Kind, Cold)> = kinds.into_iter().map(|kind| (kind, Cold::default())).collect();
    for round in 0..plan.rounds {
        for (kind, reached) in &mut cold {
            eprintln!("{} cold, round {}", kind.name(), round + 1);
            let mounted = world.mount(*kind, round)?;
            read_cold(&mounted.directory, &plan, reached)?;
            world.unmount(*kind, mounted)?;
        }
    }
    cold_lines(report, &cold)?;
    if arguments.only_cold {
        return Ok(());
    }

    let mounted = world.mount(Kind::Fluvial, plan.rounds)?;
    // Read everything, so that every file is fully cached.
    let difference = tree::difference(&source, &mounted.directory);
    ensure!(difference.is_empty(), "the mount differs from the source: {difference}");
    let peak = server.mount_peak_mib()?;
    warm(report, &plan, &mounted.directory, &source)?;
    small_cached(report, &plan, &world, &source)?;
    report.add(Case {
        area: AREA,
        case: "rss".into(),
        unit: Unit::Mib,
        ours: &[peak],
        peer: &[100.0],
        peer_name: DESIGN,
        bar: Some(1.0),
        note: "highest resident memory of the mount process after everything was read through it".into(),
    })?;
    world.unmount(Kind::Fluvial, mounted)?;
    checkpoint::run(report, &world, plan.large_bytes, plan.rounds)
}

pub(crate) fn make(source: &Path, plan: &Plan) -> Result<()> {
    eprintln!("creating the files");
    fs::create_dir_all(source.join("small"))?;
    fs::write(source.join("large"), tree::bytes(1, plan.large_bytes))?;
    for number in 0..READERS {
        let name = format!("part-{number}");
        fs::write(source.join(name), tree::bytes(2 + number as u64, plan.large_bytes / READERS))?;
    }
    for number in 0..plan.small_files {
        fs::write(source.join(format!("small/{number:05}")), tree::bytes(100 + number as u64, SMALL_BYTES))?;
    }
    Ok(())
}

pub(crate) fn upload(minio: &Minio, source: &Path) -> Result<()> {
    for name in ["large".to_owned()].into_iter().chain((0..READERS).map(|number| format!("part-{number}"))) {
        minio.put_object(BUCKET, &name, &fs::read(source.join(&name))?);
    }
    for entry in fs::read_dir(source.join("small"))? {
        let entry = entry?;
        let name = entry.file_name().into_string().ok().context("a generated file name is not UTF-8")?;
        minio.put_object(BUCKET, &format!("small/{name}"), &fs::read(entry.path())?);
    }
    Ok(())
}

/// Drops the system's page cache.
pub(crate) fn drop_page_cache() -> Result<()> {
    nix::unistd::sync();
    fs::write("/proc/sys/vm/drop_caches", "3").context("dropping the page cache needs root")
}

/// Reads a whole file and returns its size.
fn read_through(path: &Path) -> Result<u64> {
    read_into(path, &mut vec![0; 1 << 20])
}

fn read_into(path: &Path, buffer: &mut [u8]) -> Result<u64> {
    let mut file = File::open(path).with_context(|| format!("opening {}", path.display()))?;
    let mut bytes = 0;
    loop {
        match file.read(buffer)? {
            0 => return Ok(bytes),
            read => bytes += read as u64,
        }
    }
}

pub(crate) fn read_cold(directory: &Path, plan: &Plan, reached: &mut Cold) -> Result<()> {
    drop_page_cache()?;
    let started = Instant::now();
    let bytes = read_through(&directory.join("large"))?;
    ensure!(bytes == plan.large_bytes as u64, "read {bytes} bytes, which is not the size of the large file");
    reached.sequential.push(bytes as f64 / MIB / started.elapsed().as_secs_f64());

    drop_page_cache()?;
    let started = Instant::now();
    let readers: Vec<_> = (0..READERS)
        .map(|number| directory.join(format!("part-{number}")))
        .map(|path| std::thread::spawn(move || read_through(&path)))
        .collect();
    let mut bytes = 0;
    for reader in readers {
        bytes += reader.join().map_err(|_| anyhow::anyhow!("a reader thread panicked"))??;
    }
    reached.four.push(bytes as f64 / MIB / started.elapsed().as_secs_f64());

    drop_page_cache()?;
    reached.small.push(small(directory, plan)?);
    Ok(())
}

/// Reads every small file sequentially, and returns files per second.
fn small(directory: &Path, plan: &Plan) -> Result<f64> {
    let paths: Vec<PathBuf> =
        (0..plan.small_files).map(|number| directory.join(format!("small/{number:05}"))).collect();
    let mut buffer = vec![0; 1 << 20];
    let started = Instant::now();
    for path in &paths {
        ensure!(read_into(path, &mut buffer)? == SMALL_BYTES as u64, "{} has the wrong length", path.display());
    }
    Ok(paths.len() as f64 / started.elapsed().as_secs_f64())
}

fn cold_lines(report: &mut Report, cold: &[(Kind, Cold)]) -> Result<()> {
    type Of = fn(&Cold) -> &Vec<f64>;
    let cases: [(&str, Unit, f64, Of); 3] = [
        ("cold-seq", Unit::MibPerSecond, 1.0, |cold| &cold.sequential),
        ("cold-4t", Unit::MibPerSecond, 1.0, |cold| &cold.four),
        ("small-first", Unit::FilesPerSecond, 4.0, |cold| &cold.small),
    ];
    let (ours, peers) = cold.split_first().context("no result for Fluvial")?;
    for (case, unit, bar, of) in cases {
        let (best, reached) = peers
            .iter()
            .max_by(|one, other| median(of(&one.1)).total_cmp(&median(of(&other.1))))
            .context("no results for peers")?;
        let others: Vec<String> =
            peers.iter().map(|(kind, cold)| format!("{} {:.0}", kind.name(), median(of(cold)))).collect();
        report.add(Case {
            area: AREA,
            case: case.into(),
            unit,
            ours: of(&ours.1),
            peer: of(reached),
            peer_name: best.name(),
            bar: Some(bar),
            note: format!("cold caches; the best of {}", others.join(", ")),
        })?;
    }
    Ok(())
}

/// Measures warm reads, alternating between the mount and the local disk.
fn warm(report: &mut Report, plan: &Plan, mount: &Path, source: &Path) -> Result<()> {
    let jobs: [(&str, &[&str]); 5] = [
        ("warm-seq", &["--rw=read", "--bs=1M", "--ioengine=sync"]),
        ("warm-4t", &["--rw=read", "--bs=1M", "--ioengine=sync", "--numjobs=4", "--thread"]),
        ("warm-rand4k", &["--rw=randread", "--bs=4k", "--ioengine=sync"]),
        ("warm-rand256k", &["--rw=randread", "--bs=256k", "--ioengine=sync"]),
        ("warm-mmap", &["--rw=read", "--bs=1M", "--ioengine=mmap"]),
    ];
    for (case, arguments) in jobs {
        eprintln!("{case}");
        let mut ours = Vec::new();
        let mut native = Vec::new();
        for directory in [mount, source] {
            read_through(&directory.join("large"))?;
        }
        for _ in 0..plan.rounds {
            ours.push(fio(&mount.join("large"), arguments, plan.fio_seconds)?);
            native.push(fio(&source.join("large"), arguments, plan.fio_seconds)?);
        }
        report.add(Case {
            area: AREA,
            case: case.into(),
            unit: Unit::MibPerSecond,
            ours: &ours,
            peer: &native,
            peer_name: "the disk",
            bar: Some(0.95),
            note: format!("fio {}, in the page cache on both sides", arguments.join(" ")),
        })?;
    }
    Ok(())
}

/// Measures small files that are cached and in the page cache, and the limits of any FUSE file system.
fn small_cached(report: &mut Report, plan: &Plan, world: &World<'_>, source: &Path) -> Result<()> {
    let cases = [
        ("small-cached-once", None, "the first pass through a new mount of a cached dataset"),
        ("small-cached", None, "the second pass"),
        ("small-limit", None, "not Fluvial: a FUSE server that only answers each open"),
        ("small-limit-no-open", None, "not Fluvial: a FUSE server that is not told of opens"),
    ];
    let mut ours = cases.map(|_| Vec::new());
    let mut native = Vec::new();
    let directory = world.folder.join("mount-again");
    let mount_point = directory.to_str().context("a UTF-8 path")?;
    let second_pass = |directory: &Path| small(directory, plan).and_then(|_| small(directory, plan));
    for _ in 0..plan.rounds {
        world.server.run(&["mount", &Kind::Fluvial.name_in(plan.rounds), mount_point, "--detach"])?;
        ours[0].push(small(&directory, plan)?);
        ours[1].push(small(&directory, plan)?);
        world.server.run(&["unmount", mount_point])?;
        for (results, opens) in ours[2..].iter_mut().zip([Opens::Answered, Opens::LeftToKernel]) {
            fs::create_dir_all(&directory)?;
            let session = IdleFs { opens, contents: vec![0; SMALL_BYTES] }.mount(&directory)?;
            results.push(second_pass(&directory)?);
            session.umount_and_join()?;
        }
        native.push(second_pass(source)?);
    }
    for ((case, bar, note), ours) in cases.into_iter().zip(&ours) {
        report.add(Case {
            area: AREA,
            case: case.into(),
            unit: Unit::FilesPerSecond,
            ours,
            peer: &native,
            peer_name: "the disk",
            bar,
            note: format!("files opened, read and closed in turn; {note}"),
        })?;
    }
    Ok(())
}

/// Runs one fio job on a file that is in the page cache, and returns its throughput in MiB/s.
pub(crate) fn fio(file: &Path, arguments: &[&str], seconds: u32) -> Result<f64> {
    let output = Command::new("fio")
        .args(["--name=warm", "--readonly", "--invalidate=0", "--time_based", "--group_reporting", "--minimal"])
        .arg(format!("--runtime={seconds}"))
        .arg(format!("--filename={}", file.display()))
        .args(arguments)
        .output()
        .context("starting fio: `tests/bed/install benches` installs it")?;
    ensure!(output.status.success(), "fio exited with {}: {}", output.status, String::from_utf8_lossy(&output.stderr));
    // The seventh field of fio's terse output is the read throughput in KiB/s.
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let kib: f64 = text.split(';').nth(6).and_then(|field| field.parse().ok()).context("reading fio's output")?;
    Ok(kib / 1024.0)
}
