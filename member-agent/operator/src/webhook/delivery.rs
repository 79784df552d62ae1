//! ⑤ Gives a pod the files of its datasets: by a download if it asks for one, and otherwise by a node agent or a
//! sidecar. Pure.
//!
//! Invariants: delivering twice changes nothing, because the API server calls the webhook again after another webhook
//! has changed the pod; volumes and mounts keep their names, by which that webhook recognises its own work.

use std::collections::BTreeSet;

use serde_json::Value;

use super::download;
use super::sidecar::{self, ServedBy};
use crate::agent::Sidecar;
use crate::node_selector::Labels;
use crate::pods::readers::{items, reader};

/// Delivers the claims `datasets` to a pod. `machines` are the names and labels of the cluster's nodes.
pub(super) fn deliver<'a>(
    pod: &mut Value,
    datasets: &BTreeSet<&str>,
    machines: impl Iterator<Item = (&'a str, &'a Labels)>,
    sidecar: &Sidecar,
) {
    let volumes = sidecar::mounted(pod, datasets);
    if !volumes.is_empty() {
        if download::is_requested(pod) {
            download::add(pod, &volumes, sidecar);
        } else {
            match sidecar::choose(pod, machines, &sidecar.settings) {
                ServedBy::Machine => sidecar::require_agent_node(pod, &sidecar.settings),
                ServedBy::Sidecar(why) => sidecar::add(pod, why, &volumes, sidecar),
            }
        }
    }
    // Another webhook may have added mounts of a volume that an earlier call has delivered.
    sidecar::redirect_mounts(pod);
    download::select_paths(pod);
    start_readers_first(pod);
}

/// Moves the sidecars and downloads to the front if an init container before one of them mounts its volume.
fn start_readers_first(pod: &mut Value) {
    let Some(containers) = pod.pointer_mut("/spec/initContainers").and_then(Value::as_array_mut) else { return };
    let is_late = |position: usize| {
        let mut earlier_mounts = containers[..position].iter().flat_map(|earlier| items(&earlier["volumeMounts"]));
        reader(&containers[position]).is_some_and(|reader| earlier_mounts.any(|mount| mount["name"] == reader.volume))
    };
    if (0..containers.len()).any(is_late) {
        containers.sort_by_key(|container| reader(container).is_none());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::affinity::extend;
    use super::*;
    use crate::pods::readers::readers;

    /// Adds a claim and a mount of it, as another webhook does.
    fn add_claim(pod: &mut Value, claim: &str) {
        let volume = json!({ "name": claim, "persistentVolumeClaim": { "claimName": claim } });
        extend(&mut pod["spec"]["volumes"], [volume]);
        extend(&mut pod["spec"]["containers"][0]["volumeMounts"], [json!({ "name": claim, "subPath": "v1" })]);
    }

    fn delivered(mut pod: Value) -> Value {
        let term = |zone: &str| json!({ "matchExpressions": [{ "key": "zone", "operator": "In", "values": [zone] }] });
        let required = json!({ "nodeSelectorTerms": [term("a"), term("b")] });
        let affinity = json!({ "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": required } });
        let settings = json!({ "nodeAgents": { "affinity": affinity } }).to_string();
        let sidecar = Sidecar { settings: std::sync::Arc::new(settings.parse().unwrap()), ..Sidecar::default() };
        deliver(&mut pod, &["a", "b"].into(), std::iter::empty(), &sidecar);
        pod
    }

    /// A pod with the claim `a` for each way of delivery: the node's agent, a sidecar and a download.
    fn pods() -> [Value; 3] {
        let sidecar = json!({ "labels": { "serverless.fluid.io/inject": "true" } });
        [json!({}), sidecar, json!({ "annotations": { "fluvial.io/download": "true" } })].map(|metadata| {
            let mut pod = json!({ "metadata": metadata, "spec": { "containers": [{ "name": "main" }] } });
            add_claim(&mut pod, "a");
            pod
        })
    }

    #[test]
    fn a_second_call_delivers_only_what_was_added_since_the_first() {
        for (pod, expected_readers) in pods().into_iter().zip([0, 2, 2]) {
            let first = delivered(pod);
            assert_eq!(delivered(first.clone()), first);

            let mut changed = first.clone();
            add_claim(&mut changed, "b");
            let second = delivered(changed);
            assert_eq!(delivered(second.clone()), second);
            let spec = &second["spec"];
            assert_eq!(spec["affinity"], first["spec"]["affinity"]);
            assert_eq!(readers(spec).filter(|reader| reader.volume == reader.claim).count(), expected_readers);
            for list in [&spec["volumes"], &spec["initContainers"]] {
                let names: BTreeSet<_> = items(list).map(|item| item["name"].as_str()).collect();
                assert_eq!(names.len(), items(list).count(), "{list}");
            }
            let mounts = items(&spec["containers"][0]["volumeMounts"]);
            assert!(mounts.map(|mount| mount["name"].as_str().unwrap()).eq(["a", "b"]), "{spec}");
        }
    }

    #[test]
    fn a_container_that_is_added_later_gets_its_files_before_it_starts() {
        let [_, with_sidecar, with_download] = pods().map(|pod| {
            let mut pod = delivered(pod);
            let early = json!({ "name": "early", "volumeMounts": [{ "name": "a", "subPath": "v2" }] });
            let earlier_containers = std::mem::replace(&mut pod["spec"]["initContainers"], json!([early]));
            extend(&mut pod["spec"]["initContainers"], items(&earlier_containers).cloned());
            delivered(pod)["spec"]["initContainers"].take()
        });
        assert_eq!(with_sidecar[1]["volumeMounts"][0]["subPath"], "fluvial-data/v2");
        assert_eq!(with_download[1]["name"], "early");
        assert!(with_download[0]["args"].to_string().ends_with(r#""--path=v1","--path=v2"]"#), "{with_download}");
    }
}
