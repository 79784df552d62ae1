//! The `catalog` benchmark: a hub with up to a million cached datasets, against PostgreSQL with the same tables.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use fluvial_tests::connection::{Call, Connection, Protocol, kubeconfig_tls};
use http::Method;
use http_body_util::BodyExt as _;
use serde_json::{Value, json};

use crate::common::figures::{Case, DESIGN, Report, Unit, milliseconds, percentile};
use crate::common::footprint::resident_kib;
use crate::common::programs;
use crate::common::size::Size;
use crate::hubs::fill::name;
use crate::hubs::processes::Hubs;
use crate::hubs::{files, tables};
use fluvial_tests::servers::postgres::Postgres;

pub(crate) const AREA: &str = "catalog";
const QUERY: &str = "/apis/fluvial.io/v1alpha1/query";
const DATASETS: &str = "/apis/data.fluid.io/v1alpha1/namespaces/default/datasets";
const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings";
/// Page size for copying tables: the query row limit.
const PAGE: usize = 100_000;
/// Timeout for each step.
const LIMIT: Duration = Duration::from_secs(600);

/// Options of this benchmark.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// How many datasets; 100,000 in `small`, 1,000,000 in `full`.
    datasets: Option<usize>,
    /// How many files, in ten datasets.
    #[arg(long, default_value_t = 10_000_000)]
    files: usize,
    /// Run only one part.
    #[arg(long, value_enum)]
    only: Option<Part>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    Datasets,
    Files,
    /// Describing 100,000 Parquet files.
    Tables,
    /// The start-up cases. They run only if they are selected with `--only`.
    Starts,
}

impl Arguments {
    pub(crate) fn datasets(&self, size: Size) -> usize {
        self.datasets.unwrap_or(if size == Size::Small { 100_000 } else { 1_000_000 })
    }

    pub(crate) fn is_for_starts(&self) -> bool {
        self.only == Some(Part::Starts)
    }
}

struct Catalog<'a> {
    hubs: Hubs,
    /// The connection to the hub, which is reused across queries.
    client: Option<Connection>,
    datasets: usize,
    report: &'a mut Report,
}

/// Runs the benchmark.
pub(crate) async fn run(size: Size, arguments: Arguments, report: &mut Report) -> Result<()> {
    let datasets = arguments.datasets(size);
    let is_chosen = |part| arguments.only.is_none_or(|only| only == part);
    if is_chosen(Part::Datasets) {
        run_datasets(datasets, report).await?;
    }
    if is_chosen(Part::Files) {
        Box::pin(files::run(arguments.files, report)).await?;
    }
    if is_chosen(Part::Tables) {
        tokio::task::block_in_place(|| tables::run(report))?;
    }
    Ok(())
}

async fn run_datasets(datasets: usize, report: &mut Report) -> Result<()> {
    let program = programs::fluvial()?;
    let mut hubs = Hubs::start(program, 1).await?;
    hubs.kill(0);
    fill(hubs.data_dir(0), datasets)?;
    let started = Instant::now();
    hubs.run(0);
    let mut catalog = Catalog { hubs, client: None, datasets, report };
    catalog.begin(started).await?;
    catalog.search().await?;
    catalog.compare().await?;
    catalog.read_all().await?;
    catalog.fail_over().await
}

pub(crate) fn fill(data_dir: PathBuf, datasets: usize) -> Result<()> {
    let started = Instant::now();
    let mut fill = Command::new(std::env::current_exe()?);
    fill.args(["fill", "--datasets", &datasets.to_string(), "--data-dir"]).arg(data_dir).stdin(Stdio::null());
    ensure!(fill.status()?.success(), "failed to populate the catalog");
    eprintln!("filled in {:.0?}", started.elapsed());
    Ok(())
}

/// Creates a dataset, and returns how long the planner takes to see it.
pub(crate) async fn planned(hubs: &Hubs, name: &str) -> Result<Duration> {
    let started = Instant::now();
    let side = hubs.side().await;
    let mut api = Connection::open(&side.addresses[0], &side.tls, Protocol::Http1).await?;
    let dataset = json!({
        "apiVersion": "data.fluid.io/v1alpha1", "kind": "Dataset",
        "metadata": { "name": name, "namespace": "default" }, "spec": { "mounts": [{ "mountPoint": "s3://bench/new" }] },
    });
    api.succeed(call(Method::POST, DATASETS, "application/json", &dataset)).await?;
    loop {
        let found =
            api.succeed(call(Method::GET, &format!("{DATASETS}/{name}"), "application/json", &Value::Null)).await?;
        let found: Value = serde_json::from_slice(&found)?;
        if found["status"]["phase"].is_string() {
            return Ok(started.elapsed());
        }
        ensure!(started.elapsed() < LIMIT, "no plan within {LIMIT:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

impl Catalog<'_> {
    async fn api(&self) -> Result<Connection> {
        let side = self.hubs.side().await;
        Connection::open(&side.addresses[0], &side.tls, Protocol::Http1).await
    }

    fn resident(&self) -> Result<u64> {
        resident_kib(self.hubs.process(0).context("the hub is not running")?)
    }

    fn add(
        &mut self,
        case: &str,
        unit: Unit,
        ours: &[f64],
        peer: (&[f64], &str),
        bar: Option<f64>,
        note: &str,
    ) -> Result<()> {
        let note = format!("{} datasets; {note}", self.datasets);
        let case = Case { area: AREA, case: case.to_owned(), unit, ours, peer: peer.0, peer_name: peer.1, bar, note };
        self.report.add(case)
    }

    /// Measures startup time, planning latency and memory.
    async fn begin(&mut self, started: Instant) -> Result<()> {
        self.hubs.leader().await;
        let answers = started.elapsed().as_secs_f64();
        self.add(
            "start",
            Unit::Seconds,
            &[answers],
            (&[60.0], DESIGN),
            None,
            "until the hub answers linearizable reads",
        )?;
        let mut waits = Vec::new();
        while !self.is_bound(&name(self.datasets - 1)).await? {
            waits.push(milliseconds(planned(&self.hubs, &format!("first-{}", waits.len())).await?));
        }
        let all = started.elapsed().as_secs_f64();
        let note = "from startup until the planner has reconciled all datasets";
        self.add("first-round", Unit::Seconds, &[all], (&[60.0], DESIGN), None, note)?;
        let note = "from the hub's first response until a new dataset is planned, while the planner loads the store";
        self.add("plan-at-start", Unit::Milliseconds, &waits[..1], (&[60_000.0], DESIGN), None, note)?;
        let meanwhile = waits.get(1..).unwrap_or_default().iter().copied().fold(0.001, f64::max);
        let note = format!(
            "the slowest of {} datasets created sequentially before the initial reconciliation finished",
            waits.len() - 1
        );
        self.add("plan-meanwhile", Unit::Milliseconds, &[meanwhile], (&[2000.0], DESIGN), None, &note)?;
        let again = milliseconds(planned(&self.hubs, "second").await?);
        self.add("plan", Unit::Milliseconds, &[again], (&[2000.0], DESIGN), None, "until one more dataset is planned")?;
        let mut api = self.api().await?;
        let patch = json!({ "metadata": { "labels": { "touched": "yes" } } });
        let path = "/apis/fluvial.io/v1alpha1/clusters/c-07";
        api.succeed(call(Method::PATCH, path, "application/merge-patch+json", &patch)).await?;
        let after = milliseconds(planned(&self.hubs, "third").await?);
        let note = "until one more dataset is planned, after a change to a cluster that holds 2% of the datasets";
        self.add("plan-after-cluster", Unit::Milliseconds, &[after], (&[2000.0], DESIGN), None, note)?;
        let held = self.resident()? as f64 / 1024.0;
        let each = format!(
            "{:.2} KiB per dataset, including its assignment, report and location",
            held * 1024.0 / self.datasets as f64
        );
        self.add("rss", Unit::Mib, &[held], (&[held], "itself"), None, &each)
    }

    /// Times the ranked search, for a word that one dataset has, one that 2% have, and one that all have. The
    /// datasets have no manifests, so it leaves out the files.
    async fn search(&mut self) -> Result<()> {
        let mut api = self.api().await?;
        let mut get = async |path: &str| {
            let answer = api.succeed(call(Method::GET, path, "application/json", &Value::Null)).await?;
            Ok::<Value, anyhow::Error>(serde_json::from_slice(&answer)?)
        };
        let path = |text: &str| format!("/apis/fluvial.io/v1alpha1/search?text={text}&only=datasets");
        let last = name(self.datasets - 1);
        for (case, text, hits) in
            [("search-rare", last.as_str(), 1), ("search-some", "c-07", 50), ("search-all", "bucket", 50)]
        {
            let mut times = Vec::new();
            for _ in 0..21 {
                let started = Instant::now();
                let found = get(&path(text)).await?;
                times.push(milliseconds(started.elapsed()));
                ensure!(found["datasets"].as_array().map(Vec::len) == Some(hits), "{text} found {found}");
            }
            self.add(case, Unit::Milliseconds, &times, (&[50.0], DESIGN), Some(1.0), &format!("a search for {text}"))?;
        }
        Ok(())
    }

    /// Adds two hubs, kills the leader, and measures how soon its successor plans.
    async fn fail_over(&mut self) -> Result<()> {
        eprintln!("adding two hubs");
        for hub in 1..3 {
            self.hubs.join().await?;
            let started = Instant::now();
            while !self.hubs.log(hub).contains("informer cache synced") {
                ensure!(started.elapsed() < LIMIT, "hub {hub} has not filled its informer cache within {LIMIT:?}");
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        }
        let leader = self.hubs.leader().await;
        let killed = Instant::now();
        self.hubs.kill(leader);
        while self.hubs.leader().await == leader {
            ensure!(killed.elapsed() < LIMIT, "no new leader within {LIMIT:?}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        planned(&self.hubs, "after-failover").await?;
        let note = "from killing the leader of three hubs until a new dataset is planned";
        self.add(
            "plan-after-failover",
            Unit::Seconds,
            &[killed.elapsed().as_secs_f64()],
            (&[5.0], DESIGN),
            Some(1.0),
            note,
        )
    }

    /// Whether the planner has set the dataset's phase to `Bound`.
    async fn is_bound(&self, name: &str) -> Result<bool> {
        let path = format!("{DATASETS}/{name}");
        let found = self.api().await?.succeed(call(Method::GET, &path, "application/json", &Value::Null)).await?;
        Ok(serde_json::from_slice::<Value>(&found)?["status"]["phase"] == "Bound")
    }

    /// Runs the same queries against the hub and PostgreSQL.
    async fn compare(&mut self) -> Result<()> {
        eprintln!("copying the tables to PostgreSQL");
        let postgres = Postgres::start()?;
        for (table, column) in [("datasets", "name"), ("cache_locations", "dataset")] {
            self.copy(&postgres, table, column).await?;
        }
        let peer = format!("PostgreSQL {}", postgres.version()?);
        let last = self.datasets - 1;
        let points = [
            (
                "location",
                "select cluster, phase, cached_bytes from cache_locations where namespace = 'default' and dataset = NAME",
            ),
            ("dataset", "select phase, total_bytes, root from datasets where namespace = 'default' and name = NAME"),
            (
                "page",
                "select name, phase from datasets where namespace = 'default' and name > NAME order by name limit 50",
            ),
        ];
        let times = 1000;
        let mut ours = Vec::new();
        let mut theirs = Vec::new();
        for round in 0..3 {
            for (what, sql) in points {
                eprintln!("indexed, {what}: round {}", round + 1);
                let script = sql.replace("NAME", "'d-' || lpad((:n)::text, 7, '0')");
                theirs.extend(postgres.bench(&format!("\\set n random(0, {last})\n{script};\n"), times)?);
                for _ in 0..times {
                    let sql = sql.replace("NAME", &format!("'{}'", name(rand::random_range(0..self.datasets))));
                    ours.push(self.ask(&sql).await?.1);
                }
            }
        }
        let note = "point lookups by name and pages of 50, one client; Fluvial over HTTP and TLS, with a \
                    linearizable read before each query; PostgreSQL through pgbench, over TCP without TLS";
        for (case, percent) in [("indexed-p99", 99), ("indexed-p50", 50)] {
            let ours = at(&ours, percent);
            let theirs = at(&theirs, percent);
            self.add(case, Unit::Milliseconds, &[ours], (&[theirs], &peer), None, note)?;
            if percent == 99 {
                self.add("indexed-p99-limit", Unit::Milliseconds, &[ours], (&[20.0], DESIGN), Some(1.0), note)?;
            }
        }
        self.compare_with_team(&points.map(|(_, sql)| sql), times).await?;
        let scan = "select cluster, count(*) as n, sum(cached_bytes) as b from cache_locations group by cluster order by b desc";
        let mut ours = Vec::new();
        let mut theirs = Vec::new();
        for _ in 0..5 {
            theirs.extend(postgres.bench(&format!("{scan};\n"), 1)?);
            ours.push(self.ask(scan).await?.1);
        }
        self.add("scan", Unit::Milliseconds, &ours, (&theirs, &peer), Some(1.0), "bytes by cluster, over all locations")
    }

    /// Runs the indexed queries as an administrator, and as a member of the team that has all the datasets.
    async fn compare_with_team(&mut self, statements: &[&str], times: usize) -> Result<()> {
        let kubeconfig = self.hubs.folder().join("member.kubeconfig");
        let mut create = self.hubs.command();
        create.args(["user", "create", "member", "-f"]).arg(&kubeconfig).stdout(Stdio::null());
        ensure!(create.status()?.success(), "failed to create a user");
        let binding = json!({
            "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding", "metadata": { "name": "member" },
            "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "view" },
            "subjects": [{ "apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "member" }],
        });
        self.api().await?.succeed(call(Method::POST, BINDINGS, "application/json", &binding)).await?;
        let address = &self.hubs.side().await.addresses[0];
        let mut member = Connection::open(address, &kubeconfig_tls(&kubeconfig)?, Protocol::Http1).await?;
        let mut ask_member = async |sql: &str| {
            let started = Instant::now();
            let answer = member.succeed(call(Method::POST, QUERY, "application/json", &json!({ "sql": sql }))).await?;
            Ok::<_, anyhow::Error>((serde_json::from_slice::<Value>(&answer)?, milliseconds(started.elapsed())))
        };
        let started = Instant::now();
        while !ask_member("select name from datasets limit 1").await.is_ok_and(|(rows, _)| rows[0].is_object()) {
            ensure!(started.elapsed() < LIMIT, "the member sees no dataset within {LIMIT:?}");
        }
        let mut ours = Vec::new();
        let mut theirs = Vec::new();
        for sql in statements.iter().cycle().take(times * statements.len()) {
            let sql = sql.replace("NAME", &format!("'{}'", name(rand::random_range(0..self.datasets))));
            // Alternate who asks first, because the second query finds the database pages in memory.
            let (member, administrator) = if ours.len() % 2 == 0 {
                (ask_member(&sql).await?, self.ask(&sql).await?)
            } else {
                let administrator = self.ask(&sql).await?;
                (ask_member(&sql).await?, administrator)
            };
            ensure!(member.0 == administrator.0, "the member has got other rows for `{sql}`");
            ours.push(member.1);
            theirs.push(administrator.1);
        }
        for (case, percent) in [("team-p99", 99), ("team-p50", 50)] {
            let ours = at(&ours, percent);
            let theirs = at(&theirs, percent);
            let note = "the indexed queries with a row filter";
            self.add(case, Unit::Milliseconds, &[ours], (&[theirs], "an administrator"), Some(1.0), note)?;
        }
        Ok(())
    }

    /// Runs a query, returning its result and latency in milliseconds.
    async fn ask(&mut self, sql: &str) -> Result<(Value, f64)> {
        let mut api = match self.client.take() {
            Some(api) => api,
            None => self.api().await?,
        };
        let body = json!({ "sql": sql });
        let started = Instant::now();
        let answer = api.succeed(call(Method::POST, QUERY, "application/json", &body)).await?;
        let taken = milliseconds(started.elapsed());
        let answer = serde_json::from_slice(&answer)?;
        self.client = Some(api);
        Ok((answer, taken))
    }

    async fn copy(&mut self, postgres: &Postgres, table: &str, column: &str) -> Result<()> {
        postgres.create(table)?;
        let csv = postgres.folder.path().join("page.csv");
        let mut after = String::new();
        loop {
            let sql = format!(
                "select * from {table} where namespace = 'default' and {column} > '{after}' order by {column} limit {PAGE}"
            );
            let mut api = self.api().await?;
            let page = api
                .succeed(call(Method::POST, QUERY, "application/json", &json!({ "sql": sql, "format": "csv" })))
                .await?;
            std::fs::write(&csv, &page)?;
            postgres.load(table, &csv)?;
            let text = std::str::from_utf8(&page)?;
            // Start the next page after the last row's name. Namespace and name are the first two columns and contain
            // no commas.
            let Some(last) = text.lines().skip(1).last() else { break };
            after = last.split(',').nth(1).context("the row has no second column")?.to_owned();
        }
        postgres.index(table)
    }

    /// Measures a paginated list and a watch of all datasets, and the hub's memory growth.
    async fn read_all(&mut self) -> Result<()> {
        let before = self.resident()?;
        let mut api = self.api().await?;
        let mut pages = Vec::new();
        let mut token = String::new();
        let mut items = 0;
        loop {
            let path = format!("{DATASETS}?limit=500&continue={token}");
            let started = Instant::now();
            let page = api.succeed(call(Method::GET, &path, "application/json", &Value::Null)).await?;
            pages.push(started.elapsed());
            let page: Value = serde_json::from_slice(&page)?;
            items += page["items"].as_array().map_or(0, Vec::len);
            token = page["metadata"]["continue"].as_str().unwrap_or_default().to_owned();
            if token.is_empty() {
                break;
            }
        }
        ensure!(items >= self.datasets, "only {items} datasets were listed");
        pages.sort_unstable();
        let p99 = milliseconds(percentile(&pages, 99));
        self.add(
            "list-page-p99",
            Unit::Milliseconds,
            &[p99],
            (&[1000.0], DESIGN),
            None,
            "pages of 500, all of them at one revision",
        )?;
        let listed = self.resident()?.saturating_sub(before) as f64 / 1024.0;
        self.add(
            "list-growth",
            Unit::Mib,
            &[listed.max(0.001)],
            (&[64.0], DESIGN),
            None,
            "memory of the hub after the list",
        )?;
        // Watch from the current revision, which must not replay existing objects.
        let started = Instant::now();
        let list: Value = serde_json::from_slice(
            &api.succeed(call(Method::GET, &format!("{DATASETS}?limit=1"), "application/json", &Value::Null)).await?,
        )?;
        let version = list["metadata"]["resourceVersion"].as_str().context("a resourceVersion")?;
        let path = format!("{DATASETS}?watch=true&resourceVersion={version}");
        let mut body = api.begin(call(Method::GET, &path, "application/json", &Value::Null)).await?.into_body();
        let mut writer = self.api().await?;
        let patch = json!({ "metadata": { "labels": { "touched": "yes" } } });
        writer
            .succeed(call(Method::PATCH, &format!("{DATASETS}/{}", name(7)), "application/merge-patch+json", &patch))
            .await?;
        let frame = tokio::time::timeout(LIMIT, body.frame()).await?.context("the watch ended")??;
        ensure!(
            frame.data_ref().is_some_and(|data| String::from_utf8_lossy(data).contains(&name(7))),
            "the first event is not the expected one"
        );
        self.add(
            "watch",
            Unit::Milliseconds,
            &[milliseconds(started.elapsed())],
            (&[1000.0], DESIGN),
            None,
            "from opening the watch to its first event",
        )
    }
}

fn at(values: &[f64], percent: usize) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let rank = (sorted.len() * percent).div_ceil(100).max(1);
    sorted.get(rank - 1).copied().unwrap_or_default()
}

fn call(method: Method, path: &str, content_type: &'static str, body: &Value) -> Call {
    let body = if body.is_null() { Bytes::new() } else { Bytes::from(body.to_string()) };
    Call { method, path: path.to_owned(), content_type, body }
}
