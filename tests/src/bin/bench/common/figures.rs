//! Benchmark statistics and output: medians, percentiles, ratios, JSON lines and the table.

use std::fmt::Write as _;
use std::time::Duration;

use clap::ValueEnum;
use serde::Serialize;

/// The unit of a case's result, and whether higher is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Unit {
    WritesPerSecond,
    ReadsPerSecond,
    MibPerSecond,
    FilesPerSecond,
    Milliseconds,
    Kib,
    Mib,
    CpuSecondsPerGib,
    KibPerMember,
    Cores,
    Seconds,
    Leaders,
    Connections,
    Requests,
    RequestsPerObject,
    Pods,
    BytesPerObject,
    Percent,
    PercentCached,
}

impl Unit {
    /// The unit that is printed with this name.
    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::value_variants().iter().copied().find(|unit| unit.name() == name)
    }

    fn name(self) -> &'static str {
        match self {
            Self::WritesPerSecond => "writes/s",
            Self::BytesPerObject => "bytes/object",
            Self::Percent => "%",
            Self::PercentCached => "% cached",
            Self::ReadsPerSecond => "reads/s",
            Self::MibPerSecond => "MiB/s",
            Self::FilesPerSecond => "files/s",
            Self::Milliseconds => "ms",
            Self::Kib => "KiB",
            Self::Mib => "MiB",
            Self::CpuSecondsPerGib => "CPU s/GiB",
            Self::KibPerMember => "KiB/member",
            Self::Cores => "cores",
            Self::Seconds => "s",
            Self::Leaders => "leaders",
            Self::Connections => "connections",
            Self::Requests => "requests",
            Self::RequestsPerObject => "requests/object",
            Self::Pods => "pods",
        }
    }

    fn more_is_better(self) -> bool {
        match self {
            Self::WritesPerSecond
            | Self::ReadsPerSecond
            | Self::MibPerSecond
            | Self::FilesPerSecond
            | Self::Pods
            | Self::PercentCached => true,
            Self::Milliseconds
            | Self::Kib
            | Self::Mib
            | Self::CpuSecondsPerGib
            | Self::KibPerMember
            | Self::Cores
            | Self::Seconds
            | Self::Leaders
            | Self::Connections
            | Self::Requests
            | Self::BytesPerObject
            | Self::Percent
            | Self::RequestsPerObject => false,
        }
    }
}

/// The name that is printed in place of a peer program's when a result is compared with a fixed target value.
pub(crate) const DESIGN: &str = "the design's limit";

/// The raw results of one benchmark case: a value per round, for Fluvial and for the program it is compared with.
#[derive(Debug)]
pub(crate) struct Case<'a> {
    pub(crate) area: &'static str,
    pub(crate) case: String,
    pub(crate) unit: Unit,
    pub(crate) ours: &'a [f64],
    pub(crate) peer: &'a [f64],
    pub(crate) peer_name: &'a str,
    /// The factor by which Fluvial should beat the peer program, if the case has such a target.
    pub(crate) bar: Option<f64>,
    pub(crate) note: String,
}

/// One case, as it is printed.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Line {
    area: &'static str,
    case: String,
    unit: &'static str,
    ours: f64,
    peer: f64,
    peer_name: String,
    /// Fluvial's improvement factor over the peer, whatever the unit.
    ratio: f64,
    /// The lowest and the highest ratio of single rounds.
    #[serde(skip_serializing_if = "Option::is_none")]
    spread: Option<[f64; 2]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    bar: Option<f64>,
    note: String,
}

impl Line {
    fn of(case: Case<'_>) -> Self {
        let ours = median(case.ours);
        let peer = median(case.peer);
        Self {
            area: case.area,
            case: case.case,
            unit: case.unit.name(),
            ours: rounded(ours),
            peer: rounded(peer),
            peer_name: case.peer_name.to_owned(),
            ratio: rounded(ratio(case.unit, ours, peer)),
            spread: spread(case.unit, case.ours, case.peer).map(|ends| ends.map(rounded)),
            bar: case.bar,
            note: case.note,
        }
    }
}

/// The results that a benchmark has printed so far, kept for the final table.
#[derive(Debug, Default)]
pub(crate) struct Report {
    lines: Vec<Line>,
}

impl Report {
    /// Prints a case immediately, so that an interrupted run keeps its results.
    pub(crate) fn add(&mut self, case: Case<'_>) -> anyhow::Result<()> {
        let line = Line::of(case);
        println!("{}", serde_json::to_string(&line)?);
        self.lines.push(line);
        Ok(())
    }

    /// Formats all results as a table.
    pub(crate) fn table(&self) -> String {
        let mut table = format!(
            "{:<24} {:>10} {:>12} {:>12} {:>7} {:>14} {:>5}  peer\n",
            "case", "unit", "ours", "peer", "ratio", "spread", "bar"
        );
        for line in &self.lines {
            let bar = line.bar.map_or_else(String::new, |bar| bar.to_string());
            let spread = line.spread.map_or_else(String::new, |[low, high]| format!("{low:.2} to {high:.2}"));
            let Line { case, unit, ours, peer, ratio, peer_name, .. } = line;
            // Writing to a string does not fail.
            let _ = writeln!(
                table,
                "{case:<24} {unit:>10} {ours:>12} {peer:>12} {ratio:>7} {spread:>14} {bar:>5}  {peer_name}"
            );
        }
        table
    }
}

/// Our improvement factor over the peer, or 0 if either measurement is invalid.
fn ratio(unit: Unit, ours: f64, peer: f64) -> f64 {
    if !(ours > 0.0 && peer > 0.0) {
        return 0.0;
    }
    if unit.more_is_better() { ours / peer } else { peer / ours }
}

/// Returns the lowest and highest improvement factor among the rounds. Each round is compared with the peer's result of
/// the same round, or with the peer's only result.
fn spread(unit: Unit, ours: &[f64], peer: &[f64]) -> Option<[f64; 2]> {
    if ours.len() < 2 || ![1, ours.len()].contains(&peer.len()) {
        return None;
    }
    let ratios = ours.iter().zip(peer.iter().cycle()).map(|(ours, peer)| ratio(unit, *ours, *peer));
    Some([ratios.clone().reduce(f64::min)?, ratios.reduce(f64::max)?])
}

/// The median, or 0 for no values.
pub(crate) fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let middle = sorted.len() / 2;
    match sorted.len() {
        0 => 0.0,
        even if even % 2 == 0 => f64::midpoint(sorted[middle - 1], sorted[middle]),
        _ => sorted[middle],
    }
}

/// The nearest-rank percentile of sorted values, or zero for none.
pub(crate) fn percentile(sorted: &[Duration], percent: usize) -> Duration {
    let rank = (sorted.len() * percent).div_ceil(100).max(1);
    sorted.get(rank - 1).or_else(|| sorted.last()).copied().unwrap_or_default()
}

/// Converts a duration to milliseconds.
pub(crate) fn milliseconds(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1000.0
}

fn rounded(value: f64) -> f64 {
    // Round large values to integers, and small ones to three decimals.
    if value >= 100.0 { value.round() } else { (value * 1000.0).round() / 1000.0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(values: impl IntoIterator<Item = u64>) -> Vec<Duration> {
        values.into_iter().map(Duration::from_millis).collect()
    }

    #[test]
    fn ratio_above_one_is_better_for_every_unit() {
        assert_eq!(ratio(Unit::WritesPerSecond, 300.0, 100.0), 3.0);
        assert_eq!(ratio(Unit::Milliseconds, 300.0, 100.0), 1.0 / 3.0);
        assert_eq!(ratio(Unit::Mib, 50.0, 100.0), 2.0);
        assert_eq!(ratio(Unit::CpuSecondsPerGib, 1.0, 4.0), 4.0);
    }

    #[test]
    fn invalid_measurement_gives_zero_ratio() {
        assert_eq!(ratio(Unit::Milliseconds, 0.0, 100.0), 0.0);
        assert_eq!(ratio(Unit::MibPerSecond, 100.0, 0.0), 0.0);
        assert_eq!(ratio(Unit::MibPerSecond, f64::NAN, 1.0), 0.0);
    }

    #[test]
    fn the_spread_pairs_the_rounds() {
        assert_eq!(spread(Unit::Seconds, &[1.0, 4.0, 2.0], &[2.0, 4.0, 3.0]), Some([1.0, 2.0]));
        assert_eq!(spread(Unit::Seconds, &[1.0], &[2.0]), None);
        assert_eq!(spread(Unit::Seconds, &[1.0, 2.0], &[]), None);
    }

    #[test]
    fn median_ignores_one_outlier() {
        assert_eq!(median(&[900.0, 1.0, 1000.0]), 900.0);
        assert_eq!(median(&[4.0, 1.0, 2.0, 3.0]), 2.5);
        assert_eq!(median(&[]), 0.0);
    }

    #[test]
    fn percentile_uses_nearest_rank() {
        let hundred = ms(1..=100);
        assert_eq!([1, 50, 99, 100].map(|p| percentile(&hundred, p).as_millis()), [1, 50, 99, 100]);
        assert_eq!(percentile(&ms([7]), 99), Duration::from_millis(7));
        assert_eq!(percentile(&ms([1, 2, 3]), 50), Duration::from_millis(2));
        assert_eq!(percentile(&[], 50), Duration::ZERO);
    }

    #[test]
    fn json_line_has_stable_fields_and_order() {
        let line = Line::of(Case {
            area: "hub",
            case: "write-1".into(),
            unit: Unit::WritesPerSecond,
            ours: &[1000.4, 1.0, 2000.0],
            peer: &[500.0],
            peer_name: "etcd",
            bar: Some(1.2),
            note: String::new(),
        });
        assert_eq!(
            serde_json::to_string(&line).unwrap(),
            r#"{"area":"hub","case":"write-1","unit":"writes/s","ours":1000.0,"peer":500.0,"peer_name":"etcd","ratio":2.001,"spread":[0.002,4.0],"bar":1.2,"note":""}"#
        );
    }
}
