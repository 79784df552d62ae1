//! Tests of first-use scenarios: corporate proxies, output for scripts, pasted tokens, logs in files.

#![allow(clippy::unwrap_used, reason = "test helpers fail by panicking")]

#[path = "first_hour/manual.rs"]
mod manual;
mod support;
mod transcripts;

use std::fs::File;
use std::path::Path;
use std::process::Stdio;

use fluvial_tests::wait::wait_for;
use serde_json::Value;

use support::{DEADLINE, Hub, first_hub, fluvial, stdout_of};

fn start(folder: &Path) -> (Hub, impl Fn(&[&str]) -> Result<String, String>) {
    let (hub, kubeconfig) = first_hub(folder);
    let run = move |arguments: &[&str]| {
        stdout_of(fluvial().env("FLUVIAL_KUBECONFIG", &kubeconfig).args(arguments).output().unwrap())
    };
    wait_for(DEADLINE, "the hub to respond", || run(&["get", "namespace", "default"]));
    (hub, run)
}

#[test]
fn create_commands_print_the_object_on_request() {
    let folder = tempfile::tempdir().unwrap();
    let (_hub, run) = start(folder.path());
    run(&["apply", "-f", "/dev/null"]).unwrap_err();
    let cluster = folder.path().join("cluster.yaml");
    std::fs::write(&cluster, "apiVersion: fluvial.io/v1alpha1\nkind: Cluster\nmetadata: {name: a}\n").unwrap();
    run(&["apply", "-f", cluster.to_str().unwrap()]).unwrap();
    let creates: [(&str, &[&str]); 4] = [
        ("Dataset", &["dataset", "create", "d", "--mount", "file:///data"]),
        ("Storage", &["storage", "create", "s", "--cluster", "a", "--uri", "file:///store"]),
        ("Placement", &["placement", "create", "p", "--dataset", "d"]),
        (
            "BackupRepository",
            &[
                "repository",
                "create",
                "r",
                "--cluster",
                "a",
                "--uri",
                "file:///r",
                "--password",
                "hunter2",
                "--no-wait",
            ],
        ),
    ];
    for (kind, create) in creates {
        let printed = run(&[create, &["-o", "json"]].concat()).unwrap();
        let object: Value = serde_json::from_str(&printed).unwrap();
        assert_eq!((object["kind"].as_str(), object["metadata"]["name"].as_str()), (Some(kind), Some(create[2])));
        assert!(object["metadata"]["uid"].is_string() && !printed.contains("hunter2"), "{printed}");
    }
    assert_eq!(
        run(&["dataset", "create", "e", "--mount", "file:///data", "-o", "name"]).unwrap(),
        "dataset.data.fluid.io/e\n"
    );
    assert_eq!(
        run(&["dataset", "create", "f", "--mount", "file:///data"]).unwrap(),
        "dataset.data.fluid.io/f created\n"
    );
    assert!(run(&["hook", "create", "h", "-o", "yaml"]).unwrap().contains("url: https://"));
}

#[test]
fn a_member_joins_with_a_token_as_it_is_printed() {
    let folder = tempfile::tempdir().unwrap();
    let (_hub, run) = start(folder.path());
    let printed = run(&["token", "create", "--cluster", "gpus"]).unwrap();
    let hub = printed.split_whitespace().find(|word| word.starts_with("https://")).unwrap();
    let data_dir = folder.path().join("member");
    let join = ["member", "join", "--hub", hub, "--token", &printed, "--data-dir", data_dir.to_str().unwrap()];
    run(&join).unwrap();
    assert!(run(&["get", "cluster", "gpus", "-o", "name"]).is_ok());
    let token = run(&["token", "create", "--cluster", "gpus", "-o", "name"]).unwrap();
    assert!(token.starts_with("fluvial.") && token.lines().count() == 1, "the output should be only the token");
}

#[test]
fn proxy_is_bypassed_for_a_local_hub() {
    let folder = tempfile::tempdir().unwrap();
    let (_hub, kubeconfig) = first_hub(folder.path());
    // Nothing listens on the proxy's port, so any request that is sent through the proxy fails.
    for (name, value) in
        [("HTTPS_PROXY", "http://127.0.0.1:9"), ("https_proxy", "http://127.0.0.1:9"), ("HTTPS_PROXY", "proxy:9")]
    {
        wait_for(DEADLINE, "the hub to respond", || {
            let mut get = fluvial();
            get.env("FLUVIAL_KUBECONFIG", &kubeconfig).env(name, value).env_remove("NO_PROXY").env_remove("no_proxy");
            stdout_of(get.args(["get", "namespace", "default"]).output().unwrap())
        });
    }
}

#[test]
fn logs_in_a_file_have_no_colours() {
    let folder = tempfile::tempdir().unwrap();
    let (hub, _) = first_hub(folder.path());
    drop(hub);
    let log = folder.path().join("log");
    let mut again = fluvial()
        .env("RUST_LOG", "info")
        .args(["hub", "run", "--data-dir"])
        .arg(folder.path().join("hub-1"))
        .stdout(Stdio::null())
        .stderr(File::create(&log).unwrap())
        .spawn()
        .unwrap();
    let text = wait_for(DEADLINE, "a line in the log", || {
        let text = std::fs::read_to_string(&log).unwrap();
        if text.contains("hub started") { Ok(text) } else { Err(text) }
    });
    again.kill().unwrap();
    again.wait().unwrap();
    assert!(!text.contains('\u{1b}'), "{text}");
}
