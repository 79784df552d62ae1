//! The systemd units are valid, and their commands run a fleet. No test has systemd as its first process.

use std::fs;
use std::process::Command;

use fluvial_tests::bed::{fluvial_bin, free_port};
use fluvial_tests::federation::{Api, Process, stdout_of};
use fluvial_tests::kubernetes::deployed;

#[test]
fn the_commands_of_the_units_run_a_fleet_and_save_its_snapshot() {
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path();
    let path = |name: &str| folder.join(name).display().to_string();
    let mut verify = Command::new("systemd-analyze");
    verify.arg("verify");
    for unit in fs::read_dir(deployed("systemd")).unwrap().map(Result::unwrap) {
        let text = fs::read_to_string(unit.path()).unwrap();
        assert_eq!(text.contains("StateDirectory="), text.contains("StateDirectoryMode=0700"), "{unit:?}");
        let copy = folder.join(unit.file_name());
        fs::write(&copy, text.replace("/usr/local/bin/fluvial", fluvial_bin().to_str().unwrap())).unwrap();
        verify.arg(copy);
    }
    let verified = verify.output().unwrap();
    let said = String::from_utf8_lossy(&verified.stderr);
    assert!(verified.status.success() && !said.contains("fluvial"), "{said}");

    let command = |unit: &str| {
        let text = fs::read_to_string(path(&format!("fluvial-{unit}.service"))).unwrap();
        let line =
            text.lines().find_map(|line| line.strip_prefix("ExecStart=")).unwrap().replace("/var/lib/", &path(""));
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(format!("exec {line}")).env("CREDENTIALS_DIRECTORY", folder).env("OPTIONS", "");
        shell
    };
    let api = Api { kubeconfig: folder.join("kubeconfig") };
    let listen = format!("127.0.0.1:{}", free_port());
    let init =
        ["hub", "init", "--data-dir", &path("fluvial-hub"), "--listen", &listen, "--kubeconfig", &path("kubeconfig")];
    api.fluvial(&init).unwrap();
    let _hub = Process::start(&mut command("hub"), &folder.join("hub.log"));
    api.fluvial(&["status", "--wait"]).unwrap();
    let join = |role: &str, more: &[&str]| {
        let token = api.fluvial(&["token", "create", "--cluster=a"]).unwrap();
        let data_dir = path(&format!("fluvial-{role}"));
        api.fluvial(&[&[role, "join", "--hub", &listen, "--token", &token, "--data-dir", &data_dir], more].concat())
            .unwrap();
    };
    join("member", &[]);
    let options = format!("--listen=127.0.0.1:{} --node-name=one", free_port());
    let _member = Process::start(command("member").env("OPTIONS", options), &folder.join("member.log"));
    join("node", &["--node-name=two"]);
    let _node = Process::start(&mut command("node"), &folder.join("node.log"));
    api.wait_until("cluster", "a", "/status/nodes", |nodes| nodes.as_array().unwrap().len() == 2);
    fs::write(path("password"), "a long password").unwrap();
    stdout_of(command("hub-snapshot").output().unwrap()).unwrap();
    assert_eq!(fs::read_dir(path("fluvial-snapshots")).unwrap().count(), 1);
}
