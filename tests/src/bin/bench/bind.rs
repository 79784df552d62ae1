//! The `bind` benchmark: time from creating a Kubernetes Dataset until pods can read it.
//!
//! The control plane, hub and single agent are real; the nodes are fake.

use std::collections::HashMap;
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

use crate::figures::{Case, DESIGN, Report, Unit, milliseconds, percentile};
use crate::footprint::{cpu_seconds, resident_kib};
use crate::programs;
use crate::size::Size;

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

/// A `kubectl` watch on Datasets, and its output.
type Watch = (Child, Lines<BufReader<ChildStdout>>);

/// The cluster and its Dataset watch.
struct Bed {
    watch: Watch,
    /// When each unbound Dataset was first seen.
    since: HashMap<String, Instant>,
    federation: Federation,
    cluster: Cluster,
}

/// Runs the benchmark.
pub(crate) async fn run(size: Size, report: &mut Report) -> Result<()> {
    // Only build the binary; the cluster helpers locate it.
    programs::fluvial()?;
    let (nodes, datasets) = if size == Size::Small { (1_000, 500) } else { (10_000, 5_000) };
    let mut bed = block_in_place(|| Bed::start(nodes))?;
    // Compare against the design target, if there is one.
    let mut add = |case: &str, unit, ours: f64, limit: Option<f64>, note: &str| {
        let (case, note, bar) = (case.to_owned(), format!("{nodes} nodes; {note}"), None);
        let (peer, peer_name) = (limit.unwrap_or(ours), limit.map_or("itself", |_| DESIGN));
        report.add(Case { area: AREA, case, unit, ours: &[ours], peer: &[peer], peer_name, bar, note })
    };
    let mut times = Vec::new();
    for number in 0..SINGLE {
        times.extend(bed.bind(&format!("single-{number}"), 1).await?);
    }
    let note = "sequential: time from creating a Dataset until it is Bound";
    let [half, max] = spread(times);
    add("single-p50", Unit::Milliseconds, half, LIMIT, note)?;
    add("single-p99", Unit::Milliseconds, max, LIMIT, note)?;

    let agent = bed.federation.member_process(MEMBER);
    let (processor, requests, started) = (cpu_seconds(agent)?, bed.cluster.audited_requests(), Instant::now());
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
    // The restart broke the watch too.
    bed.watch = watch(&bed.cluster)?;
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
        Ok(Self { watch: watch(&cluster)?, since: HashMap::new(), federation, cluster })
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
        let mut times = Vec::new();
        while times.len() < count {
            let line = tokio::time::timeout(TIMEOUT, self.watch.1.next_line()).await;
            let Some(line) = line.with_context(|| format!("{} of {count} are Bound", times.len()))?? else {
                bail!("the kubectl watch ended");
            };
            let Some((dataset, phase)) = line.split_once(' ').filter(|(dataset, _)| dataset.starts_with(name)) else {
                continue;
            };
            if phase != "Bound" {
                self.since.entry(dataset.to_owned()).or_insert_with(Instant::now);
            } else if let Some(since) = self.since.remove(dataset) {
                times.push(since.elapsed());
            }
        }
        for mut maker in makers {
            ensure!(maker.wait().await?.success(), "kubectl failed to create the Datasets");
        }
        Ok(times)
    }
}

/// Starts a `kubectl` watch that prints each changed Dataset's name and phase.
fn watch(cluster: &Cluster) -> Result<Watch> {
    let mut watch = Command::new(bed_bin("kubectl"));
    watch.arg("--kubeconfig").arg(&cluster.kubeconfig).args(["get", "datasets", "--watch"]);
    watch.arg("--output=jsonpath={.metadata.name} {.status.phase}{\"\\n\"}");
    let mut watcher = watch.stdout(Stdio::piped()).kill_on_drop(true).spawn().context("starting kubectl")?;
    let output = watcher.stdout.take().context("kubectl's stdout is not piped")?;
    Ok((watcher, BufReader::new(output).lines()))
}
