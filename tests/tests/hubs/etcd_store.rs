//! Hubs backed by a three-member etcd with mutual TLS keep working while etcd members and the leading hub are killed.

use std::path::Path;
use std::process::Command;

use fluvial_tests::bed::fluvial_bin;
use fluvial_tests::federation::{Api, DEADLINE, Federation, stdout_of};
use fluvial_tests::servers::etcd::Etcd;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use serde_json::Value;

/// The hub flags for this etcd.
fn arguments(etcd: &Etcd) -> Vec<String> {
    let file = |name: &str| etcd.file(name).display().to_string();
    let mut all: Vec<String> = ["--store", "etcd", "--etcd-endpoints"].map(str::to_owned).into();
    all.push(etcd.endpoints().join(","));
    for (flag, name) in [("--etcd-ca", "ca.pem"), ("--etcd-cert", "cert.pem"), ("--etcd-key", "key.pem")] {
        all.extend([flag.to_owned(), file(name)]);
    }
    all
}

/// An admin client pinned to one hub.
fn at(federation: &Federation, hub: usize) -> Api {
    let text = std::fs::read_to_string(&federation.api.kubeconfig).unwrap();
    let kubeconfig = federation.folder().join(format!("kubeconfig-{hub}"));
    std::fs::write(&kubeconfig, text.replace(&federation.urls[0], &federation.urls[hub - 1])).unwrap();
    Api { kubeconfig }
}

/// Creates a dataset from a new directory and checks its scan result.
fn scanned(api: &Api, name: &str, folder: &Path) {
    let place = folder.join(name);
    tree::make(&place, 7, 20, 2000);
    let status = api.path_dataset(name, &place)["status"].clone();
    assert_eq!(status["files"], 20, "{status}");
}

// Hubs are tested with etcd 3.6. A hub that cannot reach etcd serves no reads after a restart. Revisions have gaps, and
// each hub keeps its own history. By default, etcd limits a transaction to 1.5 MiB and 128 writes.
#[test]
fn etcd_backed_hubs_survive_hub_and_etcd_member_kills() {
    let mut etcd = Etcd::start(3, true);
    etcd.wait();
    let init_arguments = arguments(&etcd);
    let init_arguments: Vec<_> = init_arguments.iter().map(String::as_str).collect();
    let mut federation = Federation::start_with_init_arguments(2, &["a"], &init_arguments);
    let one = at(&federation, 1);
    let folder = federation.folder().to_owned();
    scanned(&one, "first", &folder);

    // Every hub serves the data in etcd.
    let two = at(&federation, 2);
    let rows = two.query("select name, files from datasets").unwrap();
    assert_eq!(rows[0]["files"], 20, "{rows}");
    let members: Value = serde_json::from_str(&two.fluvial(&["hub", "members", "-o", "json"]).unwrap()).unwrap();
    assert_eq!(members.as_array().map(Vec::len), Some(2), "{members}");
    assert!(etcd.ctl(&["get", "--prefix", "--keys-only", "/fluvial/"]).unwrap().contains("/fluvial/data/registry"));
    assert!(!federation.hub_dir(1).join("store").exists(), "a hub backed by etcd keeps no Raft log");

    // Kill and restart the etcd members one at a time.
    for member in 0..3 {
        etcd.kill(member);
        // Wait until etcd has a leader again, because a write that it forwards to a dead leader has an unknown outcome.
        etcd.wait();
        scanned(&one, &format!("without-{member}"), &folder);
        etcd.run(member);
        etcd.wait();
    }

    // Kill the leading hub.
    let leader = federation.leader();
    let other = 3 - leader;
    let survivor = at(&federation, other);
    federation.kill_hub(leader);
    scanned(&survivor, "later", &folder);
    assert_eq!(federation.leader(), other);
    wait_for(DEADLINE, "the dead hub to leave the list", || {
        let members = survivor.fluvial(&["hub", "members"])?;
        if members.matches("voter").count() == 1 { Ok(()) } else { Err(members) }
    });

    // The killed hub restarts and catches up.
    federation.run_hub(leader);
    let back = at(&federation, leader);
    wait_for(DEADLINE, "the hub to come back", || {
        let rows = back.query("select name from datasets order by name")?;
        if rows.as_array().is_some_and(|rows| rows.len() == 5) { Ok(()) } else { Err(rows.to_string()) }
    });

    // Kill all etcd members together. Once they are back, no data is lost and no hub needs a restart.
    for member in 0..3 {
        etcd.kill(member);
    }
    let refused = survivor.kubectl(&["--request-timeout=3s", "create", "namespace", "meanwhile"]);
    assert!(refused.is_err(), "a write must fail while etcd is down: {refused:?}");
    wait_for(DEADLINE, "the hub to report that it is not ready", || {
        match survivor.kubectl(&["get", "--raw", "/readyz"]) {
            Err(reason) if reason.contains("no leader") => Ok(()),
            answer => Err(answer),
        }
    });
    for member in 0..3 {
        etcd.run(member);
    }
    etcd.wait();
    wait_for(DEADLINE, "the hubs to respond again", || survivor.kubectl(&["get", "namespace", "default"]).map(|_| ()));
    scanned(&survivor, "last", &folder);

    // All hubs have the same audit log, including the restarted one and one that resyncs from scratch.
    let audit_log = |api: &Api| api.query("select sequence, hash from audit order by sequence");
    wait_for(DEADLINE, "the audit logs to match", || {
        let ours = audit_log(&survivor)?;
        let theirs = audit_log(&back)?;
        let long = ours.as_array().is_some_and(|rows| rows.len() > 5);
        if long && ours == theirs { Ok(()) } else { Err(format!("{ours} {theirs}")) }
    });
    federation.kill_hub(leader);
    std::fs::remove_dir_all(federation.hub_dir(leader).join("replica")).unwrap();
    federation.run_hub(leader);
    wait_for(DEADLINE, "the rebuilt audit log to match", || {
        let ours = audit_log(&survivor)?;
        let theirs = audit_log(&back)?;
        if ours == theirs { Ok(()) } else { Err(format!("{ours} {theirs}")) }
    });

    // Remove a hub permanently.
    survivor.fluvial(&["hub", "remove", &format!("hub-{leader}")]).unwrap();
    assert_eq!(survivor.fluvial(&["hub", "members"]).unwrap().matches("voter").count(), 1);
}

// Hubs save their options for etcd, and `hub run` can override them. Renewed certificate files apply to the next
// connection.
#[test]
fn hub_reports_etcd_misconfiguration() {
    let etcd = Etcd::start(1, false);
    etcd.wait();
    let folder = tempfile::tempdir().unwrap();
    let fluvial = |arguments: &[&str]| stdout_of(Command::new(fluvial_bin()).args(arguments).output().unwrap());
    let make = |name: &str, endpoint: &str| {
        let data_dir = folder.path().join(name);
        let kubeconfig = folder.path().join("kubeconfig");
        let data_dir = data_dir.to_str().unwrap();
        let kubeconfig = kubeconfig.to_str().unwrap();
        let common = ["hub", "init", "--listen", "127.0.0.1:7461", "--data-dir", data_dir, "--kubeconfig", kubeconfig];
        fluvial(&[&common[..], &["--store", "etcd", "--etcd-endpoints", endpoint]].concat()).unwrap();
        data_dir.to_owned()
    };
    let endpoint = &etcd.endpoints()[0];
    let wrong = make("wrong", "127.0.0.1:2379");
    let error = fluvial(&["hub", "run", "--data-dir", &wrong]).unwrap_err();
    assert!(error.contains("must be http://HOST:PORT or https://HOST:PORT"), "{error}");
    // A hub refuses to start if its key prefix in etcd belongs to another fleet.
    etcd.ctl(&["put", "/fluvial/meta/fleet", "theirs"]).unwrap();
    let taken = make("taken", endpoint);
    let error = fluvial(&["hub", "run", "--data-dir", &taken]).unwrap_err();
    assert!(error.contains("etcd holds fleet theirs"), "{error}");
    let error = fluvial(&["hub", "run", "--data-dir", &taken, "--store", "etcd"]).unwrap_err();
    assert!(error.contains("--etcd-endpoints"), "{error}");
}

#[test]
fn a_hub_neither_stores_nor_logs_the_etcd_password() {
    const PASSWORD: &str = "marker-of-the-etcd-password";
    let etcd = Etcd::start(1, false);
    etcd.wait();
    etcd.ctl(&["user", "add", &format!("root:{PASSWORD}")]).unwrap();
    etcd.ctl(&["user", "grant-role", "root", "root"]).unwrap();
    etcd.ctl(&["auth", "enable"]).unwrap();
    let elsewhere = tempfile::tempdir().unwrap();
    let file = elsewhere.path().join("password").display().to_string();
    std::fs::write(&file, PASSWORD).unwrap();
    let endpoints = format!("--etcd-endpoints={}", etcd.endpoints().join(","));
    let flags = ["--store=etcd", endpoints.as_str(), "--etcd-user=root", "--etcd-password-file", file.as_str()];
    let mut federation = Federation::start_with_init_arguments(1, &[], &flags);
    federation.api.fluvial(&["namespace", "create", "team"]).unwrap();
    federation.stop_hub(1);

    // Search the hub's data directory and log. They must contain the path of the password file, but not the password.
    let grep = |text: &str| Command::new("grep").args(["-rqaF", "-e", text]).arg(federation.folder()).status().unwrap();
    assert!(grep(&file).success(), "the hub should remember where the password is");
    assert_eq!(grep(PASSWORD).code(), Some(1));
}
