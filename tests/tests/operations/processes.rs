//! DataProcess jobs and scripts on plain hosts.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use fluvial_tests::federation::{Api, DEADLINE, Federation, Up};
use fluvial_tests::machines::disk::Disk;
use fluvial_tests::mount::{HomeKind, Mounted, wait_for_mount_processes_to_exit, writable_dataset};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::steps::file_uri;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

/// The mount path for processes that run as `nobody`; it exists on every machine.
const ANYWHERE: &str = "/mnt";
const NOBODY: u32 = 65534;

/// A shell command that prints the digest of every file below the working directory, in sorted order.
const SUMS: &str = "find . -type f -exec sha256sum {} + | LC_ALL=C sort";

/// Runs a shell script in `folder` and returns its output.
fn shell_output(folder: &Path, script: &str) -> String {
    let output = Command::new("sh").args(["-c", script]).current_dir(folder).output().unwrap();
    assert!(output.status.success());
    String::from_utf8(output.stdout).unwrap()
}

/// The local pids whose command line matches.
fn running(is_it: impl Fn(&str) -> bool) -> Vec<u32> {
    let has = |process: &u32| {
        let command = fs::read(format!("/proc/{process}/cmdline")).unwrap_or_default();
        is_it(&String::from_utf8_lossy(&command).replace('\0', " "))
    };
    let all = fs::read_dir("/proc").unwrap().flatten();
    let all = all.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    all.filter(|process| *process != std::process::id() && has(process)).collect()
}

#[track_caller]
fn until_gone(command: &str) {
    wait_for(DEADLINE, "a process to exit", || match running(|line| line.starts_with(command)) {
        none if none.is_empty() => Ok(()),
        some => Err(format!("{some:?}")),
    });
}

/// Begins `sh -c SCRIPT` over the dataset, and returns when it has written a line.
#[track_caller]
fn begin(api: &Api, name: &str, more: &[&str], script: &str) {
    let process = ["process", "tree", "--name", name, "--mount-path", ANYWHERE];
    api.fluvial(&[&process[..], more, &["--", "sh", "-c", script]].concat()).unwrap();
    let mut log = api.command().args(["op", "logs", name, "--follow"]).stdout(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(log.stdout.take().unwrap()).read_line(&mut line).unwrap();
    assert_eq!(line, "begun\n");
    log.kill().unwrap();
    log.wait().unwrap();
}

// - `fluvial op logs` shows the output of all attempts of a job on a host, also after the job has ended.
// - A job that exceeds its `timeoutSeconds` is stopped, and fails as `DeadlineExceeded`.
// - A paused job on a host is suspended. On Kubernetes its pods end, and new pods start when you resume it.
// A job runs in the cluster that you name. If you name none, it runs in the best-ranked cluster that can reach the
// versions it needs. A job has private mounts and its own `HOME`, and does not inherit the agent's settings from the
// environment.
//
// `timeoutSeconds` covers all attempts together. A job that is stopped has ten seconds to exit.
// A user's job on a host sees its `HOME`, `/dev` without the disks, and, read-only, `/bin`, `/etc`, `/lib*`, `/nix`,
// `/opt`, `/sbin`, `/sys`, `/usr` and the directories in `PATH`. Its `/tmp` and `/dev/shm` are in memory. It has its
// own PID and IPC namespaces, and cannot see or signal other jobs. With the grant `open`, it can open all files that
// its account may open, except the closed paths.
// Limits: a mount that is made while a job runs is visible to it for about 0.2 s. The directories of other hubs and
// agents are hidden only if those are running when the job starts.
// Promise: processes/retries
#[test]
fn a_script_runs_where_the_dataset_is_and_leaves_nothing_but_its_log() {
    let up = Up::start(1, &["far", "near"]);
    let api = &up.api;
    let source = up.folder().join("source");
    tree::make(&source, 51, 30, 5000);
    api.path_dataset("tree", &source);
    api.fluvial(&["placement", "create", "here", "--dataset", "tree", "--cluster", "near"]).unwrap();
    api.wait_until("cachelocation", "tree.near", "/status/phase", |phase| phase == "Ready");

    let script = up.folder().join("script");
    let seen = up.folder().join("seen/data");
    fs::write(&script, format!("cd {} && {SUMS}\n", seen.display())).unwrap();
    let script = script.to_str().unwrap();
    let at = seen.to_str().unwrap();
    let process = ["process", "tree", "--mount-path", at, "--script", script];
    let planned = api.fluvial(&[&process[..], &["--dry-run"]].concat()).unwrap();
    assert!(planned.contains("it would run in near, which has the whole dataset cached"), "{planned}");
    api.fluvial(&[&process[..], &["--name", "sums", "--wait", "--timeout", "60s"]].concat()).unwrap();
    assert_eq!(api.fluvial(&["op", "logs", "sums"]).unwrap(), shell_output(&source, SUMS));
    let done = api.get("dataprocess", "sums").unwrap();
    assert_eq!((&done["status"]["executor"], &done["status"]["reason"]), (&"near".into(), &"Processed".into()));
    assert_eq!(fs::read_dir(&seen).unwrap().count(), 0, "the mount must not be visible to other processes");
    wait_for(DEADLINE, "its mount to be removed", || {
        let mounts = api.kubectl(&["get", "datasetmounts", "-o", "name"])?;
        if mounts.is_empty() { Ok(()) } else { Err(mounts) }
    });

    let again = ["process", "tree", "--name", "fails", "--retries", "1", "--wait", "--timeout", "60s", "--"];
    let failed = api.fluvial(&[&again[..], &["sh", "-c", "echo again; exit 7"]].concat()).unwrap_err();
    assert!(failed.contains("ExitCode") && failed.contains("in attempt 2 with exit code 7"), "{failed}");
    assert_eq!(api.fluvial(&["op", "logs", "fails"]).unwrap(), "again\nagain\n");
    let missing = ["process", "tree", "--name", "missing", "--wait", "--timeout", "60s", "--", "no-such-program"];
    let missing = api.fluvial(&missing).unwrap_err();
    assert!(missing.contains("NotStarted") && missing.contains("no-such-program"), "{missing}");

    let long = "echo begun; sleep 1000.51";
    // The limit includes the script's start, which a busy machine can delay by seconds.
    begin(api, "late", &["--time-limit", "8s"], long);
    let late = api.wait_until("dataprocess", "late", "/status/phase", |phase| phase == "Failed");
    assert_eq!(late["status"]["reason"], "DeadlineExceeded", "{late}");
    begin(api, "cancelled", &[], long);
    api.fluvial(&["op", "cancel", "cancelled"]).unwrap();
    api.wait_until("dataprocess", "cancelled", "/status/phase", |phase| phase == "Cancelled");
    until_gone("sleep 1000.51");
    begin(api, "resting", &[], "echo begun; while sleep 0.01; do echo on; done");
    api.fluvial(&["op", "pause", "resting"]).unwrap();
    api.wait_until("dataprocess", "resting", "/status/phase", |phase| phase == "Paused");
    let lines = || api.fluvial(&["op", "logs", "resting"]).unwrap().lines().count();
    let rests = wait_for(DEADLINE, "the process to pause", || {
        let before = lines();
        std::thread::sleep(Duration::from_millis(300));
        if lines() == before { Ok(before) } else { Err("it writes") }
    });
    api.fluvial(&["op", "resume", "resting"]).unwrap();
    wait_for(DEADLINE, "the process to resume", || if lines() > rests { Ok(()) } else { Err(rests) });
    api.fluvial(&["op", "cancel", "resting"]).unwrap();
    api.wait_until("dataprocess", "resting", "/status/phase", |phase| phase == "Cancelled");
    begin(api, "deleted", &[], long);
    api.kubectl(&["delete", "dataprocess", "deleted"]).unwrap();
    until_gone("sleep 1000.51");
}

// Caches, new data directories and the directory that holds the mounts of jobs have mode 700.
//
// On Kubernetes, a volume that names no dataset of the hub means the cluster's claim of that name.
#[test]
fn process_writes_are_in_the_dataset_on_completion() {
    // Processes run as `nobody`, so a folder's ownership matters. Buckets have no owners.
    let federation = Federation::start(1, &["m"]);
    let api = &federation.api;
    let source = federation.folder().join("source");
    tree::make(&source, 52, 5, 1000);
    std::os::unix::fs::chown(&source, Some(NOBODY), Some(NOBODY)).unwrap();
    let create = ["dataset", "create", "tree", "--access-mode", "ReadWriteMany", "--wait", "--mount"];
    api.fluvial(&[&create[..], &[&file_uri(&source)]].concat()).unwrap();
    api.path_storage("copy", "m", &federation.folder().join("copy"));
    let migrate = || api.fluvial(&["migrate", "tree", "--to", "copy", "--wait", "--timeout", "60s"]).unwrap();
    migrate();
    let at = format!("{ANYWHERE}/result");
    let process =
        ["process", "tree", "--mount-path", ANYWHERE, "--wait", "--timeout", "60s", "--env", "WORD=done", "--"];
    api.fluvial(&[&process[..], &["sh", "-c", &format!("echo $WORD > {at}")]].concat()).unwrap();
    assert_eq!(fs::read_to_string(source.join("result")).unwrap(), "done\n");
    // The next operation must not take the earlier copy for the current version.
    migrate();
    let home = api.home("tree", "copy");
    assert_eq!(fs::read_to_string(Path::new(home.trim_start_matches("file://")).join("result")).unwrap(), "done\n");

    let minio = Minio::start();
    writable_dataset(api, HomeKind::Bucket, "ReadWriteMany", federation.folder(), Some(&minio));
    let process = ["process", "set", "--mount-path", ANYWHERE, "--wait", "--timeout", "60s", "--"];
    api.fluvial(&[&process[..], &["sh", "-c", &format!("id -u > {at}")]].concat()).unwrap();
    assert_eq!(minio.get_object("home", "set/result"), format!("{NOBODY}\n").as_bytes());
    let mode = fs::metadata("/run/fluvial/processes").unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o700, "other accounts must not reach the mounts of jobs");
}

// A running job does not keep you from unmounting a file system that it does not use. This needs shared mount
// propagation, which is the default under systemd.
// A job keeps running while its agent is away.
// A job has private mounts and its own `HOME`, and does not inherit the agent's settings from the environment.
// Promise: processes/host-user
// Promise: processes/retries
#[test]
fn a_process_outlives_its_agent_and_is_never_run_twice() {
    let mut federation = Federation::start(1, &["m"]);
    let source = federation.folder().join("source");
    fs::create_dir(&source).unwrap();
    fs::write(source.join("for all"), "to read").unwrap();
    federation.api.path_dataset("tree", &source);

    // The job runs as `nobody`, and does not inherit the agent's environment.
    let script =
        format!("echo begun; sleep 4.53; id -u; env | grep FLUVIAL | grep -vc FLUVIAL_RESULT; cd {ANYWHERE} && {SUMS}");
    begin(&federation.api, "on", &[], &script);
    federation.kill_member("m");
    until_gone("sleep 4.53");
    federation.run_member("m");
    federation.api.wait_until("dataprocess", "on", "/status/phase", |phase| phase == "Complete");
    let expected = format!("begun\n65534\n0\n{}", shell_output(&source, SUMS));
    assert_eq!(federation.api.fluvial(&["op", "logs", "on"]).unwrap(), expected);

    let disk = Disk::new(federation.folder().join("image"), federation.folder().join("disk"), 16);
    begin(&federation.api, "lost", &[], "echo begun; sleep 1000.53");
    disk.start_again();
    // Simulate a crash of the machine, by killing the agent and the job's processes.
    federation.kill_member("m");
    let own = format!("--folder {}", federation.member_dir("m").display());
    for process in [running(|line| line.contains(&own)), running(|line| line.contains("sleep 1000.53"))].concat() {
        let _ = Command::new("kill").args(["-KILL", &process.to_string()]).status();
    }
    until_gone("sleep 1000.53");
    federation.run_member("m");
    let lost = federation.api.wait_until("dataprocess", "lost", "/status/phase", |phase| phase == "Failed");
    assert_eq!(lost["status"]["reason"], "Interrupted", "{lost}");
    assert_eq!(federation.api.fluvial(&["op", "logs", "lost"]).unwrap(), "begun\n");
    let known: Value = federation.api.query("select phase from operations where name = 'lost'").unwrap();
    assert!(known.to_string().contains("Failed"), "{known}");
}

// Promise: processes/retries
#[test]
fn a_process_with_retries_left_sees_its_dataset_after_a_restart() {
    let mut up = Up::start(1, &["m"]);
    let source = up.folder().join("source");
    tree::make(&source, 52, 5, 100);
    up.api.path_dataset("tree", &source);
    // The first run waits to be interrupted, and leaves a mark in its own directory for the second.
    let first = "[ -e ~/ran ] || { touch ~/ran; echo begun; sleep 1000.54; }";
    begin(&up.api, "again", &["--retries", "1"], &format!("{first}; cd {ANYWHERE} && {SUMS}"));
    let others = ["a", "b", "c"].map(|name| Mounted::new(&up.api, "tree", up.folder().join(name)));

    up.stop();
    assert!(!others.iter().any(Mounted::is_mounted), "a stopped fleet leaves no mounts behind");
    up.run();

    up.api.wait_until("dataprocess", "again", "/status/phase", |phase| phase == "Complete");
    let log = up.api.fluvial(&["op", "logs", "again"]).unwrap();
    assert!(log.ends_with(&shell_output(&source, SUMS)), "{log}");
    up.api.kubectl(&["delete", "datasetmounts", "--all"]).unwrap();
    wait_for_mount_processes_to_exit(up.folder());
}

// Without the right, a job or its flow is refused, with the same error whether or not the dataset exists. The hub
// records the admitted datasets in the annotation `fluvial.io/shared-inputs`, which clients cannot set. A job fails
// with `AccessDenied` if the dataset is deleted or created again, and with `NotGranted` if its namespace loses the
// cluster. A schedule's right is checked for each run. In a flow, only the version may come from a step's result. The
// job's mount is a DatasetMount in the dataset's namespace, and is removed when the job ends or is deleted.
//
// A share gives `get` on `datasets`, `datasets/tree` and `datasets/file` for the dataset's name, and `create`, `get`
// and `delete` on `datasetmounts` for the name `dataset:NAME`, which stands for the user's own read-only mounts. It is
// deleted with the dataset. A mount lasts until the access ends; for a user of an identity provider, it goes by the
// groups that the user had at its creation.
//
// The right is `get` on `datasets/file`, from a share or a role. Such a job runs only on a host that is granted to both
// namespaces, never on Kubernetes.
// Promise: processes/shared-inputs
#[test]
fn a_job_reads_a_dataset_of_another_namespace_only_while_it_is_shared() {
    let federation = Federation::start(1, &["m"]);
    let api = &federation.api;
    let ann = Api { kubeconfig: federation.folder().join("ann") };
    for (namespace, name) in [("vision", "photos"), ("default", "own")] {
        let source = federation.folder().join(name);
        fs::create_dir(&source).unwrap();
        fs::write(source.join("file"), format!("of {namespace}\n")).unwrap();
        std::os::unix::fs::chown(&source, Some(NOBODY), Some(NOBODY)).unwrap();
    }
    let source = federation.folder().join("photos");
    api.run("namespace create vision");
    api.run(&format!(
        "dataset create photos -n vision --access-mode ReadWriteMany --wait --mount {}",
        file_uri(&source)
    ));
    api.path_dataset("own", &federation.folder().join("own"));
    api.run(&format!("user create ann -f {}", ann.kubeconfig.display()));
    api.kubectl(&["create", "rolebinding", "ann", "--clusterrole=edit", "--user=ann"]).unwrap();
    let process = |options: &str, script: &str| {
        let options: Vec<_> = options.split(' ').collect();
        ann.fluvial(&[&["process"][..], &options[..], &["--", "sh", "-c", script][..]].concat())
    };
    let until_unmounted = || {
        wait_for(DEADLINE, "the mounts to be removed", || {
            let mounts = api.kubectl(&["get", "datasetmounts", "-A", "-o", "name"])?;
            if mounts.is_empty() { Ok(()) } else { Err(mounts) }
        });
    };
    for options in ["vision/photos", "own --volume vision/photos=/srv"] {
        let refused = process(options, "true").unwrap_err();
        assert!(refused.contains("fluvial dataset share photos -n vision --with ann"), "{refused}");
    }

    api.run("dataset share photos -n vision --with ann");
    for (name, datasets, inputs) in [
        ("main", "vision/photos --mount-path /mnt", vec!["vision"]),
        ("volume", "own --mount-path /srv --volume vision/photos@1=/mnt", vec!["", "vision"]),
    ] {
        let script = "cat /mnt/file; touch /mnt/new 2> /dev/null || echo read-only";
        process(&format!("{datasets} --name {name} --wait --timeout 60s"), script).unwrap();
        assert_eq!(ann.run(&format!("op logs {name}")), "of vision\nread-only\n");
        let job = api.get("dataprocess", name).unwrap();
        let read = job["status"]["inputs"].as_array().unwrap().iter();
        assert_eq!(Vec::from_iter(read.map(|input| input["namespace"].as_str().unwrap_or_default())), inputs, "{job}");
        until_unmounted();
    }
    assert!(!source.join("new").exists());

    let start = |name: &str| {
        process(&format!("vision/photos --mount-path /mnt --name {name}"), "sleep 1000.55").unwrap();
        api.wait_until("dataprocess", name, "/status/reason", |reason| reason == "Running");
    };
    start("deleted");
    ann.kubectl(&["delete", "dataprocess", "deleted"]).unwrap();
    until_unmounted();

    start("unshared");
    let waiting = json!({
        "apiVersion": "data.fluid.io/v1alpha1", "kind": "DataProcess", "metadata": { "name": "later" },
        "spec": {
            "dataset": { "namespace": "vision", "name": "photos", "mountPath": "/mnt" }, "pause": true,
            "processor": { "script": { "source": "cat /mnt/file" } },
        },
    });
    ann.create(&waiting.to_string()).unwrap();
    api.run("dataset unshare photos -n vision --with ann");
    ann.run("op resume later");
    for name in ["unshared", "later"] {
        let failed = api.wait_until("dataprocess", name, "/status/phase", |phase| phase == "Failed");
        assert_eq!(failed["status"]["reason"], "AccessDenied", "{failed}");
    }
    until_gone("sleep 1000.55");
    until_unmounted();
}
