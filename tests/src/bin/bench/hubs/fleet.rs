//! The `fleet` benchmark: thousands of members, each with its own TLS session and certificate, against one hub process
//! and against three. `docs/benchmarks.md` describes the cases.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use fluvial_tests::connection::{Call, Connection, Protocol};
use fluvial_tests::members::{name, now_us};
use http::Method;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::common::figures::{Case, DESIGN, Report, Unit, milliseconds, percentile};
use crate::common::footprint::{cores, resident_kib};
use crate::common::programs;
use crate::common::size::Size;
use crate::hubs::crowds::MemberProcesses;
use crate::hubs::processes::Hubs;
use crate::hubs::rules;

const AREA: &str = "fleet";
const JSON: &str = "application/json";
const MERGE: &str = "application/merge-patch+json";
const CLUSTERS: &str = "/apis/fluvial.io/v1alpha1/clusters";
const DATASETS: &str = "/apis/data.fluid.io/v1alpha1/namespaces/default/datasets";
const PLACEMENTS: &str = "/apis/fluvial.io/v1alpha1/namespaces/default/placements";
/// Number of clients that create the Cluster objects.
const CREATORS: usize = 64;
/// Timeout for each step.
const LIMIT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Options of this benchmark.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// How many members; 2,000 in `small`, 10,000 in `full`.
    members: Option<usize>,
    /// Number of hubs, 1 or 3. Runs both by default.
    #[arg(long)]
    hubs: Option<usize>,
    /// Seconds for which 10% of members keep reconnecting; 60 in `small`, 600 in `full`.
    #[arg(long)]
    flap: Option<u64>,
    /// How many datasets the CopyRule protects.
    #[arg(long, default_value_t = 100_000)]
    datasets: usize,
    /// Run only one part.
    #[arg(long, value_enum)]
    only: Option<Part>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    Members,
    /// Only the start of the `members` scenario: stops after measuring how fast Placement changes reach the members.
    Changes,
    Rules,
}

struct Plan {
    members: usize,
    changes: usize,
    /// Duration of the CPU measurement.
    idle: Duration,
    flapping: Duration,
}

/// Runs the benchmark.
pub(crate) async fn run(size: Size, arguments: Arguments, report: &mut Report) -> Result<()> {
    let (_, max) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, max, max)?;
    let plan = match size {
        Size::Small => {
            Plan { members: 2_000, changes: 5, idle: Duration::from_secs(10), flapping: Duration::from_secs(60) }
        }
        Size::Full => {
            Plan { members: 10_000, changes: 5, idle: Duration::from_secs(20), flapping: Duration::from_secs(600) }
        }
    };
    let plan = Plan {
        members: arguments.members.unwrap_or(plan.members),
        flapping: arguments.flap.map_or(plan.flapping, Duration::from_secs),
        ..plan
    };
    if arguments.only != Some(Part::Rules) {
        for hubs in [1, 3].into_iter().filter(|hubs| arguments.hubs.is_none_or(|asked| asked == *hubs)) {
            Fleet::start(hubs, &plan, report).await?.measure(arguments.only).await?;
        }
    }
    if matches!(arguments.only, None | Some(Part::Rules)) {
        let idle = Duration::from_secs(if size == Size::Small { 60 } else { 300 });
        Box::pin(rules::run(arguments.datasets, idle, report)).await?;
    }
    Ok(())
}

/// A running fleet.
struct Fleet<'a> {
    hubs: Hubs,
    crowds: MemberProcesses,
    plan: &'a Plan,
    report: &'a mut Report,
    /// Each hub's baseline RSS, without members.
    empty_kib: Vec<u64>,
    changes: usize,
}

impl<'a> Fleet<'a> {
    async fn start(count: usize, plan: &'a Plan, report: &'a mut Report) -> Result<Self> {
        eprintln!("{count} hubs, {} members", plan.members);
        let hubs = Hubs::start(programs::fluvial()?, count).await?;
        tokio::time::sleep(Duration::from_secs(3)).await;
        let addresses: Vec<String> = (0..count).map(|hub| hubs.address(hub)).collect();
        let mut crowds = MemberProcesses::start(&hubs.data_dir(0), &addresses, plan.members).await?;
        crowds.send("status").await?;
        let empty_kib = resident(&hubs)?;
        Ok(Self { hubs, crowds, plan, report, empty_kib, changes: 0 })
    }

    async fn measure(mut self, only: Option<Part>) -> Result<()> {
        let idle = self.empty_kib.iter().max().copied().unwrap_or_default() as f64 / 1024.0;
        self.add(
            "hub-idle-rss",
            Unit::Mib,
            idle,
            40.0,
            "the hub with the highest resident memory, before any member joined",
        )?;
        self.make_clusters().await?;
        self.connect().await?;
        self.measure_idle().await?;
        self.place().await?;
        self.changes("change", "from a Placement change until the member acknowledges its assignment").await?;
        self.memory("rss-after-changes")?;
        if only == Some(Part::Changes) {
            return Ok(());
        }
        self.kill_all().await?;
        self.changes("change-after-kill", "").await?;
        self.flap().await
    }

    fn add(&mut self, case: &str, unit: Unit, ours: f64, limit: f64, note: &str) -> Result<()> {
        self.add_rounds(case, unit, &[ours], limit, note)
    }

    fn add_rounds(&mut self, case: &str, unit: Unit, ours: &[f64], limit: f64, note: &str) -> Result<()> {
        let case =
            format!("{}-{case}", if self.hubs.count() == 1 { "one".into() } else { self.hubs.count().to_string() });
        let note = format!("{} members; {note}", self.plan.members);
        let case = Case { area: AREA, case, unit, ours, peer: &[limit], peer_name: DESIGN, bar: Some(1.0), note };
        self.report.add(case)
    }

    async fn api(&self) -> Result<Connection> {
        let side = self.hubs.side().await;
        Connection::open(&side.addresses[0], &side.tls, Protocol::Http1).await
    }

    async fn make_clusters(&mut self) -> Result<()> {
        let side = self.hubs.side().await;
        let members = self.plan.members;
        let mut makers = JoinSet::new();
        for maker in 0..CREATORS {
            let side = side.clone();
            makers.spawn(async move {
                let mut connection = Connection::open(&side.addresses[maker % side.addresses.len()], &side.tls, Protocol::Http1).await?;
                for number in (maker..members).step_by(CREATORS) {
                    let body = json!({
                        "apiVersion": "fluvial.io/v1alpha1", "kind": "Cluster",
                        "metadata": { "name": name(number), "labels": { "fluvial.io/cloud": format!("cloud-{}", number % 7) } },
                        "spec": {},
                    });
                    connection.succeed(call(Method::POST, CLUSTERS, JSON, &body)).await?;
                }
                Ok::<_, anyhow::Error>(())
            });
        }
        while let Some(ended) = makers.join_next().await {
            ended??;
        }
        Ok(())
    }

    /// Measures the first connection of all members at once.
    async fn connect(&mut self) -> Result<()> {
        let started = Instant::now();
        self.crowds.send("go").await?;
        self.all_connected().await?;
        let connected = started.elapsed();
        self.all_ready().await?;
        self.add("connect", Unit::Seconds, connected.as_secs_f64(), 60.0, "initial connection of all members at once")?;
        self.add("connect-ready", Unit::Seconds, started.elapsed().as_secs_f64(), 60.0, "until every Cluster is Ready")
    }

    async fn all_connected(&mut self) -> Result<()> {
        let members = self.plan.members;
        let started = Instant::now();
        let mut reported = Instant::now();
        loop {
            let connected = self.crowds.send("status").await?.connected;
            if connected >= members {
                return Ok(());
            }
            if reported.elapsed() > Duration::from_secs(5) {
                eprintln!("{connected} of {members} connected after {:.0?}", started.elapsed());
                reported = Instant::now();
            }
            if started.elapsed() > LIMIT {
                bail!("only {connected} of {members} members connected within {LIMIT:?}");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn all_ready(&mut self) -> Result<()> {
        let started = Instant::now();
        let sql = json!({ "sql": "select count(*) from clusters where state = 'Ready'", "format": "csv" });
        loop {
            let output = async {
                let mut api = self.api().await?;
                api.succeed(call(Method::POST, "/apis/fluvial.io/v1alpha1/query", JSON, &sql)).await
            };
            let text = String::from_utf8_lossy(&output.await.unwrap_or_default()).into_owned();
            if text.lines().any(|line| line.trim() == self.plan.members.to_string()) {
                return Ok(());
            }
            if started.elapsed() > LIMIT {
                bail!("not all Clusters are Ready within {LIMIT:?}: {text:?}");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn processes(&self) -> Vec<u32> {
        (0..self.hubs.count()).filter_map(|hub| self.hubs.process(hub)).collect()
    }

    /// Measures the cost of idle connected members.
    async fn measure_idle(&mut self) -> Result<()> {
        tokio::time::sleep(self.plan.idle / 2).await;
        self.memory("rss")?;
        let taken = cores(&self.processes(), self.plan.idle).await?;
        // The target is a tenth of a core per 1,000 agents, with heartbeats every 5 s.
        let limit = self.plan.members as f64 / 10_000.0;
        self.add("idle-cpu", Unit::Cores, taken, limit, "all hubs together, with heartbeats every 5 s")
    }

    /// Measures the largest hub's RSS above baseline per member, including Cluster objects.
    fn memory(&mut self, case: &str) -> Result<()> {
        let now = resident(&self.hubs)?;
        let more = now.iter().zip(&self.empty_kib).map(|(now, before)| now.saturating_sub(*before));
        let each = self.plan.members as f64 / self.hubs.count() as f64;
        let max = more.max().unwrap_or_default() as f64 / each;
        self.add(
            case,
            Unit::KibPerMember,
            max,
            50.0,
            &format!("hub resident memory: {now:?} KiB, without members {:?} KiB", self.empty_kib),
        )
    }

    /// Places a dataset in every cluster.
    async fn place(&mut self) -> Result<()> {
        let mut api = self.api().await?;
        let dataset = json!({
            "apiVersion": "data.fluid.io/v1alpha1", "kind": "Dataset",
            "metadata": { "name": "everywhere", "namespace": "default" },
            "spec": { "mounts": [{ "mountPoint": "s3://bench/everywhere", "name": "data" }] },
        });
        api.succeed(call(Method::POST, DATASETS, JSON, &dataset)).await?;
        let placement = json!({
            "apiVersion": "fluvial.io/v1alpha1", "kind": "Placement",
            "metadata": { "name": "everywhere", "namespace": "default" },
            "spec": { "datasets": { "names": ["everywhere"] }, "clusters": {}, "paths": ["change-0"] },
        });
        self.crowds.send("expect change-0").await?;
        api.succeed(call(Method::POST, PLACEMENTS, JSON, &placement)).await?;
        self.wait_for_acks(self.plan.members).await?;
        self.settled().await
    }

    /// Waits for `members` acknowledgements and returns their times.
    async fn wait_for_acks(&mut self, members: usize) -> Result<Vec<u64>> {
        let started = Instant::now();
        loop {
            let seen = self.crowds.send("status").await?.seen;
            if seen.len() >= members {
                return Ok(seen);
            }
            if started.elapsed() > LIMIT {
                bail!("only {} of {members} members received the change within {LIMIT:?}", seen.len());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until reports stop arriving.
    async fn settled(&mut self) -> Result<()> {
        let started = Instant::now();
        let mut last = (self.crowds.send("status").await?.stored, Instant::now());
        while last.1.elapsed() < Duration::from_secs(6) && started.elapsed() < LIMIT {
            tokio::time::sleep(POLL_INTERVAL).await;
            let stored = self.crowds.send("status").await?.stored;
            if stored != last.0 {
                last = (stored, Instant::now());
            }
        }
        Ok(())
    }

    /// Measures how sequential changes propagate to all members.
    async fn changes(&mut self, case: &str, note: &str) -> Result<()> {
        let mut times = Vec::new();
        for _ in 0..self.plan.changes {
            times.push(self.change(self.plan.members).await?);
            self.settled().await?;
        }
        self.percentiles(case, times, note)
    }

    /// Reports the 99th percentile of the time that a change takes to reach the members. Each change counts as one
    /// round.
    fn percentiles(&mut self, case: &str, mut changes: Vec<Vec<Duration>>, note: &str) -> Result<()> {
        changes.iter_mut().for_each(|times| times.sort_unstable());
        let of_each = |percent| Vec::from_iter(changes.iter().map(|times| milliseconds(percentile(times, percent))));
        let note = format!("{note}; p50 {:.0?} ms, max {:.0?} ms", of_each(50), of_each(100));
        self.add_rounds(&format!("{case}-p99"), Unit::Milliseconds, &of_each(99), 2000.0, &note)
    }

    async fn change(&mut self, members: usize) -> Result<Vec<Duration>> {
        self.changes += 1;
        let marker = format!("change-{}-", self.changes);
        let mut api = self.api().await?;
        self.crowds.send(&format!("expect {marker}")).await?;
        let sent = now_us();
        let patch = json!({ "spec": { "paths": [marker] } });
        api.succeed(call(Method::PATCH, &format!("{PLACEMENTS}/everywhere"), MERGE, &patch)).await?;
        let seen = self.wait_for_acks(members).await?;
        Ok(seen.into_iter().map(|at| Duration::from_micros(at.saturating_sub(sent))).collect())
    }

    fn leads(&self) -> usize {
        (0..self.hubs.count()).map(|hub| self.hubs.log(hub).matches("planning begins").count()).sum()
    }

    async fn kill_all(&mut self) -> Result<()> {
        let leads = self.leads();
        let started = Instant::now();
        for hub in 0..self.hubs.count() {
            self.hubs.kill(hub);
        }
        // Wait until every member has noticed the disconnect.
        while self.crowds.send("status").await?.connected > 0 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        for hub in 0..self.hubs.count() {
            self.hubs.run(hub);
        }
        self.all_connected().await?;
        let connected = started.elapsed();
        self.all_ready().await?;
        let ready = started.elapsed();
        self.add(
            "kill-all-connected",
            Unit::Seconds,
            connected.as_secs_f64(),
            60.0,
            "SIGKILL and immediate restart of all hubs, until all members have sessions",
        )?;
        self.add("kill-all-ready", Unit::Seconds, ready.as_secs_f64(), 60.0, "until every Cluster is Ready too")?;
        // Allow time for any further leader changes to show.
        tokio::time::sleep(Duration::from_secs(10)).await;
        let leads = (self.leads() - leads) as f64;
        self.add("kill-all-leaders", Unit::Leaders, leads, 1.0, "leaders after the kill; the minimum is one")
    }

    /// Measures change propagation while 10% of members keep reconnecting.
    async fn flap(&mut self) -> Result<()> {
        let before = resident(&self.hubs)?;
        let welcomes = self.crowds.send("flap").await?.welcomes;
        let started = Instant::now();
        let mut times = Vec::new();
        let mut middle = None;
        let steady = self.plan.members - self.plan.members.div_ceil(10);
        while started.elapsed() < self.plan.flapping {
            times.push(self.change(steady).await?);
            tokio::time::sleep(Duration::from_secs(10)).await;
            if started.elapsed() > self.plan.flapping / 2 && middle.is_none() {
                middle = Some(resident(&self.hubs)?);
            }
        }
        let returns = self.crowds.send("calm").await?.welcomes - welcomes;
        let seconds = started.elapsed().as_secs_f64();
        let note = format!(
            "10% of members keep reconnecting ({:.0} per second); measured on the others",
            returns as f64 / seconds
        );
        self.percentiles("flap-change", times, &note)?;
        let after = resident(&self.hubs)?;
        let middle = middle.context("flapping was too short to be measured")?;
        let growth = after.iter().zip(&middle).map(|(after, middle)| after.saturating_sub(*middle)).max();
        // Leaking one session per reconnect would far exceed this limit.
        let growth = growth.unwrap_or_default() as f64 / 1024.0;
        let limit = 0.1 * middle.iter().max().copied().unwrap_or_default() as f64 / 1024.0;
        let note =
            format!("growth in the second half; KiB before {before:?}, in the middle {middle:?}, at the end {after:?}");
        self.add("flap-growth", Unit::Mib, growth.max(0.001), limit, &note)
    }
}

fn resident(hubs: &Hubs) -> Result<Vec<u64>> {
    (0..hubs.count()).filter_map(|hub| hubs.process(hub)).map(resident_kib).collect()
}

fn call(method: Method, path: &str, content_type: &'static str, body: &Value) -> Call {
    Call { method, path: path.to_owned(), content_type, body: Bytes::from(body.to_string()) }
}
