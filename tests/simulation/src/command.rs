//! `simulate [SEED]...`: the simulation's command line.
//!
//! Runs the given seeds or, with `--minutes`, fresh ones for that long. A failing seed is printed with its error and
//! the end of its trace; `simulate SEED --trace` prints the whole, reproducible trace. `simulate bugs` injects each
//! known bug and checks that it is detected. Statistics are printed last.
#![allow(clippy::print_stdout, reason = "this program reports on stdout")]

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant, SystemTime};

use clap::{Args, Parser, Subcommand};
use fluvial_runtime::simulation::Bug;

use crate::runner::{self, Report, Runner};
use crate::world::Options;

/// Trace lines shown for a failed seed.
const TAIL: usize = 60;

#[derive(Debug, Parser)]
#[command(name = "simulate", about = "Simulates hubs and agents", args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    seeds: Seeds,
}

#[derive(Debug, Args)]
struct Seeds {
    /// The seeds to run.
    seeds: Vec<u64>,
    /// Run fresh seeds for this many minutes.
    #[arg(long)]
    minutes: Option<f64>,
    /// The approximate number of virtual seconds for which faults are injected in each run.
    #[arg(long, default_value_t = 30)]
    seconds: u64,
    /// Inject this known bug.
    #[arg(long, value_parser = runner::bug)]
    bug: Option<Bug>,
    /// Print everything that happened.
    #[arg(long)]
    trace: bool,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Inject each known bug, and check that it is detected.
    Bugs {
        /// The maximum number of seeds to try per bug.
        #[arg(long, default_value_t = 60)]
        seeds: u64,
        #[arg(long, default_value_t = 30)]
        seconds: u64,
        /// Inject only these bugs.
        #[arg(value_parser = runner::bug)]
        bugs: Vec<Bug>,
    },
    /// Run one seed in this process.
    #[command(hide = true)]
    One {
        seed: u64,
        #[arg(long)]
        seconds: u64,
        #[arg(long)]
        disk: PathBuf,
        #[arg(long, value_parser = runner::bug)]
        bug: Option<Bug>,
        #[arg(long)]
        trace: bool,
    },
}

/// Runs the command line.
pub fn main() -> ExitCode {
    let Arguments { command, seeds } = Arguments::parse();
    let runner = || Runner::new(&std::env::current_exe().expect("failed to get this executable's path"));
    let well = match command {
        Some(Command::One { seed, seconds, disk, bug, trace }) => {
            runner::serve(Options { seed, seconds, bug }, &disk, trace);
            true
        }
        Some(Command::Bugs { seeds, seconds, bugs }) => {
            let bugs = if bugs.is_empty() { Bug::ALL.to_vec() } else { bugs };
            let runner = runner();
            // Try every bug, even after one was not detected.
            bugs.into_iter().filter(|bug| !find(&runner, *bug, seeds, seconds)).count() == 0
        }
        None => simulate(&runner(), &seeds),
    };
    if well { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn simulate(runner: &Runner, arguments: &Seeds) -> bool {
    let options = |seed| Options { seed, seconds: arguments.seconds, bug: arguments.bug };
    let started = Instant::now();
    let end = arguments.minutes.map(|minutes| started + Duration::from_secs_f64(minutes * 60.0));
    let mut given = arguments.seeds.iter().copied();
    let clock = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_secs());
    // Derive the seeds from the clock. Two runs get distinct seeds unless they use over a million per second.
    let mut fresh = clock * 1_000_000;
    if end.is_some() {
        println!("fresh seeds from {fresh}");
    }
    let next = move || {
        if let Some(seed) = given.next() {
            return Some(options(seed));
        }
        fresh += 1;
        end.filter(|end| Instant::now() < *end).map(|_| options(fresh))
    };
    let mut totals: BTreeMap<String, u64> = BTreeMap::new();
    let mut seeds = 0_u64;
    let mut failed = Vec::new();
    runner.run_all(next, |options, report| {
        seeds += 1;
        for (name, number) in &report.figures {
            *totals.entry(name.clone()).or_default() += number;
        }
        if report.failure().is_some() {
            failed.push(options.seed);
            show(runner, options, &report);
        } else if arguments.trace {
            print!("{}", runner.run(options, true).trace);
        }
        true
    });
    let hours = totals.get("virtual milliseconds").copied().unwrap_or(0) as f64 / 3_600_000.0;
    println!("seeds {seeds}, failed {failed:?}, virtual hours {hours:.2}, seconds {}", started.elapsed().as_secs());
    for (name, number) in &totals {
        println!("  {name}: {number}");
    }
    if failed.is_empty() {
        println!("acknowledged writes lost: 0, stale reads: 0, gaps in watches: 0");
    }
    seeds > 0 && failed.is_empty()
}

fn show(runner: &Runner, options: Options, report: &Report) {
    println!("seed {}: {}", options.seed, report.failure().unwrap_or("well"));
    let trace = runner.run(options, true).trace;
    let lines: Vec<&str> = trace.lines().collect();
    for line in &lines[lines.len().saturating_sub(TAIL)..] {
        println!("  {line}");
    }
    println!("to reproduce: just simulate {} --seconds {} --trace", options.seed, options.seconds);
}

/// Runs seeds 1 to `max` with `bug` injected, and returns whether any of them detects it.
fn find(runner: &Runner, bug: Bug, max: u64, seconds: u64) -> bool {
    let started = Instant::now();
    let mut seeds = (1..=max).map(|seed| Options { seed, seconds, bug: Some(bug) });
    let mut tried = 0;
    let mut found = None;
    runner.run_all(
        move || seeds.next(),
        |options, report| {
            tried += 1;
            if let Some(fault) = report.fault {
                found.get_or_insert((options.seed, fault));
            }
            found.is_none()
        },
    );
    let seconds = started.elapsed().as_secs();
    match &found {
        Some((seed, fault)) => println!("{bug:?}: found by seed {seed} ({tried} tried, {seconds} s): {fault}"),
        None => println!("{bug:?}: NOT FOUND in {tried} seeds, {seconds} s"),
    }
    found.is_some()
}
