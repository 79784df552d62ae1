//! Collects the samples of a case, and prints how Fluvial's compare with those of the fastest peer program.

use std::collections::BTreeMap;

use anyhow::Result;
use fluvial_tests::machines::line::Shape;
use fluvial_tests::servers::memory_s3::Requests;

use super::settings::{AREA, Run};
use super::workload::Workload;
use crate::common::figures::{Case, Unit, median};
use crate::common::measured::Usage;

pub(super) const OURS: &str = "fluvial";

type Sample = (Usage, Served);

/// The load that a run has put on the store. A quantity that was not measured is zero.
#[derive(Debug, Default)]
pub(super) struct Served {
    pub(super) requests: Requests,
    pub(super) connections: u64,
    pub(super) cpu_seconds: f64,
}

impl From<Requests> for Served {
    fn from(requests: Requests) -> Self {
        Self { requests, ..Self::default() }
    }
}

pub(super) struct Results {
    case: String,
    note: String,
    /// The samples of each program.
    samples: BTreeMap<&'static str, Vec<Sample>>,
}

impl Results {
    pub(super) fn new(case: &str, workload: Workload, shape: Option<Shape>) -> Self {
        let line = shape.map(|shape| format!(", {:?}, {} Mbit/s", shape.round_trip, shape.bytes_per_second / 125_000));
        let note = format!("{} files of {} bytes{}", workload.files, workload.size, line.unwrap_or_default());
        Self { case: case.to_owned(), note, samples: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, program: &'static str, usage: Usage, served: impl Into<Served>) {
        let served = served.into();
        eprintln!("{}: {program}: {usage:.2?} {served:.2?}", self.case);
        self.samples.entry(program).or_default().push((usage, served));
    }

    fn values(&self, program: &str, value: impl Fn(&Sample) -> f64) -> Vec<f64> {
        self.samples.get(program).into_iter().flatten().map(value).collect()
    }

    /// Prints the case's elapsed time, requests, CPU time and memory. `bar` is the target ratio for the elapsed time.
    pub(super) fn print(&self, run: &mut Run<'_>, bar: Option<f64>) -> Result<()> {
        let seconds = |program: &str| median(&self.values(program, |(usage, _)| usage.seconds));
        let peers = self.samples.keys().copied().filter(|program| *program != OURS);
        let fastest = peers.min_by(|one, other| seconds(one).total_cmp(&seconds(other)));
        let peer_name = fastest.unwrap_or("none");
        let mut print = |suffix, unit, bar, value: fn(&Sample) -> f64| {
            let ours = &self.values(OURS, value);
            let peer = &self.values(peer_name, value);
            if median(ours) == 0.0 {
                return Ok(());
            }
            let case = format!("{}{suffix}", self.case);
            let note = self.note.clone();
            run.report.add(Case { area: AREA, case, unit, ours, peer, peer_name, bar, note })
        };
        print("", Unit::Seconds, fastest.and(bar), |(usage, _)| usage.seconds)?;
        print("-requests", Unit::Requests, None, |(_, served)| served.requests.total() as f64)?;
        print("-connections", Unit::Connections, None, |(_, served)| served.connections as f64)?;
        print("-store-cpu", Unit::Seconds, None, |(_, served)| served.cpu_seconds)?;
        print("-cpu", Unit::Seconds, None, |(usage, _)| usage.cpu_seconds)?;
        print("-rss", Unit::Mib, None, |(usage, _)| usage.peak_mib)
    }

    /// Prints Fluvial's throughput (`amount` per second), compared with the rate `limit`, which is labelled
    /// `peer_name`.
    pub(super) fn print_rate(
        &self,
        run: &mut Run<'_>,
        (amount, unit): (f64, Unit),
        (limit, peer_name): (f64, &str),
        bar: Option<f64>,
    ) -> Result<()> {
        let ours = &self.values(OURS, |(usage, _)| amount / usage.seconds);
        let case = format!("{}-rate", self.case);
        let note = self.note.clone();
        run.report.add(Case { area: AREA, case, unit, ours, peer: &[limit], peer_name, bar, note })
    }

    /// Prints the share of the line's bandwidth that Fluvial has used.
    pub(super) fn print_share(&self, run: &mut Run<'_>, moved: Workload, shape: Shape, bar: Option<f64>) -> Result<()> {
        let line = shape.bytes_per_second as f64 / f64::from(1 << 20);
        self.print_rate(run, (moved.mib(), Unit::MibPerSecond), (line, "the line"), bar)
    }
}
