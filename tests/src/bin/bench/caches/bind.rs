//! The `bind` benchmark: time from creating a Kubernetes Dataset until pods can read it, which is when both the Dataset
//! and its claim are `Bound`.
//!
//! The control plane, hub and single agent are real; the nodes are fake.

use std::collections::{HashMap, HashSet};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use fluvial_tests::bed::bed_bin;
use fluvial_tests::federation::Federation;
use fluvial_tests::kubernetes::{Cluster, SCARCE};
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::task::block_in_place;

use crate::common::figures::{Case, DESIGN, Report, Unit, milliseconds, percentile};
use crate::common::footprint::{cpu_seconds, resident_kib};
use crate::common::programs;
use crate::common::size::Size;

const AREA: &str = "bind";
const MEMBER: &str = "k";
/// The target bind latency, in milliseconds.
const LIMIT: Option<f64> = Some(2000.0);
/// Number of Datasets created sequentially.
const SINGLE: usize = 30;
/// Number of concurrent `kubectl` processes creating Datasets.
const CREATORS: usize = 16;
/// Timeout for the next watch event.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A `kubectl` watch that prints the name and phase of each changed object.
struct Watch {
    _kubectl: Child,
    lines: Lines<BufReader<ChildStdout>>,
    /// The objects that were `Bound` when last seen.
    bound: HashSet<String>,
}

/// The cluster and its watches.
struct Bed {
    datasets: Watch,
    claims: Watch,
    federation: Federation,
    cluster: Cluster,
}

/// Runs the benchmark.
pub(crate) async fn run(size: Size, report: &mut Report) -> Result<()> {
    // Only build the binary; the cluster helpers locate it.
    programs::fluvial()?;
    let (nodes, datasets) = if size == Size::Small { (1_000, 500) } else { (10_000, 5_000) };
    let mut bed = block_in_place(|| Bed::start(nodes))?;
    // Reports one case, compared with its target value `limit` if it has one.
    let mut add = |case: &str, unit, ours: f64, limit: Option<f64>, note: &str| {
        let case = case.to_owned();
        let note = format!("{nodes} nodes; {note}");
        let bar = None;
        let peer = limit.unwrap_or(ours);
        let peer_name = limit.map_or("itself", |_| DESIGN);
        report.add(Case { area: AREA, case, unit, ours: &[ours], peer: &[peer], peer_name, bar, note })
    };
    let mut times = Vec::new();
    for number in 0..SINGLE {
        times.extend(bed.bind(&format!("single-{number}"), 1).await?);
    }
    let note = "sequential: time from creating a Dataset until it and its claim are Bound";
    let [half, max] = spread(times);
    add("single-p50", Unit::Milliseconds, half, LIMIT, note)?;
    add("single-p99", Unit::Milliseconds, max, LIMIT, note)?;

    let agent = bed.federation.member_process(MEMBER);
    let processor = cpu_seconds(agent)?;
    let requests = bed.cluster.audited_requests();
    let started = Instant::now();
    let [half, max] = spread(bed.bind("many", datasets).await?);
    let took = started.elapsed().as_secs_f64();
    let note = format!("{datasets} Datasets and their runtimes, created concurrently by {CREATORS} kubectl processes");
    add("many-p50", Unit::Milliseconds, half, LIMIT, &note)?;
    add("many-p99", Unit::Milliseconds, max, LIMIT, &note)?;
    add("many", Unit::Seconds, took, None, "until all are Bound")?;
    let each = |whole: f64| whole / datasets as f64;
    let asked = each((bed.cluster.audited_requests() - requests) as f64);
    add("requests", Unit::RequestsPerObject, asked, None, "agent requests to the API server per Dataset")?;
    let processor = 1000.0 * each(cpu_seconds(agent)? - processor);
    add("cpu", Unit::Milliseconds, processor, None, "agent CPU time per Dataset")?;
    add("rss", Unit::Mib, resident_kib(agent)? as f64 / 1024.0, None, "agent resident memory after the run")?;

    block_in_place(|| bed.cluster.restart_api_server(&SCARCE));
    let started = Instant::now();
    // The restart broke the watches too.
    (bed.datasets, bed.claims) = (Watch::start(&bed.cluster, "datasets")?, Watch::start(&bed.cluster, "pvc")?);
    let [_, max] = spread(bed.bind("scarce", datasets / 10).await?);
    let note = "after restarting the API server with a limit of 12 in-flight requests";
    add("scarce-p99", Unit::Milliseconds, max, LIMIT, note)?;
    add("scarce", Unit::Seconds, started.elapsed().as_secs_f64(), None, "until 10% more Datasets are all Bound")
}

/// Returns p50 and p99 in milliseconds.
fn spread(mut times: Vec<Duration>) -> [f64; 2] {
    times.sort();
    [50, 99].map(|percent| milliseconds(percentile(&times, percent)))
}

impl Bed {
    fn start(nodes: usize) -> Result<Self> {
        eprintln!("starting a cluster with {nodes} nodes");
        let mut cluster = Cluster::start();
        cluster.fake_nodes(nodes, &["a", "b", "c"]);
        cluster.define_kinds();
        let federation = cluster.start_hub_and_agent(MEMBER, &[]);
        let source = federation.folder().join("source");
        std::fs::create_dir(&source)?;
        std::fs::write(source.join("file"), "content")?;
        let datasets = Watch::start(&cluster, "datasets")?;
        let claims = Watch::start(&cluster, "pvc")?;
        Ok(Self { datasets, claims, federation, cluster })
    }

    /// Creates `count` Datasets and returns their bind latencies.
    async fn bind(&mut self, name: &str, count: usize) -> Result<Vec<Duration>> {
        let folder = self.federation.folder().join("source").display().to_string();
        let objects = |number: usize| {
            let metadata = json!({ "name": format!("{name}-{number}"), "namespace": "default" });
            let mounts = json!([{ "mountPoint": format!("local://{folder}"), "name": "all", "path": "/" }]);
            [
                json!({ "apiVersion": "data.fluid.io/v1alpha1", "kind": "Dataset", "metadata": metadata, "spec": { "mounts": mounts } }),
                json!({ "apiVersion": "data.fluid.io/v1alpha1", "kind": "AlluxioRuntime", "metadata": metadata, "spec": { "replicas": 1 } }),
            ]
        };
        // One `kubectl` creates at most about 15 objects per second.
        let mut makers = Vec::new();
        for maker in 0..CREATORS.min(count) {
            let items: Vec<_> = (maker..count).step_by(CREATORS).flat_map(objects).collect();
            let file = self.federation.folder().join(format!("datasets-{maker}.json"));
            std::fs::write(&file, json!({ "apiVersion": "v1", "kind": "List", "items": items }).to_string())?;
            let mut create = Command::new(bed_bin("kubectl"));
            create
                .arg("--kubeconfig")
                .arg(&self.cluster.kubeconfig)
                .args(["create", "--validate=false", "--filename"])
                .arg(&file);
            makers.push(create.stdout(Stdio::null()).kill_on_drop(true).spawn().context("starting kubectl")?);
        }
        let mut first_seen = HashMap::new();
        let mut times = HashMap::new();
        while times.len() < count {
            let changed = tokio::select! {
                changed = self.datasets.next() => changed?,
                changed = self.claims.next() => changed?,
                () = tokio::time::sleep(TIMEOUT) => bail!("only {} of {count} Datasets are Bound", times.len()),
            };
            if !changed.starts_with(&format!("{name}-")) {
                continue;
            }
            let since = *first_seen.entry(changed.clone()).or_insert_with(Instant::now);
            if self.datasets.bound.contains(&changed) && self.claims.bound.contains(&changed) {
                times.entry(changed).or_insert_with(|| since.elapsed());
            }
        }
        for mut maker in makers {
            ensure!(maker.wait().await?.success(), "kubectl failed to create the Datasets");
        }
        Ok(times.into_values().collect())
    }
}

impl Watch {
    fn start(cluster: &Cluster, kind: &str) -> Result<Self> {
        let mut watch = Command::new(bed_bin("kubectl"));
        watch.arg("--kubeconfig").arg(&cluster.kubeconfig).args(["get", kind, "--watch"]);
        watch.arg("--output=jsonpath={.metadata.name} {.status.phase}{\"\\n\"}");
        let mut kubectl = watch.stdout(Stdio::piped()).kill_on_drop(true).spawn().context("starting kubectl")?;
        let output = kubectl.stdout.take().context("kubectl's stdout is not piped")?;
        Ok(Self { _kubectl: kubectl, lines: BufReader::new(output).lines(), bound: HashSet::new() })
    }

    /// Waits for the next change and returns the object's name. Cancel safe.
    async fn next(&mut self) -> Result<String> {
        let line = self.lines.next_line().await?.context("the kubectl watch ended")?;
        let (name, phase) = line.split_once(' ').with_context(|| format!("kubectl printed {line:?}"))?;
        if phase == "Bound" {
            self.bound.insert(name.to_owned());
        } else {
            self.bound.remove(name);
        }
        Ok(name.to_owned())
    }
}
