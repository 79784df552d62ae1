//! Jobs keep their versions, and record what they read and wrote.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::mpsc;

use fluvial_tests::federation::{Api, DEADLINE, Federation, Up};
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

#[track_caller]
fn run(api: &Api, line: &str) -> String {
    api.fluvial(&line.split(' ').collect::<Vec<_>>()).unwrap()
}

fn job(api: &Api, options: &str, script: &str) -> Result<String, String> {
    let options: Vec<_> = options.split(' ').collect();
    api.fluvial(&[&["process", "--mount-path=/mnt"], &options[..], &["--", "sh", "-c", script]].concat())
}

// No version is held for a job that was created in a Kubernetes cluster and names none, so it fails if a scan finds a
// new version while it runs. A job in a pod gets `EIO` for a lost file. The versions in `status.outputs` also include
// what other writers changed.
// Promise: processes/one-version
#[test]
fn a_job_sees_one_version_or_fails() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    api.path_storage("mirror", "a", &up.folder().join("mirror"));
    for (name, update) in [("synced", "sync synced --to mirror --wait"), ("bare", "dataset rescan bare")] {
        let source = up.folder().join(name);
        let go = up.folder().join(format!("{name}.go"));
        let write =
            |text| ["a", "b"].map(|file| fs::write(source.join(file), format!("{text} {name} {file}\n")).unwrap());
        fs::create_dir(&source).unwrap();
        write("old");
        api.path_dataset(name, &source);
        run(api, update);
        let script = format!("cat /mnt/a; until [ -e {} ]; do sleep 0.1; done; cat /mnt/b; true", go.display());
        job(api, &format!("{name} --name {name}"), &script).unwrap();
        wait_for(DEADLINE, "the first read", || match api.fluvial(&["op", "logs", name]) {
            Ok(log) if log.contains("old") => Ok(()),
            other => Err(other),
        });
        write("newer");
        run(api, update);
        fs::write(go, "").unwrap();
        let outcome = api.fluvial(&["op", "wait", name]);
        let log = run(api, &format!("op logs {name}"));
        assert!(!log.contains("newer"), "{log}");
        match outcome {
            Ok(_) => assert_eq!(log, format!("old {name} a\nold {name} b\n")),
            Err(error) => assert!(name == "bare" && error.contains("could not read version 1"), "{error}"),
        }
        assert_eq!(api.get("dataprocess", name).unwrap()["status"]["inputs"][0]["version"], 1);
    }
    let log = job(api, "synced@2 --volume bare=/srv --name told --wait", "echo $FLUVIAL_VERSIONS");
    assert_eq!(run(api, "op logs told"), "{\"/mnt\":\"2\"}\n", "{log:?}");
    for (options, error) in
        [("bare@nope", "no version \"nope\""), ("bare --volume misspelt=/srv", "no dataset misspelt")]
    {
        let refused = job(api, &format!("{options} --wait"), "true").unwrap_err();
        assert!(refused.contains(error), "{refused}");
    }
}

// A job runs in the cluster that you name. If you name none, it runs in the best-ranked cluster that can reach the
// versions it needs.
#[test]
fn a_job_runs_where_its_version_is_kept() {
    let up = Up::start(1, &["a", "b"]);
    let api = &up.api;
    let source = up.folder().join("source");
    api.path_storage("mirror", "b", &up.folder().join("mirror"));
    fs::create_dir(&source).unwrap();
    api.path_dataset("notes", &source);
    for text in ["old", "newer"] {
        fs::write(source.join("note"), text).unwrap();
        run(api, "sync notes --to mirror --wait");
        run(api, &format!("dataset tag notes {text}"));
    }
    run(api, "placement create current --dataset notes --cluster a --wait");
    job(api, "notes@old --wait", "grep -qx old /mnt/note").unwrap();
}

/// An OpenLineage server that refuses its first request.
fn lineage_server() -> (String, mpsc::Receiver<Value>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (events, received) = mpsc::channel();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for (number, stream) in listener.incoming().flatten().enumerate() {
            let mut reader = BufReader::new(&stream);
            let head: Vec<_> =
                reader.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
            assert_eq!(head[0], "POST /api/v1/lineage HTTP/1.1");
            let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok()).unwrap();
            let event: Value = serde_json::from_reader(reader.take(length)).unwrap();
            let status = if number > 0 && events.send(event).is_ok() { "200 OK" } else { "503 Service Unavailable" };
            let response = format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
            (&stream).write_all(response.as_bytes()).unwrap();
        }
    });
    (url, received)
}

// A job's results are readable as soon as it has ended, and `status.outputs` lists the new versions.
//
// With `--openlineage-url`, the hub sends `START` for each job, and then `COMPLETE`, `FAIL` or `ABORT`, unless the
// running job is deleted. It uses the namespace `fluvial://NAMESPACE`, the facet `version`, and by default the path
// `/api/v1/lineage`.
#[test]
fn results_are_readable_at_once_and_their_lineage_outlives_the_jobs() {
    let (url, events) = lineage_server();
    let fleet = Federation::start_with(1, &["a"], &["--openlineage-url", &url]);
    let api = &fleet.api;
    for name in ["raw", "clean", "model"] {
        let source = fleet.folder().join(name);
        fs::create_dir(&source).unwrap();
        fs::set_permissions(&source, fs::Permissions::from_mode(0o777)).unwrap();
        fs::write(source.join("seed"), name).unwrap();
        run(api, &format!("dataset create {name} --mount {} --access-mode ReadWriteMany --wait", source.display()));
    }
    // The job writes to a temporary name that scans ignore. Otherwise a scan during the job could record a version with
    // a half-written file.
    let publish =
        |from, to| format!("cd /srv; cat /mnt/{from} > .fluvial-tmp-{0:032}; mv .fluvial-tmp-{0:032} {to}", 0);
    job(api, "raw@1 --name wash --volume clean=/srv --wait", &publish("seed", "rows")).unwrap();
    job(api, "clean --name train --volume model=/srv --wait", &publish("rows", "weights")).unwrap();
    assert_eq!(run(api, "dataset cat model weights"), "raw");

    let events = [(); 4].map(|()| events.recv_timeout(DEADLINE).unwrap());
    assert_eq!(
        events.each_ref().map(|event| event["eventType"].as_str().unwrap()),
        ["START", "COMPLETE", "START", "COMPLETE"]
    );
    let version =
        |side: &str| json!([events[1][side][0]["name"], events[1][side][0]["facets"]["version"]["datasetVersion"]]);
    assert_eq!([version("inputs"), version("outputs")], [json!(["raw", "1"]), json!(["clean", "2"])]);

    run(api, "op delete wash");
    run(api, "op delete train");
    run(api, "dataset rename raw first");
    let jobs = |dataset: &str, side: &str| {
        let lineage: Value = serde_json::from_str(&run(api, &format!("dataset lineage {dataset} -o json"))).unwrap();
        lineage[side].as_array().unwrap().iter().map(|job| job["name"].clone()).collect::<Vec<_>>()
    };
    assert_eq!(jobs("model@2", "upstream"), ["train", "wash"]);
    assert_eq!(jobs("first", "downstream"), ["wash", "train"]);
    assert!(jobs("model@1", "upstream").is_empty());
}
