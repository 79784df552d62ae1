//! The cases of the `fleet` benchmark with a CopyRule: what protected datasets cost an idle hub, and how soon it has
//! planned for the loss of a Storage. `docs/benchmarks.md` describes them.

use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_tests::connection::{Call, Connection, Protocol};
use fluvial_tests::members::{CertificateIssuer, Member, MemberStats, SimulatedStorage, name};
use http::Method;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::common::figures::{Case, DESIGN, Report, Unit};
use crate::common::footprint::{cores, cpu_seconds, resident_kib};
use crate::common::programs;
use crate::hubs::fill_protected::LABEL;
use crate::hubs::processes::Hubs;

const API: &str = "/apis/fluvial.io/v1alpha1";
const DATASETS: &str = "/apis/data.fluid.io/v1alpha1/namespaces/default/datasets";
/// The number of clouds. Each has one member and one Storage.
const CLOUDS: usize = 4;
const COPIES: usize = 2;
const REPLACE_AFTER: &str = "10s";
/// In the steady state, the rule causes about 5.5 scans a second. Above this limit, the hub is still catching up after
/// its start.
const MAX_STEADY_SCANS: f64 = 8.0;
/// The period over which the rate of scans is measured.
const SAMPLE: Duration = Duration::from_secs(10);
/// Timeout for each step.
const LIMIT: Duration = Duration::from_secs(900);
/// The poll interval. It is long because the queries compete with the planner for the CPU.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Runs the cases. `idle` is the duration of the CPU measurement.
pub(crate) async fn run(datasets: usize, idle: Duration, report: &mut Report) -> Result<()> {
    eprintln!("{datasets} datasets under a rule");
    let hubs = Hubs::start(programs::fluvial()?, 1).await?;
    let storages = std::array::from_fn(|_| Arc::default());
    let mut fleet = Fleet { hubs, storages, members: JoinSet::new(), stats: Arc::default(), datasets, report };
    fleet.create().await?;
    fleet.fill().await?;
    fleet.measure_idle(idle).await?;
    fleet.lose_storage().await
}

struct Fleet<'a> {
    hubs: Hubs,
    storages: [Arc<SimulatedStorage>; CLOUDS],
    members: JoinSet<()>,
    stats: Arc<MemberStats>,
    datasets: usize,
    report: &'a mut Report,
}

fn storage_name(number: usize) -> String {
    format!("copies-{number}")
}

/// Polls until `probe` holds.
async fn until(what: &str, mut probe: impl AsyncFnMut() -> Result<bool>) -> Result<()> {
    let started = Instant::now();
    while !probe().await? {
        ensure!(started.elapsed() < LIMIT, "waited {LIMIT:?} until {what}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

impl Fleet<'_> {
    fn add(&mut self, case: &str, unit: Unit, ours: f64, limit: f64, note: &str) -> Result<()> {
        let case = format!("rules-{case}");
        let note = format!("{} datasets; {note}", self.datasets);
        let ours = &[ours];
        let peer = &[limit];
        self.report.add(Case { area: "fleet", case, unit, ours, peer, peer_name: DESIGN, bar: Some(1.0), note })
    }

    async fn api(&self) -> Result<Api> {
        let side = self.hubs.side().await;
        Ok(Api(Connection::open(&side.addresses[0], &side.tls, Protocol::Http1).await?))
    }

    fn connect(&mut self) -> Result<()> {
        let issuer = CertificateIssuer::of_hub(&self.hubs.data_dir(0))?;
        for (number, storage) in self.storages.iter().enumerate() {
            let member = Member::of(&name(number), &issuer, &[self.hubs.address(0)], &self.stats)?;
            self.members.spawn(Member { storage: Some(storage.clone()), ..member }.run());
        }
        Ok(())
    }

    /// Creates the clusters, the Storages and the rule.
    async fn create(&mut self) -> Result<()> {
        let mut api = self.api().await?;
        for number in 0..CLOUDS {
            let cluster = name(number);
            let storage = storage_name(number);
            let cloud = format!("cloud-{number}");
            let metadata = json!({ "name": cluster, "labels": { "fluvial.io/cloud": cloud } });
            api.create("clusters", "Cluster", metadata, json!({})).await?;
            let spec = json!({ "uri": format!("s3://{storage}/fluvial"), "cluster": cluster, "cloud": cloud });
            api.create("storages", "Storage", json!({ "name": storage }), spec).await?;
        }
        let spec = json!({
            "datasets": { "selector": { "matchLabels": { LABEL.0: LABEL.1 } } },
            "copies": COPIES, "spreadBy": "cloud", "replaceAfter": REPLACE_AFTER,
        });
        api.create("namespaces/default/copyrules", "CopyRule", json!({ "name": "two-clouds" }), spec).await?;
        self.connect()?;
        let ready = "select count(*) from clusters where state = 'Ready'";
        until("all clusters are Ready", async || Ok(api.number(ready).await? == CLOUDS)).await
    }

    /// Adds the datasets while the hub is stopped, and waits until it has reconciled them and is at rest.
    async fn fill(&mut self) -> Result<()> {
        self.hubs.kill(0);
        self.members.shutdown().await;
        let started = Instant::now();
        let mut fill = tokio::process::Command::new(std::env::current_exe()?);
        fill.args(["fill-protected", "--datasets", &self.datasets.to_string(), "--data-dir"]);
        fill.arg(self.hubs.data_dir(0)).stdin(Stdio::null()).kill_on_drop(true);
        ensure!(fill.status().await?.success(), "failed to populate the catalog");
        eprintln!("filled in {:.0?}", started.elapsed());

        let started = Instant::now();
        self.hubs.run(0);
        self.hubs.leader().await;
        self.connect()?;
        until("all datasets are reconciled", async || Ok(self.hubs.log(0).contains("all datasets were reconciled")))
            .await?;
        eprintln!("reconciled in {:.0?}", started.elapsed());
        until("the scans are at their steady rate", async || Ok(self.sample(SAMPLE).await?.scans <= MAX_STEADY_SCANS))
            .await?;
        self.check_protected().await
    }

    async fn check_protected(&self) -> Result<()> {
        let protected = self.api().await?.number("select protected from copy_rules").await?;
        ensure!(protected == self.datasets, "only {protected} of {} datasets are protected", self.datasets);
        Ok(())
    }

    fn process(&self) -> Result<u32> {
        self.hubs.process(0).context("the hub is not running")
    }

    async fn sample(&self, length: Duration) -> Result<Load> {
        let counts = || {
            let scans = self.storages.iter().map(|storage| &storage.scans);
            let health_checks = self.storages.iter().map(|storage| &storage.health_checks);
            let scans: usize = scans.map(|count| count.load(Ordering::Relaxed)).sum();
            let health_checks: usize = health_checks.map(|count| count.load(Ordering::Relaxed)).sum();
            [scans, health_checks, self.stats.count().stored]
        };
        let before = counts();
        let cores = cores(&[self.process()?], length).await?;
        let after = counts();
        let [scans, health_checks, reports] =
            [0, 1, 2].map(|at| (after[at] - before[at]) as f64 / length.as_secs_f64());
        Ok(Load { cores, scans, health_checks, reports })
    }

    async fn measure_idle(&mut self, length: Duration) -> Result<()> {
        let Load { cores, scans, health_checks, reports } = self.sample(length).await?;
        ensure!(
            scans > 0.0 && health_checks > 0.0,
            "the hub has asked for {scans} scans and {health_checks} health checks a second"
        );
        self.check_protected().await?;
        let note = format!(
            "over {length:?}, with {scans:.1} scans, {reports:.1} reports and {health_checks:.1} health checks of Storages a second; {} MiB resident",
            resident_kib(self.process()?)? / 1024
        );
        self.add("idle-cpu", Unit::Cores, cores, 0.1, &note)
    }

    async fn lose_storage(&mut self) -> Result<()> {
        let mut api = self.api().await?;
        let lost = storage_name(0);
        let counting = format!("from homes where storage = '{lost}' and state = 'Ready'");
        let affected = api.number(&format!("select count(*) {counting}")).await?;
        self.storages[0].is_down.store(true, Ordering::Relaxed);
        let failed = Instant::now();
        loop {
            let storage: Storage = serde_json::from_value(api.get(&format!("{API}/storages/{lost}")).await?)?;
            if storage.outage().is_some() {
                break;
            }
            ensure!(failed.elapsed() < LIMIT, "the hub has recorded no outage within {LIMIT:?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        let noticed = failed.elapsed();
        let recorded = Instant::now();
        let cpu = cpu_seconds(self.process()?)?;

        let any_counts = format!("select exists (select 1 {counting})");
        until("no lost copy counts", async || Ok(api.number(&any_counts).await? == 0)).await?;
        let discounted = recorded.elapsed().as_secs_f64();
        // Until its rule has chosen a replacement, a dataset's `risk` names the lost Storage as unreachable.
        let any_waits = format!("select exists (select 1 from datasets where at_risk = 1 and risk like '%{lost} is%')");
        until("all replacements are chosen", async || Ok(api.number(&any_waits).await? == 0)).await?;
        let planned = recorded.elapsed().as_secs_f64();
        let cpu = cpu_seconds(self.process()?)? - cpu;
        let replaced = count_replaced(&mut self.api().await?, &lost).await?;
        ensure!(replaced == affected, "{replaced} datasets have a replacement, and {affected} need one");

        let note = format!(
            "from the record of the outage, {noticed:.1?} after the failure, until none of the Storage's {affected} copies counts"
        );
        self.add("loss-counted", Unit::Seconds, discounted, 5.0, &note)?;
        let note = format!(
            "until each has a replacement chosen, with replaceAfter {REPLACE_AFTER}; the hub took {cpu:.1} CPU seconds"
        );
        self.add("loss-planned", Unit::Seconds, planned, 60.0, &note)
    }
}

/// The measured load: the cores that the hub uses, and the members' scans, health checks and reports per second.
struct Load {
    cores: f64,
    scans: f64,
    health_checks: f64,
    reports: f64,
}

/// Counts the datasets with a copy in the Storage `lost` whose rule has chosen enough other Storages.
async fn count_replaced(api: &mut Api, lost: &String) -> Result<usize> {
    let mut replaced = 0;
    let mut token = String::new();
    loop {
        let mut page = api.get(&format!("{DATASETS}?limit=500&continue={token}")).await?;
        let datasets: Vec<Dataset> = serde_json::from_value(page["items"].take())?;
        for status in datasets.iter().flat_map(|dataset| &dataset.status) {
            let mut rules = status.protection.iter().flat_map(|protection| &protection.rules);
            let has_others = rules.any(|rule| rule.storages.len() == COPIES && !rule.storages.contains(lost));
            replaced += usize::from(has_others && status.homes.iter().any(|home| home.storage == *lost));
        }
        let next = page["metadata"]["continue"].as_str().unwrap_or_default();
        token = url::form_urlencoded::byte_serialize(next.as_bytes()).collect();
        if token.is_empty() {
            return Ok(replaced);
        }
    }
}

struct Api(Connection);

impl Api {
    async fn get(&mut self, path: &str) -> Result<Value> {
        let call = Call { method: Method::GET, path: path.to_owned(), content_type: "", body: Bytes::new() };
        Ok(serde_json::from_slice(&self.0.succeed(call).await?)?)
    }

    async fn post(&mut self, route: &str, body: &Value) -> Result<Bytes> {
        let path = format!("{API}/{route}");
        let body = Bytes::from(body.to_string());
        self.0.succeed(Call { method: Method::POST, path, content_type: "application/json", body }).await
    }

    async fn create(&mut self, route: &str, kind: &str, metadata: Value, spec: Value) -> Result<()> {
        let object = json!({ "apiVersion": "fluvial.io/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec });
        self.post(route, &object).await.map(drop)
    }

    /// Runs a query whose result is a single number.
    async fn number(&mut self, sql: &str) -> Result<usize> {
        let answer = self.post("query", &json!({ "sql": sql, "format": "csv" })).await?;
        let text = String::from_utf8_lossy(&answer);
        let number = text.lines().last().and_then(|line| line.trim().parse().ok());
        number.with_context(|| format!("`{sql}` has given {text:?}, which is no number"))
    }
}
