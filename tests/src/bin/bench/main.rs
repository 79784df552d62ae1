//! `bench AREA`: compares Fluvial with peer programs in one run on one machine.
//!
//! Prints one JSON line per case to stdout ([`common::figures::Line`]), and progress and a table to stderr. Both sides
//! alternate with the same disk, payload and client count; each result is the median of the rounds.
//! `docs/benchmarks.md` describes the cases and the fairness rules.
//!
//! Invariants: a ratio above 1 always means that Fluvial is better; all processes and files are cleaned up on exit,
//! including Ctrl-C. Deliberately absent: pass/fail verdicts. Targets are shown but never enforced, so no test depends
//! on timing.
#![allow(clippy::print_stdout, reason = "this program reports on stdout")]

mod alternate;
mod caches;
mod common;
mod copies;
mod hubs;

use anyhow::{Context as _, Result};
use clap::{Parser, Subcommand};

use common::figures::Report;

use self::common::size::Size;

#[derive(Debug, Parser)]
#[command(name = "bench", about = "Measures one area of Fluvial against its peers")]
struct Arguments {
    #[command(subcommand)]
    area: Area,
    /// Benchmark size; `small` takes minutes.
    #[arg(long, env = "BENCH_SIZE", value_enum, default_value_t = Size::Small, global = true)]
    size: Size,
}

#[derive(Debug, Subcommand)]
enum Area {
    /// Three hubs against three etcd members: writes, linearizable reads, watches, a killed leader.
    Hub,
    /// Verified copies of trees between paths, S3 and Azure against rclone.
    Transfer(copies::transfer::Arguments),
    /// Copies, relays, listings, mounts and hubs across long lines, against tuned peers.
    Wan(copies::wan::Arguments),
    /// Mounted S3 datasets: warm reads against the local disk, cold reads against rclone mount, s3fs and JuiceFS.
    Mount(caches::mount::Arguments),
    /// The ways in which training reads a distant bucket, against rclone mount and JuiceFS.
    Reads(caches::reads::Arguments),
    /// The native cache against Alluxio, JuiceFS and mount programs, all run by Fluvial.
    Engines,
    /// Backups and restores of large files and of real folders, against restic.
    Backup(copies::backup::Arguments),
    /// Time to bind Datasets in a Kubernetes cluster with thousands of nodes.
    Bind,
    /// Scheduling locality of 1,000 pods that read a dataset.
    Place,
    /// The caches of several nodes as one: later epochs without the store, and small files from neighbours.
    Pool(caches::pool::Arguments),
    /// Loading a model on every node of a cluster, against a download on each.
    Model(caches::model::Arguments),
    /// Thousands of members with one and three hubs: memory, change propagation, full restart, and 10% of members
    /// flapping. 100,000 datasets under a CopyRule: an idle hub, and the loss of a Storage.
    Fleet(hubs::fleet::Arguments),
    /// A hub with a million datasets, against PostgreSQL with the same tables; ten million files, against DuckDB.
    Catalog(hubs::catalog::Arguments),
    /// Any of the areas with two builds in turn, against each other.
    Alternate(alternate::Arguments),
    /// Fills a hub's store, in a process of its own.
    #[command(hide = true)]
    Fill(hubs::fill::Arguments),
    /// Fills a hub's store with datasets under a CopyRule, in a process of its own.
    #[command(hide = true)]
    FillProtected(hubs::fill_protected::Arguments),
    /// Runs a subset of the simulated members.
    #[command(hide = true)]
    Members(hubs::crowds::Arguments),
    /// One backup, in a process of its own.
    #[command(hide = true)]
    BackupOnce(copies::backup::Once),
    /// Runs one copy in a separate process, to measure its memory and CPU time.
    #[command(hide = true)]
    CopyOnce(copies::copy_once::Arguments),
}

fn main() -> Result<()> {
    // Limit the allocator's arenas as the agent does, so that memory use is comparable.
    fluvial_mount::limit_malloc_arenas();
    tokio::runtime::Runtime::new().context("starting the runtime")?.block_on(run())
}

async fn run() -> Result<()> {
    let Arguments { area, size } = Arguments::parse();
    let mut report = Report::default();
    let area = async {
        match area {
            Area::Hub => hubs::hub::run(size, &mut report).await,
            Area::Transfer(arguments) => copies::transfer::run(size, arguments, &mut report).await,
            Area::Wan(arguments) => copies::wan::run(size, arguments, &mut report).await,
            Area::Mount(arguments) => caches::mount::run(size, arguments, &mut report).await,
            Area::Reads(arguments) => caches::reads::run(&arguments, &mut report),
            Area::Engines => caches::engines::run(size, &mut report),
            Area::Backup(arguments) => Box::pin(copies::backup::run(size, arguments, &mut report)).await,
            Area::Bind => caches::bind::run(size, &mut report).await,
            Area::Place => caches::place::run(size, &mut report).await,
            Area::Pool(arguments) => caches::pool::run(size, &arguments, &mut report),
            Area::Model(arguments) => tokio::task::block_in_place(|| caches::model::run(size, &arguments, &mut report)),
            Area::Fleet(arguments) => hubs::fleet::run(size, arguments, &mut report).await,
            Area::Catalog(arguments) if arguments.is_for_starts() => {
                Box::pin(hubs::starts::run(arguments.datasets(size), &mut report)).await
            }
            Area::Catalog(arguments) => hubs::catalog::run(size, arguments, &mut report).await,
            Area::Alternate(arguments) => alternate::run(arguments, &mut report).await,
            Area::Fill(arguments) => return hubs::fill::run(arguments).await,
            Area::FillProtected(arguments) => return hubs::fill_protected::run(arguments).await,
            Area::Members(arguments) => return hubs::crowds::serve(arguments).await,
            Area::BackupOnce(arguments) => return copies::backup::once(arguments).await,
            Area::CopyOnce(arguments) => return copies::copy_once::run(arguments).await,
        }?;
        eprint!("{}", report.table());
        Ok(())
    };
    tokio::select! {
        // Dropping the benchmark's future kills its processes and removes its files.
        _ = tokio::signal::ctrl_c() => anyhow::bail!("interrupted"),
        ended = Box::pin(area) => ended,
    }
}
