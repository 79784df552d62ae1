//! The `reads` benchmark: the ways in which training reads. Its cases and readers are the Python package `tests/reads`.
//!
//! This side runs that package, and gives it the store, the line and the report. The package writes one [`Request`] on
//! each line of its standard output, and reads one line of JSON as the answer.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use fluvial_tests::bed::repo_root;
use fluvial_tests::machines::line::{Line, Shape};
use fluvial_tests::servers::memory_s3::MemoryS3;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::common::figures::{Case, Report, Unit};
use crate::common::programs;

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// The options of `tests/reads`, such as `--only images,model --rounds 3`. `-- --help` lists them.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    options: Vec<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Request {
    /// Replaces the line. The answer has the addresses of the store and of the line.
    Line { milliseconds: u64, mbit: u64 },
    /// Gives a bucket `count` objects with the same contents, in directories of a thousand.
    Generate { bucket: String, count: u64, contents: String },
    /// Asks for the store's requests and the line's bytes since the last such request.
    Counts {},
    /// Reports a case.
    Case(Figures),
}

#[derive(Debug, Deserialize)]
struct Figures {
    case: String,
    unit: String,
    ours: Vec<f64>,
    peer: Vec<f64>,
    peer_name: String,
    bar: Option<f64>,
    note: String,
}

/// Runs the benchmark.
pub(crate) fn run(arguments: &Arguments, report: &mut Report) -> Result<()> {
    let mut python = Command::new(programs::peer("python-sdk")?);
    python.args(["-B", "-m", "reads"]).args(&arguments.options).env("FLUVIAL_BIN", programs::fluvial()?);
    python.env("PYTHONPATH", std::env::join_paths(["tests", "sdk/python/src"].map(|path| repo_root().join(path)))?);
    let mut python = python.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().context("starting Python")?;
    let mut answers = python.stdin.take().context("the child's stdin is not piped")?;
    let requests = BufReader::new(python.stdout.take().context("the child's stdout is not piped")?);
    let store = MemoryS3::start();
    let mut line = None;
    for request in requests.lines() {
        let answer = answer_to(serde_json::from_str(&request?)?, &store, &mut line, report)?;
        writeln!(answers, "{answer}")?;
    }
    let status = python.wait()?;
    if !status.success() {
        eprint!("{}", report.table());
    }
    ensure!(status.success(), "tests/reads ended with {status}");
    Ok(())
}

fn answer_to(request: Request, store: &MemoryS3, line: &mut Option<Line>, report: &mut Report) -> Result<Value> {
    match request {
        Request::Line { milliseconds, mbit } => {
            let far = line.insert(Line::start(&store.endpoint(), Shape::new(milliseconds, mbit))).endpoint();
            Ok(json!({ "near": store.endpoint(), "far": far }))
        }
        Request::Generate { bucket, count, contents } => {
            store.generate(&bucket, count, |number| format!("{:04}/{number:07}", number / 1000), contents.as_bytes());
            Ok(Value::Null)
        }
        Request::Counts {} => {
            let bytes = line.as_ref().context("there is no line yet")?.take_traffic().bytes_to_client;
            let requests = store.take_requests();
            Ok(json!({ "bytes": bytes, "GET": requests.get, "HEAD": requests.head, "LIST": requests.list }))
        }
        Request::Case(Figures { case, unit, ours, peer, peer_name, bar, note }) => {
            let unit = Unit::named(&unit).with_context(|| format!("there is no unit {unit:?}"))?;
            report.add(Case {
                area: "reads",
                case,
                unit,
                ours: &ours,
                peer: &peer,
                peer_name: &peer_name,
                bar,
                note,
            })?;
            Ok(Value::Null)
        }
    }
}
