//! The cases of the `catalog` benchmark that start a hub with many datasets: after a stop, an upgrade and a crash.

use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::json;

use crate::common::figures::{Case, Report, Unit};
use crate::common::programs;
use crate::hubs::catalog::{AREA, fill, planned};
use crate::hubs::processes::Hubs;

const LIMIT: Duration = Duration::from_secs(1800);

pub(crate) async fn run(datasets: usize, report: &mut Report) -> Result<()> {
    let mut hubs = Hubs::start(programs::fluvial()?, 1).await?;
    hubs.kill(0);
    fill(hubs.data_dir(0), datasets)?;
    let mut start = async |hubs: &mut Hubs, case: &str, what: &str| {
        let started = Instant::now();
        hubs.run(0);
        while !hubs.is_ready(0).await {
            ensure!(started.elapsed() < LIMIT, "the hub has not started within {LIMIT:?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        let answers = started.elapsed();
        planned(hubs, case).await?;
        report.add(Case {
            area: AREA,
            case: case.to_owned(),
            unit: Unit::Seconds,
            ours: &[started.elapsed().as_secs_f64()],
            peer: &[answers.as_secs_f64()],
            peer_name: "its first answer",
            bar: None,
            note: format!("{datasets} datasets; {what}, until a new dataset is planned"),
        })
    };
    start(&mut hubs, "start-first", "the first start, which also builds the file index").await?;
    hubs.stop(0)?;
    start(&mut hubs, "start-again", "after a stop").await?;
    hubs.stop(0)?;
    outdate_rows(&hubs.data_dir(0))?;
    start(&mut hubs, "start-upgraded", "after an upgrade that changes a column").await?;
    hubs.kill(0);
    start(&mut hubs, "start-crashed", "after SIGKILL").await
}

/// Makes the catalog of a stopped hub look as if it had been closed by a release with other SQL columns, so that the
/// next start rebuilds its rows.
fn outdate_rows(data_dir: &Path) -> Result<()> {
    let seal = find_seal(data_dir).context("the hub has not closed its catalog cleanly")?;
    let catalog = seal.with_extension("db");
    rusqlite::Connection::open(&catalog)?.execute("UPDATE fv_state SET projection = 'earlier'", [])?;
    let mut file = File::open(&catalog)?;
    let mut buffer = vec![0; 1 << 20];
    let mut crc32c = 0;
    while let read @ 1.. = file.read(&mut buffer)? {
        crc32c = crc32c::crc32c_append(crc32c, &buffer[..read]);
    }
    Ok(fs::write(seal, json!({ "bytes": file.metadata()?.len(), "crc32c": crc32c }).to_string())?)
}

/// Searches `directory` recursively for the catalog's seal file, which marks a clean shutdown. It ignores the seals of
/// the hub's other databases.
fn find_seal(directory: &Path) -> Option<PathBuf> {
    let is_of_catalog = |name: &str| name.starts_with("catalog-") && name.ends_with(".seal");
    fs::read_dir(directory).ok()?.flatten().find_map(|entry| {
        if entry.file_name().to_str().is_some_and(is_of_catalog) {
            Some(entry.path())
        } else {
            find_seal(&entry.path())
        }
    })
}
