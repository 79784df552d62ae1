//! ⑤ Finds out why a pod that the operator has asked for does not run, so that the status of the user's object can say
//! it.

use k8s_openapi::api::core::v1::{Event, Pod};
use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt as _};

use crate::dataset::Obstacle;
use crate::error::Error;

/// The waiting reasons that every container has briefly while it starts.
const STARTING: [&str; 2] = ["ContainerCreating", "PodInitializing"];
pub(crate) const CRASH_LOOP: &str = "CrashLoopBackOff";

/// Why a pod does not run, as far as its own status says.
fn obstacle_in_status(pod: &Pod) -> Option<Obstacle> {
    let status = pod.status.as_ref()?;
    let name = pod.name_any();
    let mut conditions = status.conditions.iter().flatten();
    if let Some(unscheduled) =
        conditions.find(|condition| condition.type_ == "PodScheduled" && condition.status == "False")
    {
        let why = unscheduled.message.as_deref().unwrap_or_default();
        return Some(Obstacle::new("Unschedulable", format!("pod {name} cannot be scheduled: {why}")));
    }
    let mut containers = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
    containers.find_map(|container| {
        let waiting = container.state.as_ref()?.waiting.as_ref()?;
        let reason = waiting.reason.as_deref().filter(|reason| !STARTING.contains(reason))?;
        let why = waiting.message.as_deref().unwrap_or_default();
        // The kubelet alternates between two reasons for a missing image, so both are reported as one.
        Some(if reason.contains("Image") {
            Obstacle::new("ImageUnavailable", format!("pod {name} cannot get the image {}: {why}", container.image))
        } else {
            Obstacle::new(reason, format!("container {} of pod {name} does not run ({reason}): {why}", container.name))
        })
    })
}

/// Whether none of a pod's containers has started yet.
fn is_unstarted(pod: &Pod) -> bool {
    let statuses =
        pod.status.iter().flat_map(|status| status.init_container_statuses.iter().chain(&status.container_statuses));
    statuses.flatten().all(|container| container.state.as_ref().is_none_or(|state| state.waiting.is_some()))
}

/// Whether a pod may still run.
pub(crate) fn is_active(pod: &Pod) -> bool {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    pod.metadata.deletion_timestamp.is_none() && !matches!(phase, Some("Succeeded" | "Failed"))
}

/// Why a pod does not run. `None` if it is merely slow to start. The pod's events are read too, because only they
/// show that a volume cannot be mounted.
pub(crate) async fn pod_obstacle(client: &Client, pod: &Pod) -> Result<Option<Obstacle>, Error> {
    let status_obstacle = obstacle_in_status(pod);
    if status_obstacle.is_some() || !is_unstarted(pod) {
        return Ok(status_obstacle);
    }
    let warning = last_warning(client, &pod.namespace().unwrap_or_default(), &pod.uid().unwrap_or_default()).await?;
    // Ignore an old scheduling failure: the pod's status shows that it has been scheduled since.
    let warning = warning.filter(|warning| warning.reason != "FailedScheduling");
    Ok(warning.map(|event| Obstacle {
        message: format!("pod {} does not start: {}", pod.name_any(), event.message),
        ..event
    }))
}

/// The newest warning event about the object with this uid. `None` if there is none, or if the agent is not permitted
/// to list events, because the role that the cluster has stored lacks that permission.
pub(crate) async fn last_warning(client: &Client, namespace: &str, uid: &str) -> Result<Option<Obstacle>, Error> {
    let about = ListParams::default().fields(&format!("involvedObject.uid={uid},type=Warning"));
    let events = match Api::<Event>::namespaced(client.clone(), namespace).list(&about).await {
        Err(kube::Error::Api(status)) if status.code == 403 => return Ok(None),
        listed => listed.map_err(Error::api("list events"))?.items,
    };
    let newest = events.into_iter().max_by_key(|event| event.last_timestamp.clone());
    Ok(newest
        .map(|event| Obstacle { reason: event.reason.unwrap_or_default(), message: event.message.unwrap_or_default() }))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_pods_status_names_what_keeps_it_from_running() {
        let waiting = |reason: &str| {
            let state = json!({ "waiting": { "reason": reason, "message": "why" } });
            json!([{ "name": "c", "image": "i", "imageID": "", "ready": false, "restartCount": 0, "state": state }])
        };
        let unscheduled = json!([{ "type": "PodScheduled", "status": "False", "message": "why" }]);
        for (status, expected) in [
            (json!({}), None),
            (json!({ "containerStatuses": waiting("ContainerCreating") }), None),
            (json!({ "conditions": unscheduled }), Some("Unschedulable")),
            (json!({ "containerStatuses": waiting("ErrImagePull") }), Some("ImageUnavailable")),
            (json!({ "initContainerStatuses": waiting("ImagePullBackOff") }), Some("ImageUnavailable")),
            (json!({ "containerStatuses": waiting("CreateContainerConfigError") }), Some("CreateContainerConfigError")),
        ] {
            let pod: Value = json!({ "metadata": { "name": "p" }, "status": status });
            let found = obstacle_in_status(&serde_json::from_value(pod).unwrap());
            assert_eq!(found.as_ref().map(|obstacle| obstacle.reason.as_str()), expected, "{status}");
            assert!(found.is_none_or(|obstacle| obstacle.message.ends_with(": why")));
        }
    }
}
