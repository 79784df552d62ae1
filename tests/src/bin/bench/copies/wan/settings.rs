//! The settings that all cases of the `wan` benchmark share.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use fluvial_tests::machines::line::Shape;
use fluvial_tests::servers::memory_s3::MemoryS3;
use tempfile::TempDir;

use crate::common::figures::{Case, DESIGN, Report, Unit};

pub(super) const AREA: &str = "wan";
pub(super) const BUCKET: &str = "bench";
/// The network line between two clouds: a round trip of 100 ms, and 400 Mbit/s.
pub(super) const FAR: Shape = Shape::new(100, 400);

#[derive(Debug, Args)]
pub(super) struct Settings {
    /// Each figure is the median of this many rounds.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..))]
    pub(super) rounds: u8,
    /// Measure only Fluvial.
    #[arg(long)]
    pub(super) no_peers: bool,
    /// In copies to and from buckets, the only peer is rclone with its checksums on.
    #[arg(long, conflicts_with = "no_peers")]
    pub(super) peer_checksums: bool,
    /// Where local sources and copies are. Journals and caches are in TMPDIR.
    #[arg(long, value_name = "DIR", default_value = "/dev/shm")]
    files: PathBuf,
    /// Replaces the round trip of each case's line.
    #[arg(long, value_name = "MS")]
    round_trip: Option<u64>,
    /// Replaces the rate of each case's line.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    mbit: Option<u64>,
    /// Let the store refuse requests beyond this many a second.
    #[arg(long, value_name = "REQUESTS", value_parser = clap::value_parser!(u32).range(1..))]
    throttle: Option<u32>,
    /// Let the first scan end before the sync begins.
    #[arg(long)]
    pub(super) wait: bool,
    /// Passed to `fluvial sync`.
    #[arg(long)]
    pub(super) parallelism: Option<u32>,
    /// An option for buckets that are sources.
    #[arg(long, value_name = "KEY=VALUE")]
    source_option: Vec<String>,
    /// Print each command and each request to the store, with its time.
    #[arg(long)]
    pub(super) trace: bool,
}

/// The run of one case.
pub(super) struct Run<'a> {
    pub(super) name: &'a str,
    pub(super) scale: f64,
    pub(super) settings: &'a Settings,
    pub(super) report: &'a mut Report,
}

impl Run<'_> {
    /// Prints one measurement of Fluvial as the case `NAME-SUFFIX`, compared with the value `target` if there is one.
    pub(super) fn print(&mut self, suffix: &str, unit: Unit, ours: f64, target: Option<f64>, note: &str) -> Result<()> {
        let case = format!("{}-{suffix}", self.name);
        let peer = target.as_slice();
        let peer_name = if target.is_some() { DESIGN } else { "none" };
        let bar = target.map(|_| 1.0);
        self.report.add(Case { area: AREA, case, unit, ours: &[ours], peer, peer_name, bar, note: note.to_owned() })
    }
}

impl Settings {
    pub(super) fn folder(&self) -> Result<TempDir> {
        let made = tempfile::Builder::new().prefix("bench-wan-").tempdir_in(&self.files);
        made.with_context(|| format!("making a directory in {}", self.files.display()))
    }

    pub(super) fn shape(&self, usual: Shape) -> Shape {
        Shape {
            round_trip: self.round_trip.map_or(usual.round_trip, Duration::from_millis),
            bytes_per_second: self.mbit.map_or(usual, |mbit| Shape::new(0, mbit)).bytes_per_second,
            ..usual
        }
    }

    pub(super) fn store(&self) -> MemoryS3 {
        let store = MemoryS3::start();
        store.throttle(self.throttle);
        if self.trace {
            store.trace();
        }
        store
    }

    pub(super) fn source_options(&self) -> impl Iterator<Item = String> {
        self.source_option.iter().map(|option| format!("--option={option}"))
    }
}
