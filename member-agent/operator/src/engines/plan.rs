//! Compares an engine's pods with what its nodes ask for. Pure.
//!
//! Invariants: a node never has two pods of one role, which would share ports and a mount point; a node that has not
//! reported on the current configuration keeps its pods.

use std::sync::Arc;

use fluvial_model::engines::log::{last_line, redact};
use fluvial_model::engines::{EngineReport, Exits, Role};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod};
use kube::ResourceExt as _;
use serde_json::Value;

use super::render::{REVISION, ROLE, Renderer};

/// The age at which a pod that the kubelet rejected or evicted is replaced.
const FAILED_POD_SECONDS: i64 = 30;
/// The maximum length, in characters, of a pod's problem in a report.
pub(super) const MAX_PROBLEM_CHARS: usize = 600;
/// The most bytes of a failed container's log that the kubelet keeps in its termination message.
const LOG_TAIL_BYTES: usize = 2048;

#[derive(Debug, Default)]
pub(super) struct Changes {
    pub create: Vec<Value>,
    pub delete: Vec<Arc<Pod>>,
}

pub(super) fn node_of(pod: &Pod) -> &str {
    pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or_default()
}

pub(super) fn has_role(pod: &Pod, role: Role) -> bool {
    pod.labels().get(ROLE).is_some_and(|label| label == role.as_str())
}

fn has_ended(pod: &Pod) -> bool {
    matches!(pod.status.as_ref().and_then(|status| status.phase.as_deref()), Some("Failed" | "Succeeded"))
}

/// Decides which pods to create and delete, and completes the report with the template and the pods' problems.
pub(super) fn plan(
    renderer: &Renderer<'_>,
    pods: &[Arc<Pod>],
    report: &mut EngineReport,
    secrets: &[&str],
    now: Timestamp,
) -> Changes {
    let mut changes = Changes::default();
    for node in &mut report.nodes {
        node.exits = exits(pods.iter().filter(|pod| node_of(pod) == node.node), secrets);
    }
    // Change no pod until the nodes have been assigned the engine's current template.
    let Some(topology) = &mut report.topology else { return changes };
    topology.template = renderer.source.template();
    if renderer.work.topology.as_ref().is_none_or(|assigned| assigned.template != topology.template) {
        report.problem.get_or_insert_with(|| "the nodes are being configured".to_owned());
        return changes;
    }
    // Delete the pods that no node asks for any more.
    let revision = renderer.work.revision();
    let is_unwanted = |pod: &&Arc<Pod>| match report.nodes.iter().find(|node| node.node == node_of(pod)) {
        Some(node) => {
            node.revision == revision && !node.components.iter().any(|component| has_role(pod, component.role))
        }
        // Keep the client pod of a node that does not report, because applications there may still read through it.
        None => !has_role(pod, Role::Client) && !topology.workers.iter().any(|worker| worker == node_of(pod)),
    };
    changes.delete.extend(pods.iter().filter(is_unwanted).cloned());
    // Create or replace the pods of each up-to-date node, and report its first problem.
    for node in report.nodes.iter_mut().filter(|node| node.revision == revision) {
        let mut problems = Vec::new();
        for index in 0..node.components.len() {
            let component = &node.components[index];
            let existing_pod = pods.iter().find(|pod| node_of(pod) == node.node && has_role(pod, component.role));
            let problem = match renderer.pod(node, component) {
                Ok(desired_pod) => changes.converge(desired_pod, existing_pod, pods, now),
                Err(problem) => Some(problem),
            };
            node.components[index].ready &= problem.is_none();
            problems.extend(problem);
        }
        if let Some(problem) = problems.into_iter().next() {
            let redacted = redact(problem, secrets.iter().copied());
            node.problem = Some(redacted.chars().take(MAX_PROBLEM_CHARS).collect());
        }
    }
    changes.delete.retain(|pod| pod.metadata.deletion_timestamp.is_none());
    changes
}

impl Changes {
    /// Plans the next step towards the desired pod. Returns why the pod does not serve yet, or `None` if it does.
    fn converge(
        &mut self,
        desired_pod: Value,
        existing_pod: Option<&Arc<Pod>>,
        all_pods: &[Arc<Pod>],
        now: Timestamp,
    ) -> Option<String> {
        let name = desired_pod["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        let revision = desired_pod["metadata"]["annotations"][REVISION].as_str();
        let is_current = |pod: &Pod| pod.annotations().get(REVISION).map(String::as_str) == revision;
        let state = match existing_pod.or_else(|| all_pods.iter().find(|pod| pod.name_any() == name)) {
            None => {
                self.create.push(desired_pod);
                "is starting".to_owned()
            }
            Some(pod) if !is_current(pod) || pod.metadata.deletion_timestamp.is_some() => {
                self.delete.push(pod.clone());
                "is being replaced".to_owned()
            }
            Some(pod) => {
                let is_old_enough = pod
                    .creation_timestamp()
                    .is_none_or(|created| now.as_second() - created.0.as_second() > FAILED_POD_SECONDS);
                if has_ended(pod) && is_old_enough {
                    self.delete.push(pod.clone());
                }
                // A ready pod has no problem, so `?` returns `None`.
                pod_problem(pod)?
            }
        };
        Some(format!("pod {name} {state}"))
    }
}

/// Sums the restarts of the containers in a node's pods, and describes the most recent exit, with `secrets` redacted.
/// `None` if no container has exited.
fn exits<'a>(pods: impl Iterator<Item = &'a Arc<Pod>>, secrets: &[&str]) -> Option<Exits> {
    let mut restart_count = 0;
    let mut latest_exit = None::<Exits>;
    for pod in pods {
        let Some(role) = Role::ALL.into_iter().find(|role| has_role(pod, *role)) else { continue };
        for container in pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten()) {
            restart_count += u32::try_from(container.restart_count).unwrap_or(0);
            let Some(exit) = container.last_state.as_ref().and_then(|state| state.terminated.as_ref()) else {
                continue;
            };
            let Some(time) = exit.finished_at.as_ref().and_then(|time| Timestamp::from_second(time.0.as_second()).ok())
            else {
                continue;
            };
            if latest_exit.as_ref().is_none_or(|latest_exit| latest_exit.time < time) {
                let cause = redact(format!("it had {}", describe_exit(exit)), secrets.iter().copied());
                latest_exit = Some(Exits {
                    count: restart_count,
                    time,
                    role,
                    cause: cause.chars().take(MAX_PROBLEM_CHARS).collect(),
                });
            }
        }
    }
    latest_exit.map(|latest_exit| Exits { count: restart_count.max(1), ..latest_exit })
}

/// Describes how a container exited: its exit code, the reason and its last log line.
fn describe_exit(exit: &ContainerStateTerminated) -> String {
    let log = exit.message.as_deref().unwrap_or_default();
    let line = last_line(log, log.len() >= LOG_TAIL_BYTES).unwrap_or("none");
    format!("code {} ({}); its last log line: {line}", exit.exit_code, exit.reason.as_deref().unwrap_or("Error"))
}

/// Why a pod does not serve, in words that follow its name. `None` if all its containers are ready.
fn pod_problem(pod: &Pod) -> Option<String> {
    let status = pod.status.clone().unwrap_or_default();
    if has_ended(pod) {
        return Some(format!(
            "has ended: {} {}",
            status.reason.unwrap_or_default(),
            status.message.unwrap_or_default()
        ));
    }
    let containers = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
    let unready: Vec<_> = containers.filter(|container| !container.ready).collect();
    let is_ready = unready.is_empty() && status.container_statuses.is_some();
    (!is_ready).then(|| unready.into_iter().find_map(container_problem).unwrap_or_else(|| "is starting".to_owned()))
}

/// How a container last exited, or else why it cannot start. `None` if neither is known.
fn container_problem(container: &ContainerStatus) -> Option<String> {
    let states = || container.state.iter().chain(&container.last_state);
    if let Some(exit) = states().find_map(|state| state.terminated.as_ref()) {
        return Some(format!("exited with {}", describe_exit(exit)));
    }
    let waiting = container.state.as_ref()?.waiting.as_ref()?;
    Some(format!("cannot start: {}: {}", waiting.reason.as_ref()?, waiting.message.as_ref()?))
}
