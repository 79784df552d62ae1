//! Creates many no-op pods to observe where they are scheduled.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};

use super::cluster::Cluster;
use crate::federation::DEADLINE;
use crate::wait::wait_for;

/// How much longer to wait for the pods to be scheduled, for each pod that is created.
const TIMEOUT_PER_POD: Duration = Duration::from_millis(200);

impl Cluster {
    /// Creates pods that mount the PVC `claim`, and returns how many were scheduled on each node. `pods` is the number
    /// of pods and the CPU request of each.
    #[track_caller]
    pub fn land(&self, name: &str, claim: &str, pods: (usize, &str), labels: &Value) -> BTreeMap<String, usize> {
        let (count, processors) = pods;
        let spec = json!({
            "restartPolicy": "Never", "tolerations": [{ "operator": "Exists" }],
            "containers": [{ "name": "main", "image": "none", "resources": { "requests": { "cpu": processors } } }],
            "volumes": [{ "name": "data", "persistentVolumeClaim": { "claimName": claim } }],
        });
        let job = json!({
            "apiVersion": "batch/v1", "kind": "Job", "metadata": { "name": name },
            "spec": {
                "parallelism": count, "completions": count, "template": { "metadata": { "labels": labels }, "spec": spec },
            },
        });
        self.create(&job.to_string()).expect("failed to create the job");
        let mut nodes = BTreeMap::new();
        wait_for(DEADLINE + TIMEOUT_PER_POD * count as u32, "the pods to be scheduled", || {
            let selector = format!("--selector=job-name={name}");
            let found = self.kubectl(&["get", "pods", &selector, "--output=jsonpath={.items[*].spec.nodeName}"])?;
            nodes.clear();
            for node in found.split_whitespace() {
                *nodes.entry(node.to_owned()).or_default() += 1;
            }
            if nodes.values().sum::<usize>() == count { Ok(()) } else { Err(format!("{nodes:?}")) }
        });
        self.kubectl(&["delete", "job", name]).expect("failed to delete the job");
        eprintln!("{name}: {nodes:?}");
        nodes
    }
}
