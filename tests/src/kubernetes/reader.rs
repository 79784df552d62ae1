//! Pods that read a dataset in a loop and log its checksum.

use std::time::Duration;

use serde_json::{Value, json};

use super::BUSYBOX;
use super::cluster::Cluster;
use crate::wait::wait_for;

/// Timeout for a pod to start and read twice.
const DEADLINE: Duration = Duration::from_secs(90);

/// A pod that runs a shell command, with the PVC mounted at `/data`.
pub fn with_claim(name: &str, claim: &str, command: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name },
        "spec": {
            "restartPolicy": "Never", "terminationGracePeriodSeconds": 0,
            "containers": [{
                "name": "main", "image": BUSYBOX, "command": ["sh", "-c", command],
                "volumeMounts": [{ "name": "data", "mountPath": "/data" }],
            }],
            "volumes": [{ "name": "data", "persistentVolumeClaim": { "claimName": claim } }],
        },
    })
}

impl Cluster {
    /// Creates a pod that repeatedly logs the digest of `/data/PATH`, with the PVC mounted at `/data`.
    #[track_caller]
    pub fn reader(&self, name: &str, claim: &str, path: &str) {
        // Most reads are not hashed, which would take a whole core.
        let read = format!("dd if=/data/{path} of=/dev/null bs=1M status=none || exit 1");
        let sum = format!("while sha256sum /data/{path}; do for _ in 1 2 3 4 5; do sleep 0.2; {read}; done; done");
        self.create(&with_claim(name, claim, &sum).to_string()).expect("failed to create the pod");
    }

    /// Waits for two more reads by a pod, so that one started after this call. Every logged line must equal `expected`;
    /// `logs` supplies diagnostics on failure.
    #[track_caller]
    pub fn until_read_again(&self, pod: &str, expected: &str, logs: impl Fn() -> String) {
        let reads = || {
            let output = self.read(&format!("/api/v1/namespaces/default/pods/{pod}/log?container=main"))?;
            assert!(output.lines().all(|line| line == expected), "{pod}: {output}\n{}", logs());
            Ok::<_, String>(output.lines().count())
        };
        let before = reads().unwrap_or_default();
        let events = || self.kubectl(&["get", "events"]).unwrap_or_default();
        let diagnostics = std::fmt::from_fn(|out| write!(out, "{}\n{}", events(), logs()));
        wait_for(DEADLINE, &format!("pod {pod} to read"), || match reads() {
            Ok(now) if now >= before + 2 => Ok(()),
            other => Err((other, &diagnostics)),
        });
    }
}
