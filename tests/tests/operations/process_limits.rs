//! Errors and warnings for job requirements that a host cannot meet.

use std::fs::{self, File};
use std::os::fd::AsRawFd as _;
use std::process::Command;

use fluvial_tests::federation::{Api, DEADLINE, Federation, Process};
use serde_json::{Value, json};

/// A member `a` with the dataset `model`, laid out like a Hugging Face cache.
fn start() -> Federation {
    let federation = Federation::start(1, &["a"]);
    let source = federation.folder().join("source");
    for directory in ["blobs", "snapshots/main"] {
        fs::create_dir_all(source.join(directory)).unwrap();
    }
    fs::write(source.join("blobs/1"), "weights").unwrap();
    std::os::unix::fs::symlink("../../blobs/1", source.join("snapshots/main/weights")).unwrap();
    federation.api.path_dataset("model", &source);
    federation
}

/// Runs a script, and returns its phase and message.
fn outcome(api: &Api, name: &str, sub_path: &str, limits: &Value, source: &str) -> String {
    let script = json!({ "source": source, "resources": { "limits": limits } });
    let dataset = json!({ "name": "model", "mountPath": "/mnt", "subPath": sub_path });
    let process = json!({
        "apiVersion": "data.fluid.io/v1alpha1", "kind": "DataProcess", "metadata": { "name": name },
        "spec": { "dataset": dataset, "processor": { "script": script } },
    });
    api.create(&process.to_string()).unwrap();
    api.wait_until("dataprocess", name, "/status/phase", |phase| phase == "Complete" || phase == "Failed");
    let status = &api.get("dataprocess", name).unwrap()["status"];
    format!("{}: {}", status["phase"].as_str().unwrap(), status["message"].as_str().unwrap())
}

// A job's message tells you if a process was killed at the memory limit. It also warns about resources that a host
// ignores, such as GPUs, and about symlinks that lead out of a `subPath`.
// Cgroups enforce a job's limit on memory.
//
// A missing `mountPath` is created, and stays. The warning about symlinks that lead out of a `subPath` covers only the
// first 20,000 entries.
#[test]
fn a_job_is_told_of_its_memory_limit_ignored_resources_and_broken_links() {
    let federation = start();
    let api = &federation.api;
    let limit = json!({ "memory": "64Mi" });
    let large = outcome(api, "large", "blobs", &limit, "dd if=/dev/zero of=/dev/null bs=256M count=1");
    assert!(large.starts_with("Failed") && large.contains("memory limit is 64"), "{large}");
    // Each of these processes is smaller than the job's supervisor, which must not be the one that is killed.
    let script = "for n in $(seq 60); do dd if=/dev/zero bs=2M count=1 | sleep 2 & done; wait; exit 1";
    let many = outcome(api, "many", "blobs", &limit, script);
    assert!(many.starts_with("Failed") && many.contains("memory limit is 64"), "{many}");
    let killed = outcome(api, "killed", "blobs", &limit, "kill -9 $$");
    assert_eq!(killed, "Failed: it was terminated by SIGKILL");

    let warned = outcome(api, "warned", "snapshots/main", &json!({ "nvidia.com/gpu": 1 }), "true");
    assert!(warned.starts_with("Complete"), "{warned}");
    for text in [warned, api.fluvial(&["op", "logs", "warned"]).unwrap()] {
        assert!(text.contains("nvidia.com/gpu") && text.contains("/mnt/weights"), "{text}");
    }
}

// Cgroups enforce a job's limit on CPU.
#[test]
fn a_job_runs_in_a_cgroup_that_has_its_cpu_limit() {
    let federation = start();
    // The two files are those of cgroups v2 and v1. Both begin with the microseconds that the job may use in 100 ms.
    let script = "group=$(grep -o '/fluvial-process-.*' /proc/self/cgroup | head -n 1); cd /sys/fs/cgroup; \
                  cat .$group/cpu.max 2>/dev/null || cat cpu$group/cpu.cfs_quota_us";
    let ended = outcome(&federation.api, "half", "blobs", &json!({ "cpu": "500m" }), script);
    assert!(ended.starts_with("Complete"), "{ended}");
    let log = federation.api.fluvial(&["op", "logs", "half"]).unwrap();
    assert_eq!(log.split_whitespace().next(), Some("50000"), "{log}");
}

#[test]
fn a_job_fails_at_once_on_an_agent_that_cannot_mount() {
    let mut federation = start();
    federation.kill_member("a");
    let mut agent = Command::new("setpriv");
    agent.args(["--bounding-set=-sys_admin", "--inh-caps=-sys_admin"]).arg(federation.api.command().get_program());
    agent.args(["member", "run", "--data-dir"]).arg(federation.member_dir("a"));
    let _agent = Process::start(&mut agent, &federation.folder().join("unprivileged.log"));

    let ended = outcome(&federation.api, "job", "blobs", &json!({}), "true");

    assert!(ended.starts_with("Failed") && ended.contains("a job on a host") && ended.contains("as root"), "{ended}");
}

#[test]
fn an_open_in_the_mount_of_an_ended_job_does_not_wait() {
    let mut federation = start();
    let api = &federation.api.clone();
    api.fluvial(&["process", "model", "--name=job", "--mount-path=/mnt", "--", "sleep", "600"]).unwrap();
    api.wait_until("dataprocess", "job", "/status/reason", |reason| reason == "Running");
    let mounts = api.query("select directory from mounts").unwrap();
    let directory = std::path::Path::new(mounts[0]["directory"].as_str().unwrap());
    // An open directory keeps the file system alive after the unmount, like an `open` call that began just before it.
    let inside = File::open(directory).unwrap();
    let open = || {
        let path = format!("/proc/self/fd/{}/blobs/1", inside.as_raw_fd());
        let (sender, ended) = std::sync::mpsc::channel();
        std::thread::spawn(move || sender.send(File::open(path).is_ok()));
        ended.recv_timeout(DEADLINE).expect("the open should not wait")
    };
    api.fluvial(&["op", "cancel", "job"]).unwrap();
    fluvial_tests::wait::wait_for(DEADLINE, "the unmount", || {
        (!directory.join("blobs").exists()).then_some(()).ok_or(())
    });
    open();
    federation.kill_member("a");
    federation.run_member("a");
    open();
}
