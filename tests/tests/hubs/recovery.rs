//! Recovery from a reverted disk, an expired kubeconfig, a restore at a new address, and the loss of a whole fleet.

use std::fs;
use std::process::Command;

use fluvial_tests::bed::{fluvial_bin, free_port};
use fluvial_tests::faults::{follows, ready};
use fluvial_tests::federation::{Api, DEADLINE, Federation, Process, stdout_of};
use fluvial_tests::machines::clock::Clock;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;

const DAY: i64 = 86_400;

// `hub snapshot save --keep` ignores snapshots from before a restore.
#[test]
fn a_hub_on_a_reverted_disk_catches_up_and_is_ready_only_then() {
    let mut fleet = Federation::start(3, &[]);
    let leader = fleet.leader();
    let hub = if leader == 3 { 2 } else { 3 };
    let earlier = fleet.folder().join("earlier");
    fleet.stop_hub(hub);
    assert!(Command::new("cp").arg("-a").arg(fleet.hub_dir(hub)).arg(&earlier).status().unwrap().success());
    fleet.run_hub(hub);
    fleet.api.fluvial(&["namespace", "create", "later"]).unwrap();
    follows(&fleet, hub);
    fleet.stop_hub(hub);
    fs::remove_dir_all(fleet.hub_dir(hub)).unwrap();
    fs::rename(earlier, fleet.hub_dir(hub)).unwrap();

    fleet.run_hub(hub);
    wait_for(DEADLINE, "the reverted hub to be ready", || ready(&fleet, hub));
    let first = fleet.read_on(hub, "/api/v1/namespaces/later");
    assert!(!first.is_err_and(|error| error.contains("starting")), "it was ready while it was starting");
    // Kill the third hub, so that the quorum depends on the hub whose disk was reverted.
    fleet.kill_hub(6 - leader - hub);
    wait_for(DEADLINE, "a read of what it had lost", || fleet.read_on(hub, "/api/v1/namespaces/later"));
    wait_for(DEADLINE, "a write", || fleet.api.kubectl(&["label", "--overwrite", "namespace", "later", "a=b"]));
}

#[test]
fn the_administrator_is_warned_renewed_and_never_locked_out() {
    let mut fleet = Federation::start(1, &[]);
    let admin = fleet.api.clone();
    let clock = Clock::new(fleet.folder(), "clock");
    let copy = Api { kubeconfig: fleet.folder().join("copy") };
    fs::copy(&admin.kubeconfig, &copy.kubeconfig).unwrap();
    let run = |api: &Api, arguments: &[&str]| api.command().envs(clock.environment()).args(arguments).output().unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    fleet.hub_environment.insert(1, clock.trusted_environment());
    let mut restart_on = |day: i64| {
        fleet.stop_hub(1);
        clock.shift(day * DAY);
        fleet.run_hub(1);
        wait_for(DEADLINE, "the hub", || stdout_of(run(&admin, &["get", "namespaces"])));
    };

    restart_on(340);
    let warned = text(run(&copy, &["get", "namespaces"]).stderr);
    assert_eq!(warned.matches("warning: the certificate of user \"admin\"").count(), 1, "{warned}");
    let doctor = text(run(&copy, &["doctor"]).stdout);
    assert!(doctor.contains("copy expires at") && doctor.contains("fluvial hub kubeconfig"), "{doctor}");
    wait_for(DEADLINE, "the hub to renew the file that `hub init` wrote", || {
        Some(text(run(&admin, &["get", "namespaces"]).stderr)).filter(|said| !said.is_empty()).map_or(Ok(()), Err)
    });

    restart_on(366);
    let refused = stdout_of(run(&copy, &["get", "namespaces"])).unwrap_err();
    assert!(refused.contains("copy expired at") && !refused.contains("cannot be reached"), "{refused}");
    let data_dir = fleet.hub_dir(1).display().to_string();
    let file = copy.kubeconfig.display().to_string();
    let issue = || stdout_of(run(&copy, &["hub", "kubeconfig", "--data-dir", &data_dir, "-f", &file])).unwrap();
    issue();
    stdout_of(run(&copy, &["user", "revoke", "admin"])).unwrap();
    assert!(!run(&admin, &["get", "namespaces"]).status.success());
    issue();
    stdout_of(run(&copy, &["get", "namespaces"])).unwrap();
}

// `--keep N` deletes only snapshots of the same fleet, and none with later writes than the one just saved.
#[test]
fn an_agent_finds_a_hub_restored_elsewhere_and_later_joins_a_new_fleet() {
    let mut lost = Federation::start(1, &["a"]);
    let api = lost.api.clone();
    let folder = lost.folder().to_owned();
    let path = |name: &str| folder.join(name).display().to_string();
    tree::make(&folder.join("source"), 1, 3, 100);
    api.path_dataset("tree", &folder.join("source"));
    api.path_storage("mirrors", "a", &folder.join("mirrors"));
    fs::write(folder.join("source/unscanned"), "1").unwrap();
    api.fluvial(&["sync", "tree", "--to=mirrors", "--wait", "--timeout=60s"]).unwrap();
    fs::write(path("password"), "a long password").unwrap();
    let password = format!("--password=file:{}", path("password"));
    let old = path("kept/hubs-20200101T000000Z.snapshot");
    fs::create_dir(path("kept")).unwrap();
    let saved = api.fluvial(&["hub", "snapshot", "save", &old, &password]).unwrap();
    assert!(!saved.contains("not found on any hub"), "{saved}");
    lost.kill_hub(1);
    lost.kill_member("a");

    let listen = format!("127.0.0.1:{}", free_port());
    let place = ["--listen", &listen, "--data-dir", &path("restored"), "--kubeconfig", &path("restored.kubeconfig")];
    api.fluvial(&[&["hub", "snapshot", "restore", &old, &password], &place[..]].concat()).unwrap();
    let mut hub = Command::new(fluvial_bin());
    let hub = Process::start(hub.args(["hub", "run", "--data-dir", &path("restored")]), &folder.join("restored.log"));
    lost.member_arguments = vec![format!("--hub=https://{listen}")];
    lost.run_member("a");
    wait_for(DEADLINE, "the agent to reach the restored hub", || {
        let log = lost.log("member-a");
        if log.contains(&format!("is connected to hub {listen}")) { Ok(()) } else { Err(log) }
    });
    hub.kill();

    // Join the agent's data directory to a new fleet while the agent is still running.
    let new = Federation::start(1, &[]);
    let token = new.token(&["--cluster", "a"]);
    let data_dir = lost.member_dir("a").display().to_string();
    new.api.fluvial(&["member", "join", "--hub", &new.urls[0], "--token", &token, "--data-dir", &data_dir]).unwrap();
    lost.kill_member("a");
    lost.member_arguments.clear();
    lost.run_member("a");
    assert_eq!(new.api.path_dataset("again", &folder.join("source"))["status"]["files"], 4);
    new.api.fluvial(&["hub", "snapshot", "save", &path("kept"), "--keep=1", &password]).unwrap();
    assert_eq!(fs::read_dir(path("kept")).unwrap().count(), 2, "the lost fleet's snapshot must stay");

    new.api.fluvial(&["placement", "create", "hot", "--dataset", "again", "--cluster", "a"]).unwrap();
    new.api.wait_until("placement", "hot", "/status/clusters/0", |cluster| cluster == "a");
    let drained = new.api.command().args(["cluster", "drain", "a"]).output().unwrap();
    let said = String::from_utf8_lossy(&drained.stderr);
    assert!(drained.status.success() && said.contains("they now cache nothing: default/hot"), "{said}");
}
