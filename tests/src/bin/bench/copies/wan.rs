//! The `wan` benchmark: copies, listings, mounts and hubs across simulated long-distance network lines
//! ([`fluvial_tests::machines::line`]).
//!
//! Fluvial runs as the real program with its defaults. Every copy, including those of the peer programs, is compared
//! with its source after the timing has ended. A case that fails is named at the end, and the other cases still run.

mod buckets;
mod commands;
mod consensus;
mod deployment;
mod first_read;
mod folders;
mod huge;
mod listings;
mod nodes;
mod peers;
mod relays;
mod results;
mod settings;
mod wire;
mod workload;
mod writes;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail};
use clap::{Args, ValueEnum};
use fluvial_tests::machines::line::Shape;
use tokio::runtime::Handle;
use tokio::task::block_in_place;

use self::buckets::Direction;
use self::relays::Listener;
use self::settings::{FAR, Run, Settings};
use self::workload::Workload;
use crate::common::figures::Report;
use crate::common::programs;
use crate::common::size::Size;

const FAR_AND_FAST: Shape = Shape::new(150, 1000);

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Run only these cases.
    #[arg(long, value_name = "CASE", value_delimiter = ',')]
    only: Vec<Case>,
    /// A factor for the number of small files and the size of large ones. Default: 1, and 10 at size `full`.
    #[arg(long)]
    scale: Option<f64>,
    #[command(flatten)]
    settings: Settings,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Case {
    FromSmall,
    ToSmall,
    FromMinio,
    ToMinio,
    FromLarge,
    ToLarge,
    ServerSide,
    Idle,
    FirstCommand,
    LocalFirst,
    LocalAgain,
    LocalFollow,
    RelaySmall,
    RelayLarge,
    RelayTwo,
    RelayReverse,
    RouteDirect,
    RouteHub,
    Nodes,
    List,
    ListFlat,
    Huge,
    HugeStart,
    Wire,
    Mount,
    MountSmall,
    Hubs,
}

impl Case {
    fn measure(self, run: &mut Run<'_>) -> Result<()> {
        let scale = run.scale;
        let small = |files| Workload::small(files, scale);
        let large = |files, mib| Workload::large(files, mib, scale);
        match self {
            Self::FromSmall => buckets::copy(run, Direction::From, small(3000)),
            Self::ToSmall => buckets::copy(run, Direction::To, small(3000)),
            Self::FromMinio => buckets::copy_with_minio(run, Direction::From, small(3000)),
            Self::ToMinio => buckets::copy_with_minio(run, Direction::To, small(3000)),
            Self::FromLarge => buckets::copy(run, Direction::From, large(4, 128)),
            Self::ToLarge => buckets::copy(run, Direction::To, large(4, 128)),
            Self::ServerSide => buckets::copy_inside_minio(run, large(4, 128)),
            Self::Idle => commands::idle(run, small(3000)),
            Self::FirstCommand => commands::first(run, small(100)),
            Self::LocalFirst => folders::first(run, Workload { size: 0, ..small(300_000) }),
            Self::LocalAgain => listings::local_again(run, Workload { size: 0, ..small(300_000) }),
            Self::LocalFollow => folders::follow(run, Workload { size: 0, ..small(100_000) }),
            Self::RelaySmall => relays::copy(run, Listener::Source, FAR, small(20_000)),
            Self::RelayLarge => relays::copy(run, Listener::Source, FAR_AND_FAST, large(4, 256)),
            Self::RelayTwo => relays::copy(run, Listener::Source, FAR_AND_FAST, large(2, 1024)),
            Self::RelayReverse => relays::copy(run, Listener::Target, FAR_AND_FAST, large(4, 256)),
            Self::RouteDirect => relays::copy_beside_writes(run, Listener::Source, FAR_AND_FAST, large(8, 256)),
            Self::RouteHub => relays::copy_beside_writes(run, Listener::Neither, FAR_AND_FAST, large(8, 256)),
            Self::Nodes => nodes::copy(run, Workload { size: 1 << 20, ..small(320) }),
            Self::List => listings::in_directories(run, small(100_000).files),
            Self::ListFlat => listings::flat(run, small(100_000).files),
            Self::Huge => huge::copy_and_cut_over(run, small(1_000_000).files),
            Self::HugeStart => huge::start_and_kill(run, small(10_000_000).files),
            Self::Wire => wire::bytes_by_kind(run, large(1, 64).size),
            Self::Mount => first_read::read(run, large(1, 256)),
            Self::MountSmall => first_read::read(run, small(200)),
            Self::Hubs => Handle::current().block_on(consensus::load(run)),
        }
    }
}

/// Runs the benchmark.
pub(crate) async fn run(size: Size, arguments: Arguments, report: &mut Report) -> Result<()> {
    let Arguments { only, scale, settings } = arguments;
    let scale = scale.unwrap_or(if size == Size::Full { 10.0 } else { 1.0 });
    programs::fluvial()?;
    let mut failed = Vec::new();
    for case in if only.is_empty() { Case::value_variants() } else { &only } {
        // A case blocks this task, so yield between cases to let the caller notice Ctrl-C.
        tokio::time::sleep(Duration::from_millis(50)).await;
        let name = case.to_possible_value().unwrap_or_default().get_name().to_owned();
        let started = Instant::now();
        let mut run = Run { name: &name, scale, settings: &settings, report };
        // The test helpers fail by panicking, so catch the panic and go on with the next case.
        let ended = block_in_place(|| catch_unwind(AssertUnwindSafe(|| case.measure(&mut run))));
        match ended.unwrap_or_else(|_| Err(anyhow!("see the panic above"))) {
            Ok(()) => eprintln!("{name}: done in {:.0?}", started.elapsed()),
            Err(error) => {
                eprintln!("{name} failed: {error:#}");
                failed.push(name);
            }
        }
    }
    if !failed.is_empty() {
        eprint!("{}", report.table());
        bail!("these cases failed: {}", failed.join(", "));
    }
    Ok(())
}
