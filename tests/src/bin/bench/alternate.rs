//! Compares two builds, by running the same benchmark with each of them in turn.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use serde::Deserialize;
use tokio::process::Command;

use crate::common::figures::{Case, Report, Unit};

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The directory with `fluvial` and `bench` of the build to compare with.
    baseline: PathBuf,
    /// The same for the changed build.
    changed: PathBuf,
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
    /// The area and its options.
    #[arg(last = true, required = true)]
    benchmark: Vec<String>,
}

/// The fields that the comparison needs from one JSON line of a benchmark's output.
#[derive(Deserialize)]
struct Figure {
    case: String,
    unit: String,
    ours: f64,
}

pub(crate) async fn run(arguments: Arguments, report: &mut Report) -> Result<()> {
    let Arguments { baseline, changed, rounds, benchmark } = arguments;
    let mut before = Vec::new();
    let mut after = Vec::new();
    for round in 1..=rounds {
        let mut builds = [(&baseline, &mut before), (&changed, &mut after)];
        // The builds take turns at going first, so that a machine that gets faster or slower favours neither.
        builds.rotate_left(usize::from(round % 2 == 0));
        for (build, figures) in builds {
            eprintln!("round {round} of {rounds}: {}", build.display());
            figures.extend(measure(build, &benchmark).await?);
        }
    }
    ensure!(!after.is_empty(), "`bench {}` has printed no figure", benchmark.join(" "));
    let mut seen = Vec::new();
    for Figure { case, unit, .. } in &after {
        if seen.contains(&case) {
            continue;
        }
        seen.push(case);
        let values =
            |all: &[Figure]| Vec::from_iter(all.iter().filter(|figure| figure.case == *case).map(|figure| figure.ours));
        report.add(Case {
            area: "experiment",
            case: case.clone(),
            unit: Unit::named(unit).with_context(|| format!("{case} has the unknown unit {unit}"))?,
            ours: &values(&after),
            peer: &values(&before),
            peer_name: "the baseline",
            bar: None,
            note: benchmark.join(" "),
        })?;
    }
    Ok(())
}

/// Runs a build's own `bench`, since some areas measure libraries that are linked into it.
async fn measure(build: &Path, benchmark: &[String]) -> Result<Vec<Figure>> {
    let build = std::path::absolute(build)?;
    let mut command = Command::new(build.join("bench"));
    command.args(benchmark).env("FLUVIAL_BIN", build.join("fluvial")).stderr(Stdio::piped());
    let output = command.output().await.with_context(|| format!("starting {}/bench", build.display()))?;
    ensure!(output.status.success(), "the benchmark failed: {}", String::from_utf8_lossy(&output.stderr));
    let figures = serde_json::Deserializer::from_slice(&output.stdout).into_iter().collect::<Result<_, _>>();
    figures.context("reading the benchmark's figures")
}
