//! What the cluster's agent remembers of an engine's pods from one reconciliation to the next: restarts, and the logs
//! of pods that run without becoming ready.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use fluvial_model::engines::log::{last_line, redact};
use fluvial_model::engines::{EngineReport, EngineWork, NodeReport, Role};
use futures::AsyncReadExt as _;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::{Api, LogParams};
use tokio::time::Instant;

use super::plan::{MAX_PROBLEM_CHARS, has_role, node_of};

/// How long a node must be unready before its pod's log is quoted, and how often the log is read again.
const QUOTE_INTERVAL: Duration = Duration::from_secs(10);
const LOG_TIMEOUT: Duration = Duration::from_secs(5);
const LOG_LINES: i64 = 50;
const LOG_BYTES: i64 = 64 << 10;

/// What is remembered about one engine's pods.
#[derive(Debug, Default)]
pub struct PodHistory {
    /// The time and the message of the last failed write to the API server. It delays the next write.
    pub(super) failure: Option<(Instant, String)>,
    /// The last known restart count of each node.
    restarts: HashMap<String, u32>,
    /// For each unready node, the last log line of its pod and when it was read. Before the first read, the time is
    /// when the node became unready.
    quotes: HashMap<String, (Instant, Option<String>)>,
}

impl PodHistory {
    /// Logs the restarts since the last call, and returns their number.
    pub(super) fn new_restarts(&mut self, work: &EngineWork, report: &EngineReport) -> u32 {
        let mut total = 0;
        for NodeReport { node, exits, .. } in &report.nodes {
            let count = exits.as_ref().map_or(0, |exits| exits.count);
            let new_count = self
                .restarts
                .insert(node.clone(), count)
                .map_or(0, |previous_count| count.saturating_sub(previous_count));
            if let Some(exits) = exits
                && new_count > 0
            {
                let dataset = format!("{}/{}", work.dataset.namespace, work.dataset.name);
                tracing::warn!(dataset, restarts = count, "{}", exits.describe(&work.engine, node));
            }
            total += new_count;
        }
        total
    }

    /// Appends the last log line of a node's pod to the node's problem, if the node stays unready while its pods run.
    /// Lines are remembered between calls, and each call reads at most one log.
    pub(super) async fn quote_logs(
        &mut self,
        api: &Api<Pod>,
        pods: &[Arc<Pod>],
        report: &mut EngineReport,
        secrets: &[&str],
    ) {
        // A problem that starts with "pod " already says what is wrong with a pod.
        let is_unexplained =
            |node: &NodeReport| node.problem.as_ref().is_some_and(|problem| !problem.starts_with("pod "));
        self.quotes.retain(|name, _| report.nodes.iter().any(|node| node.node == *name && is_unexplained(node)));
        let mut has_read_log = false;
        for node in report.nodes.iter_mut().filter(|node| is_unexplained(node)) {
            let role = node
                .components
                .iter()
                .find(|component| !component.ready)
                .map_or(Role::Master, |component| component.role);
            let Some(pod) = pods.iter().find(|pod| node_of(pod) == node.node && has_role(pod, role)) else { continue };
            let (quoted_at, quote) = self.quotes.entry(node.node.clone()).or_insert_with(|| (Instant::now(), None));
            if quoted_at.elapsed() > QUOTE_INTERVAL && !has_read_log {
                let line = tokio::time::timeout(LOG_TIMEOUT, last_log_line(api, pod)).await.ok().flatten();
                *quote = line.map(|line| {
                    let line: String = redact(line, secrets.iter().copied()).chars().take(MAX_PROBLEM_CHARS).collect();
                    format!("; the last log line of pod {}: {line}", pod.name_any())
                });
                *quoted_at = Instant::now();
                has_read_log = true;
            }
            if let Some((problem, quote)) = node.problem.as_mut().zip(quote.as_ref()) {
                problem.push_str(quote);
            }
        }
    }
}

/// The last line of a pod's log. `None` if the log is empty or cannot be read. A log that the size limit cuts off is
/// not quoted either, because it may end in part of a secret, which redaction would miss.
async fn last_log_line(api: &Api<Pod>, pod: &Pod) -> Option<String> {
    let container = Some(pod.spec.as_ref()?.containers.first()?.name.clone());
    let tail =
        LogParams { container, tail_lines: Some(LOG_LINES), limit_bytes: Some(LOG_BYTES), ..LogParams::default() };
    let log = api.log_stream(&pod.name_any(), &tail).await.ok()?;
    let mut bytes = Vec::new();
    std::pin::pin!(log).read_to_end(&mut bytes).await.ok()?;
    if bytes.len() as u64 >= LOG_BYTES.unsigned_abs() {
        return None;
    }
    let is_cut = false;
    last_line(&String::from_utf8_lossy(&bytes), is_cut).map(str::to_owned)
}
