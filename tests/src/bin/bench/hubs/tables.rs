//! Benchmarks how fast Fluvial reads the schema and row count of a table of 100,000 Parquet files in a bucket. It is
//! compared with PyArrow, which reads every footer.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use fluvial_tests::federation::{Api, Up};
use fluvial_tests::servers::memory_s3::MemoryS3;
use serde_json::Value;

use crate::common::figures::{Case, Report, Unit};
use crate::common::programs;

const FILES: u64 = 100_000;
const ROWS: u64 = 100;
const LIMIT: Duration = Duration::from_secs(1800);

const WRITE: &str = "import sys, pyarrow, pyarrow.parquet
pyarrow.parquet.write_table(pyarrow.table({name: range(int(sys.argv[1])) for name in 'abcdefgh'}), sys.stdout.buffer)";
const COUNT: &str = "import sys, pyarrow.dataset, pyarrow.fs
endpoint, region, key = sys.argv[1:]
store = pyarrow.fs.S3FileSystem(endpoint_override=endpoint, region=region, access_key=key, secret_key=key)
print(pyarrow.dataset.dataset('lake/trips', filesystem=store, partitioning='hive').count_rows())";

fn key(number: u64) -> String {
    format!("trips/day={:03}/part-{number:06}.parquet", number / 1000)
}

fn python(script: &str, arguments: &[&str]) -> Result<Vec<u8>> {
    let output = Command::new(programs::peer("python-sdk")?).args(["-c", script]).args(arguments).output()?;
    ensure!(output.status.success(), "Python failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(output.stdout)
}

/// Waits until the catalog's SQL table `tables` has a row for `version`. Returns the seconds waited, and that row.
fn described(api: &Api, version: u64) -> Result<(f64, Value)> {
    let started = Instant::now();
    loop {
        let tables =
            api.query(&format!("select * from tables where version = {version}")).map_err(anyhow::Error::msg)?;
        if let Some(table) = tables.get(0) {
            return Ok((started.elapsed().as_secs_f64(), table.clone()));
        }
        ensure!(started.elapsed() < LIMIT, "version {version} was not described within {LIMIT:?}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

pub(crate) fn run(report: &mut Report) -> Result<()> {
    programs::fluvial()?;
    let store = MemoryS3::start();
    store.generate("lake", FILES, key, &python(WRITE, &[&ROWS.to_string()])?);
    let started = Instant::now();
    let counted = python(COUNT, &[&store.endpoint(), MemoryS3::REGION, MemoryS3::KEY])?;
    let peer_seconds = started.elapsed().as_secs_f64();
    ensure!(String::from_utf8(counted)?.trim() == (FILES * ROWS).to_string(), "PyArrow counted other rows");
    let peer_requests = store.take_requests();

    let up = Up::start(1, &["a"]);
    let create = ["dataset", "create", "trips", "--source", "s3://lake/trips", "--wait"];
    up.api.fluvial_with(&create, &MemoryS3::options(&store.endpoint())).map_err(anyhow::Error::msg)?;
    for (version, case, rows) in [(1, "describe", FILES * ROWS), (2, "describe-change", FILES * ROWS + 1)] {
        if version == 2 {
            store.put_object("lake", "trips/day=100/new.parquet", &python(WRITE, &["1"])?);
            up.api.run("dataset rescan trips");
        }
        let (seconds, table) = described(&up.api, version)?;
        let found = table["row_count"].as_u64().context("the table has no count")?;
        ensure!(found.abs_diff(rows) < rows / 100, "the catalog has {found} rows in place of {rows}");
        let requests = store.take_requests();
        let note = format!(
            "{FILES} Parquet files, from the end of the scan; {}; the requests include the scan's",
            table["note"]
        );
        for (suffix, unit, ours, peer) in [
            ("", Unit::Seconds, seconds, peer_seconds),
            (
                "-requests",
                Unit::Requests,
                (requests.get + requests.head) as f64,
                (peer_requests.get + peer_requests.head) as f64,
            ),
        ] {
            report.add(Case {
                area: "catalog",
                case: format!("{case}{suffix}"),
                unit,
                ours: &[ours],
                peer: &[peer],
                peer_name: "PyArrow",
                bar: None,
                note: note.clone(),
            })?;
        }
    }
    Ok(())
}
