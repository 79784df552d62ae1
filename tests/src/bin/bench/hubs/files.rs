//! The part of the `catalog` benchmark about files and versions: file lookups and diffs on the hub, compared with
//! DuckDB on the catalog's Parquet export.
//!
//! The manifests are generated and put into the hub's block store. The index, the queries, the export and the rescans
//! are those of a real hub and agent.

use std::convert::Infallible;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use fluvial_base::manifest::build::TreeBuilder;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_base::store::{Op, Txn};
use fluvial_hub::run::{Hub, HubConfig};
use fluvial_hub_fleet::blocks::Blocks;
use fluvial_hub_fleet::data_dir::DataDirectory;
use fluvial_kinds::kinds::data::dataset::history::Cause;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetStatus};
use fluvial_kinds::resource::Resource as _;
use fluvial_model::copies::versions::{self, Found};
use fluvial_model::protocol::report::{Totals, Version};
use fluvial_raft::store::Store as _;
use fluvial_tests::connection::{Call, Connection, Protocol};
use fluvial_tests::federation::{DEADLINE, Process, stdout_of};
use fluvial_tests::wait::wait_for;
use http::Method;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::common::figures::{Case, DESIGN, Report, Unit, median, milliseconds};
use crate::common::programs;
use crate::hubs::fill;
use crate::hubs::processes::Hubs;

const DATASETS: usize = 10;
const FILES_PER_DIRECTORY: usize = 1000;
/// Versions 2, 3 and 4 of the first dataset differ from version 1 in every n-th file, with these values of n. The
/// changes are spread out, so that they share few pages.
const STRIDES: [usize; 3] = [100_000, 1000, 10];
const LOOKUPS: usize = 100;
const ROUNDS: usize = 3;
/// The number of versions that a dataset's history keeps by default.
const RESCANS: usize = 100;
const LIMIT: Duration = Duration::from_secs(600);

/// A Python script that runs each statement on the export, and prints its first value and its duration in milliseconds.
const DUCKDB: &str = r#"
import duckdb, json, sys, time
duckdb.sql("set enable_progress_bar = false; set parquet_metadata_cache = true")
duckdb.read_parquet(sys.argv[1] + "/files/*.parquet").create_view("files")
def run(sql):
    started = time.perf_counter()
    return duckdb.sql(sql).fetchall()[0][0], (time.perf_counter() - started) * 1000
print(json.dumps([duckdb.__version__, [run(sql) for sql in sys.argv[2:]]]))
"#;

fn name(file: usize) -> String {
    format!("img-{file:09}.jpg")
}

fn digest(file: usize, is_changed: bool) -> Digest {
    Digest::of(&(2 * file + usize::from(is_changed)).to_le_bytes())
}

/// Stores the manifest of `files`, of which every `stride`-th is changed.
pub(crate) async fn manifest(blocks: &Blocks, files: std::ops::Range<usize>, stride: Option<usize>) -> Result<Version> {
    let mut made = Vec::new();
    let mut builder = TreeBuilder::new(|hash, block| {
        made.push((hash, block));
        Ok::<_, Infallible>(())
    });
    let mut directory = RelativePath::root();
    for (index, file) in files.enumerate() {
        if index % FILES_PER_DIRECTORY == 0 {
            directory = RelativePath::parse(&format!("shard-{:06}", index / FILES_PER_DIRECTORY))?;
            builder.push(&directory, Entry::DIRECTORY)?;
        }
        let change = stride.filter(|stride| index % stride == 0);
        let size = (file % 100_000 + change.unwrap_or(0)) as u64;
        let digest = Some(digest(file, change.is_some()));
        let entry = File { size, mtime_ns: (1_700_000_000 + file as i64) * 1_000_000_000, mode: 0o644, digest };
        builder.push(&directory.join(&name(file))?, Entry::File(entry))?;
    }
    let built = builder.finish()?;
    blocks.put(made.into_iter().map(|(_, block)| block.into()).collect(), String::new()).await?;
    let totals = Totals { files: built.totals.files, directories: built.totals.dirs, bytes: built.totals.bytes };
    Ok(Version { root: built.root.to_string(), totals, digested: true })
}

/// Writes the datasets into a stopped hub's store. Their source does not exist, so no scan replaces their versions.
async fn populate(data_dir: &Path, each: usize) -> Result<()> {
    let blocks = Blocks::open(&DataDirectory::new(data_dir).blocks())?;
    let time = Timestamp::now();
    let mut datasets = Vec::new();
    for number in 0..DATASETS {
        let mut status = DatasetStatus { observed_generation: 1, scanned_time: Some(time), ..DatasetStatus::default() };
        for stride in [None].into_iter().chain(STRIDES.map(Some)).filter(|stride| number == 0 || stride.is_none()) {
            let manifest = manifest(&blocks, number * each..(number + 1) * each, stride).await?;
            let found = Found { manifest: &manifest, listed_as: None, cause: Cause::Scan, time };
            versions::make_current(&mut status, &found);
            status.scanned_root = Some(manifest.root);
        }
        let spec = json!({ "mounts": [{ "mountPoint": format!("local://{}-absent", data_dir.display()) }] });
        let mut dataset = Dataset::new("default", &format!("d{number}"), serde_json::from_value(spec)?);
        fill::made(&mut dataset, time);
        dataset.status = Some(status);
        datasets.push(dataset);
    }
    let hub = Hub::start(HubConfig { plans: false, ..HubConfig::new(data_dir) }).await?;
    ensure!(hub.ready(LIMIT).await, "the hub did not become ready");
    let mut txn = Txn::default();
    for dataset in &datasets {
        txn.ops.push(Op::Put { key: dataset.key(), value: hub.objects().encode(dataset)? });
    }
    hub.store().txn(txn).await?;
    hub.shutdown().await;
    Ok(())
}

struct Bench<'a> {
    hubs: Hubs,
    python: PathBuf,
    /// Files in each dataset.
    each: usize,
    report: &'a mut Report,
}

pub(crate) async fn run(files: usize, report: &mut Report) -> Result<()> {
    ensure!(files >= 1000, "--files {files}: must be at least 1000");
    let python = programs::peer("python-sdk")?;
    let each = files / DATASETS;
    let mut hubs = Hubs::start(programs::fluvial()?, 1).await?;
    hubs.kill(0);
    eprintln!("generating the manifests of {files} files");
    populate(&hubs.data_dir(0), each).await?;
    hubs.run(0);
    let mut bench = Bench { hubs, python, each, report };
    bench.index().await?;
    let _member = bench.member()?;
    bench.export()?;
    bench.lookups().await?;
    bench.differences().await?;
    bench.history()
}

impl Bench<'_> {
    fn path(&self, name: &str) -> String {
        self.hubs.folder().join(name).display().to_string()
    }

    fn fluvial(&self, arguments: &[&str]) -> Result<String> {
        let output = self.hubs.command().args(arguments).output()?;
        stdout_of(output).map_err(|error| anyhow!("`fluvial {}` failed: {error}", arguments[..2].join(" ")))
    }

    fn add(&mut self, case: &str, unit: Unit, ours: &[f64], peer: (&[f64], &str), note: &str) -> Result<()> {
        let (peer, peer_name) = peer;
        let note = format!("{} files; {note}", self.each * DATASETS);
        let bar = (peer_name == DESIGN).then_some(1.0);
        self.report.add(Case { area: "catalog", case: case.to_owned(), unit, ours, peer, peer_name, bar, note })
    }

    /// Runs each statement on the hub, and returns the durations in milliseconds. Each statement must count `expected`
    /// rows.
    async fn on_hub(&self, statements: &[String], expected: usize) -> Result<Vec<f64>> {
        let side = self.hubs.side().await;
        let mut connection = Connection::open(&side.addresses[0], &side.tls, Protocol::Http1).await?;
        let mut times = Vec::new();
        for sql in statements {
            let path = "/apis/fluvial.io/v1alpha1/query".into();
            let body = json!({ "sql": sql, "format": "table" });
            let call =
                Call { method: Method::POST, path, content_type: "application/json", body: body.to_string().into() };
            let started = Instant::now();
            let answer: Value = serde_json::from_slice(&connection.succeed(call).await?)?;
            times.push(milliseconds(started.elapsed()));
            ensure!(answer["rows"][0][0] == expected, "{sql}: {answer}, not {expected}");
        }
        Ok(times)
    }

    /// Like `on_hub`, but on DuckDB. Also returns DuckDB's name and version.
    fn on_duckdb(&self, statements: &[String], expected: usize) -> Result<(Vec<f64>, String)> {
        let export = self.path("storage/_catalog/all");
        let output = Command::new(&self.python).args(["-c", DUCKDB, &export]).args(statements).output()?;
        let (version, answers): (String, Vec<(usize, f64)>) =
            serde_json::from_str(&stdout_of(output).map_err(anyhow::Error::msg)?)?;
        ensure!(answers.iter().all(|(count, _)| *count == expected), "DuckDB: {answers:?}, not {expected}");
        Ok((answers.into_iter().map(|(_, time)| time).collect(), format!("DuckDB {version}")))
    }

    async fn index(&mut self) -> Result<()> {
        eprintln!("waiting for the index");
        let started = Instant::now();
        self.hubs.leader().await;
        let schema = ["query", "--schema", "-o=json"];
        while serde_json::from_str::<Value>(&self.fluvial(&schema)?)?["fileIndex"] != "ready" {
            ensure!(started.elapsed() < LIMIT, "the file index is not ready after {LIMIT:?}");
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        let taken = [started.elapsed().as_secs_f64()];
        self.add("files-index", Unit::Seconds, &taken, (&taken, "itself"), "from the hub's start until all are indexed")
    }

    fn member(&self) -> Result<Process> {
        let line = self.fluvial(&["token", "create", "--cluster", "a"])?;
        let token = line.split_whitespace().skip_while(|word| *word != "--token").nth(1).context("no token")?;
        let hub = format!("https://{}", self.hubs.address(0));
        let data_dir = self.path("member");
        self.fluvial(&["member", "join", "--hub", &hub, "--token", token, "--data-dir", &data_dir])?;
        let log = self.hubs.folder().join("member.log");
        let member = Process::start(self.hubs.command().args(["member", "run", "--data-dir", &data_dir]), &log);
        wait_for(DEADLINE, "the member to be ready", || {
            let clusters = self.fluvial(&["query", "select state from clusters"]);
            if clusters.as_ref().is_ok_and(|rows| rows.contains("\"Ready")) { Ok(()) } else { Err(clusters) }
        });
        Ok(member)
    }

    fn export(&mut self) -> Result<()> {
        eprintln!("exporting");
        fs::create_dir(self.path("storage"))?;
        self.fluvial(&[
            "storage",
            "create",
            "s",
            "--uri",
            &format!("file://{}", self.path("storage")),
            "--cluster",
            "a",
        ])?;
        let started = Instant::now();
        let summary = self.fluvial(&["catalog", "export", "--to=s", "--name=all", "--all-versions", "-o=json"])?;
        let taken = [started.elapsed().as_secs_f64()];
        let files = &serde_json::from_str::<Value>(&summary)?["tables"]["files"];
        ensure!(files["rows"] == self.each * (DATASETS + STRIDES.len()), "the export has {files}");
        self.add("export", Unit::Seconds, &taken, (&taken, "itself"), &format!("all versions to a folder: {files}"))
    }

    async fn lookups(&mut self) -> Result<()> {
        for column in ["name", "digest"] {
            // Skip the first dataset, because the export has its files once for each version.
            let files = (0..LOOKUPS).map(|_| rand::random_range(self.each..self.each * DATASETS));
            let values = files.map(|file| if column == "name" { name(file) } else { digest(file, false).to_string() });
            let statements: Vec<String> = values
                .map(|value| format!("select count(*), min(path) from files where {column} = '{value}'"))
                .collect();
            let ours = self.on_hub(&statements, 1).await?;
            let (theirs, peer) = self.on_duckdb(&statements[..2 * ROUNDS + 1], 1)?;
            let case = format!("file-by-{column}");
            let slowest = ours.iter().copied().fold(0.0, f64::max);
            let note = "Fluvial over HTTPS; DuckDB in process, on the export of all versions";
            self.add(&case, Unit::Milliseconds, &[median(&ours)], (&theirs, &peer), note)?;
            let note = format!("the slowest of {LOOKUPS} random files");
            self.add(&format!("{case}-max"), Unit::Milliseconds, &[slowest], (&[100.0], DESIGN), &note)?;
        }
        Ok(())
    }

    async fn differences(&mut self) -> Result<()> {
        let dataset = "namespace = 'default' and dataset = 'd0'";
        for (version, stride) in (2..).zip(STRIDES) {
            let changed = self.each.div_ceil(stride);
            let sql = format!(
                "select count(*) from file_changes where {dataset} and from_version = 1 and to_version = {version}"
            );
            let ours = self.on_hub(&vec![sql; ROUNDS], changed).await?;
            let [old, new] = [1, version].map(|n| format!("(select * from files where {dataset} and version = {n})"));
            let sql = format!(
                "select count(*) from {old} a full join {new} b using (path) where a.digest is distinct from b.digest"
            );
            let (theirs, peer) = self.on_duckdb(&vec![sql; ROUNDS], changed)?;
            let note = format!("two versions of {} files, with {changed} changes spread evenly", self.each);
            self.add(&format!("diff-{changed}"), Unit::Milliseconds, &ours, (&theirs, &peer), &note)?;
        }
        Ok(())
    }

    /// Changes and rescans a dataset until its history is full, and then for half as many rescans again.
    fn history(&mut self) -> Result<()> {
        eprintln!("rescanning");
        let source = self.path("source");
        let started = Instant::now();
        fs::create_dir(&source)?;
        self.fluvial(&["dataset", "create", "busy", "--mount", &source, "--wait"])?;
        let measure = |rescans: std::ops::Range<usize>| -> Result<(f64, Value)> {
            for length in rescans {
                fs::write(format!("{source}/log"), vec![0; length])?;
                self.fluvial(&["dataset", "rescan", "busy"])?;
            }
            let dataset: Value = serde_json::from_str(&self.fluvial(&["get", "dataset", "busy", "-o=json"])?)?;
            Ok((dataset.to_string().len() as f64 / 1024.0, dataset["status"].clone()))
        };
        let total = RESCANS * 3 / 2;
        let (full, _) = measure(0..RESCANS)?;
        let (later, status) = measure(RESCANS..total)?;
        let kept = status["versions"].as_array().map_or(0, Vec::len);
        let made = &status["version"];
        let note = format!("a Dataset after {total} rescans in {:.0?}: {kept} of {made} versions", started.elapsed());
        self.add("history", Unit::Kib, &[later], (&[full], &format!("after {RESCANS} rescans")), &note)
    }
}
