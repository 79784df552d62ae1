//! Tests which of a host's files a team's datasets, mounts and jobs can reach. The home directories are temporary, and
//! their files contain only marker texts.

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use fluvial_tests::federation::{Api, DEADLINE, Federation, Up};
use fluvial_tests::machines::network::Network;
use fluvial_tests::mount::Mounted;
use fluvial_tests::wait::wait_for;
use serde_json::json;

const CLOSED: &str = "it is reserved";
const NOT_GRANTED: &str = "AccessGrant";

fn try_run(api: &Api, line: &str) -> Result<String, String> {
    api.fluvial(&line.split(' ').collect::<Vec<_>>())
}

#[track_caller]
fn run(api: &Api, line: &str) -> String {
    try_run(api, line).unwrap_or_else(|error| panic!("{line}: {error}"))
}

fn mark(top: &Path, files: &[&str]) {
    for file in files.iter().map(|file| top.join(file)) {
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, "marker\n").unwrap();
    }
}

/// A user with the role `edit` in `default`.
fn editor(admin: &Api, top: &Path) -> Api {
    let user = Api { kubeconfig: top.join("editor.kubeconfig") };
    run(admin, &format!("user create ed -f {}", user.kubeconfig.display()));
    admin.kubectl(&["create", "rolebinding", "ed", "--clusterrole=edit", "--user=ed"]).unwrap();
    wait_for(DEADLINE, "the role", || try_run(&user, "dataset list"));
    user
}

#[track_caller]
fn until_status(api: &Api, kind: &str, name: &str, text: &str) {
    api.wait_until(kind, name, "/status", |status| status.to_string().contains(text));
}

#[track_caller]
fn refuses_mount(user: &Api, name: &str, directory: &Path, why: &str) {
    let spec = json!({ "dataset": "own", "cluster": "a", "directory": directory });
    let mount = json!({ "apiVersion": "fluvial.io/v1alpha1", "kind": "DatasetMount", "metadata": { "name": name }, "spec": spec });
    user.apply(&mount.to_string()).unwrap();
    until_status(user, "datasetmount", name, why);
    assert!(!directory.parent().unwrap().exists());
}

fn start_job(api: &Api, name: &str, script: &str) {
    api.fluvial(&["process", "own", "--name", name, "--mount-path", "/mnt", "--", "sh", "-c", script]).unwrap();
}

#[track_caller]
fn job_output(api: &Api, name: &str, script: &str) -> String {
    start_job(api, name, script);
    let ended = api.wait_until("dataprocess", name, "/status/phase", |phase| phase == "Complete" || phase == "Failed");
    assert_eq!(ended["status"]["phase"], "Complete", "{ended}");
    run(api, &format!("op logs {name}"))
}

#[track_caller]
fn until_logged(api: &Api, name: &str, text: &str) {
    wait_for(DEADLINE, text, || {
        try_run(api, &format!("op logs {name}")).and_then(|log| log.contains(text).then_some(()).ok_or(log))
    });
}

// Promise: grants/closed
// Promise: grants/granted
#[test]
fn users_keep_out_of_closed_paths_and_inside_granted_folders() {
    let mut fleet = Federation::start(1, &[]);
    let top = &fleet.folder().to_owned();
    let admin = &fleet.api.clone();
    mark(top, &["home/.ssh/key", "home/.bashrc", "home/notes", "ours/set/file", "theirs/file"]);
    mark(top, &["home/stopped/hub.json", "home/stopped/ca-key.pem"]);
    let at = top.display();
    fleet.agent_environment.push(("HOME".to_owned(), format!("{at}/home")));
    fleet.member_arguments = vec![format!("--tier=SSD={at}/tier")];
    fleet.add_member("a");
    let user = &editor(admin, top);
    let closed = [top.join("home/.ssh"), top.join("tier"), fleet.hub_dir(1), fleet.member_dir("a")];
    for (number, path) in closed.iter().enumerate() {
        run(user, &format!("dataset create closed{number} --mount {}", path.display()));
        until_status(user, "dataset", &format!("closed{number}"), CLOSED);
    }
    run(admin, &format!("dataset create keys --mount {at}/home/.ssh --wait"));
    assert_eq!(run(admin, "dataset cat keys:key"), "marker\n");

    run(user, &format!("dataset create home --mount {at}/home --access-mode ReadWriteMany --wait"));
    assert_eq!(run(user, "dataset cat home:notes"), "marker\n");
    let report = run(user, "dataset report home");
    assert!([".ssh", ".bashrc", "stopped"].iter().all(|name| report.contains(name)), "{report}");
    let mounted = Mounted::by(user, "home", "a", top.join("mount"));
    fs::read(mounted.directory.join("notes")).unwrap();
    for name in [".ssh/key", ".bashrc", ".profile", "stopped/ca-key.pem"] {
        try_run(user, &format!("dataset cat home:{name}")).expect_err(name);
        let refusal = try_run(user, &format!("dataset cp -f {at}/home/notes home:{name}")).expect_err(name);
        assert!(refusal.contains(CLOSED), "{refusal}");
        fs::write(mounted.directory.join(name), "changed").expect_err(name);
    }
    mounted.end(user);
    run(user, &format!("dataset create own --mount {at}/ours/set --wait"));
    refuses_mount(user, "keys", &top.join("home/.ssh/new/mount"), CLOSED);

    run(admin, &format!("namespace allow default --folder a:{at}/ours"));
    run(admin, "delete accessgrant open");
    symlink("../theirs", top.join("ours/link")).unwrap();
    for (name, source) in [("linked", "ours/link"), ("followed", "ours --follow-links")] {
        run(user, &format!("dataset create {name} --mount {at}/{source}"));
        until_status(user, "dataset", name, NOT_GRANTED);
    }
    refuses_mount(user, "linked", &top.join("ours/link/new/mount"), NOT_GRANTED);

    start_job(
        user,
        "survives",
        &format!("echo begun; until [ -e {at}/ours/go ]; do sleep 0.1; done; cat /mnt/file; exit 7"),
    );
    until_logged(user, "survives", "begun");
    fleet.kill_member("a");
    fleet.run_member("a");
    mark(top, &["ours/go"]);
    until_status(user, "dataprocess", "survives", "exit code 7");
    until_logged(user, "survives", "begun\nmarker\n");
}

// A job has private mounts and its own `HOME`, and does not inherit the agent's settings from the environment.
// A user's job has its own PID and IPC namespaces and its own `/proc`.
//
// The job can write to `/tmp`, but not to `/etc`. It cannot run rootless containers.
// Promise: processes/granted-folders
#[test]
fn a_users_job_sees_no_other_job_and_no_mount_or_folder_of_another_team() {
    let up = Up::start_open(1, &["a"]);
    let top = up.folder();
    let admin = &up.api;
    let at = top.display();
    let user = &editor(admin, top);
    mark(top, &["ours/file", "theirs/file"]);
    run(user, &format!("dataset create own --mount {at}/ours --wait"));
    run(admin, "namespace create other");
    run(admin, &format!("dataset create theirs -n other --mount {at}/theirs --wait"));

    let wait = format!("until [ -e {at}/go ] && [ ! -e {at}/mount/file ]; do sleep 0.1; done");
    start_job(
        user,
        "first",
        &format!("trap 'echo stopped; exit' TERM; echo begun; {wait}; echo hidden; sleep 600 & wait"),
    );
    until_logged(user, "first", "begun");
    let mounted = Mounted::with(admin, "theirs", top.join("mount"), &["-n", "other"]);
    mark(top, &["go"]);
    until_logged(user, "first", "hidden");
    assert!(mounted.directory.join("file").exists());

    let folders = format!("for it in /mnt {at}/ours {at}/theirs {at}/mount; do [ -e $it/file ] && basename $it; done");
    let script = format!("echo /proc/[0-9]*; ls ~/.. | wc -l; ls /run/fluvial/processes 2>/dev/null; {folders}; true");
    assert_eq!(job_output(user, "second", &script), "/proc/1 /proc/2\n1\nmnt\nours\ntheirs\n");
    run(user, "op cancel first");
    user.wait_until("dataprocess", "first", "/status/phase", |phase| phase == "Cancelled");
    until_logged(user, "first", "stopped");
    start_job(user, "killed", "kill -9 $$");
    until_status(user, "dataprocess", "killed", "terminated by SIGKILL");

    run(admin, &format!("namespace allow default --folder a:{at}/ours"));
    run(admin, "delete accessgrant open");
    let script = format!("{script}; [ ! -w /etc ] && [ -w /tmp ] && grep CapEff /proc/self/status");
    let output = job_output(user, "third", &script);
    let (seen, capabilities) = output.split_once("CapEff:").unwrap();
    assert_eq!(seen, "/proc/1 /proc/2\n1\nmnt\nours\n");
    assert_eq!(u64::from_str_radix(capabilities.trim(), 16).unwrap() & (1 << 21), 0, "it must not have CAP_SYS_ADMIN");
    run(admin, &format!("unmount {at}/mount -n other"));
}

// Even as root, a user's job lacks the capabilities to mount file systems, trace the processes of other users, or
// create device files.
//
// A user's job cannot see into the closed paths, the directories of other jobs, or the mounts of other namespaces.
// Promise: processes/granted-folders
// Promise: processes/host-user
#[test]
fn a_users_job_that_runs_as_root_sees_no_closed_path_and_has_few_privileges() {
    const SYS_PTRACE: u64 = 1 << 19;
    const SYS_ADMIN: u64 = 1 << 21;
    const MKNOD: u64 = 1 << 27;
    let mut fleet = Federation::start(1, &[]);
    let top = fleet.folder().to_owned();
    let at = top.display();
    mark(&top, &["home/.ssh/key", "home/notes", "ours/file"]);
    fleet.agent_environment.push(("HOME".to_owned(), format!("{at}/home")));
    fleet.member_arguments = vec!["--process-user=root".to_owned()];
    fleet.add_member("a");
    let user = &editor(&fleet.api, &top);
    run(user, &format!("dataset create own --mount {at}/ours --wait"));

    let script = format!(
        "id -u; grep -ls marker {at}/home/notes {at}/home/.ssh/key; readlink /proc/self/ns/ipc; \
         grep -E '^(CapEff|NoNewPrivs):' /proc/self/status | cut -f2"
    );
    let output = job_output(user, "looks", &script);
    let lines: Vec<&str> = output.lines().collect();
    let [uid, readable, ipc_namespace, capabilities, no_new_privileges] = lines[..] else { panic!("{output}") };
    assert_eq!(uid, "0");
    assert_eq!(readable, format!("{at}/home/notes"));
    assert_ne!(Path::new(ipc_namespace), fs::read_link("/proc/self/ns/ipc").unwrap());
    assert_eq!(u64::from_str_radix(capabilities, 16).unwrap() & (SYS_PTRACE | SYS_ADMIN | MKNOD), 0);
    assert_eq!(no_new_privileges, "1");
}

// Promise: mounts/private
#[test]
fn only_the_caller_enters_a_mount_that_a_user_without_root_has_made() {
    const CALLER: u32 = 4242;
    let up = Up::start(1, &["a"]);
    let top = up.folder();
    mark(top, &["ours/file"]);
    fs::set_permissions(top, fs::Permissions::from_mode(0o755)).unwrap();
    up.api.path_dataset("own", &top.join("ours"));
    let directory = top.join("mount");
    let spec =
        json!({ "dataset": "own", "cluster": "a", "directory": directory, "caller": { "uid": CALLER, "gid": CALLER } });
    let mount = json!({ "apiVersion": "fluvial.io/v1alpha1", "kind": "DatasetMount", "metadata": { "name": "m" }, "spec": spec });
    up.api.apply(&mount.to_string()).unwrap();
    up.api.wait_until("datasetmount", "m", "/status/phase", |phase| phase == "Mounted");
    let reads = |id| Command::new("cat").arg(directory.join("file")).uid(id).gid(id).output().unwrap().status.success();
    assert_eq!([CALLER, CALLER + 1].map(reads), [true, false]);
    run(&up.api, &format!("unmount {}", directory.display()));
    assert_eq!(fs::read_dir(&directory).unwrap().count(), 0);
}

// An engine that already serves a dataset goes on when the cluster's label changes. Closing the engines' ports needs
// `ip` of iproute2, without which the job does not run.
//
// The program `slirp4netns` carries a job's connections, over IPv4. On a machine without it, a job has only its own
// loopback, and its message says so.
// Promise: processes/own-network
// Promise: security/one-namespace
#[test]
fn a_users_job_connects_outwards_but_not_to_local_services_or_the_engines_of_others() {
    let network = Network::new(0);
    let outside = network.address(0);
    let engine = (20_000..26_000).find_map(|port| TcpListener::bind((&*outside, port)).ok()).unwrap();
    let servers = [TcpListener::bind("127.0.0.1:0").unwrap(), TcpListener::bind((&*outside, 0)).unwrap(), engine];
    let [local, other, engine] = servers.each_ref().map(|server| server.local_addr().unwrap().port());
    let mut fleet = Federation::start(1, &[]);
    let top = fleet.folder().to_owned();
    let mut class: serde_json::Value = serde_yaml_ng::from_str(include_str!("engines/class.yaml")).unwrap();
    class["metadata"]["name"] = json!("jindo");
    fs::write(top.join("class.yaml"), class.to_string()).unwrap();
    fleet.member_arguments = vec![format!("--engine={}", top.join("class.yaml").display())];
    fleet.add_member("a");
    let admin = &fleet.api;
    let user = &editor(admin, &top);
    mark(&top, &["ours/file"]);
    run(admin, &format!("namespace allow default --folder a:{}/ours", top.display()));
    run(user, &format!("dataset create own --mount {}/ours --wait", top.display()));
    let connect =
        |name: &str, host: &str, port: u16| format!("bash -c ': </dev/tcp/{host}/{port}' 2>&- && echo {name}; ");
    let script =
        [connect("local", "127.0.0.1", local), connect("other", &outside, other), connect("engine", &outside, engine)];
    let script = script.concat() + "true";

    assert_eq!(job_output(admin, "trusted", &script), "local\nother\nengine\n");
    // A job's network shows the host's loopback at the address of its gateway, unless that is turned off.
    let gateway = connect("gateway", "10.0.2.2", local) + "grep nameserver /etc/resolv.conf; ";
    assert_eq!(job_output(user, "own", &(gateway + &script)), "nameserver 10.0.2.3\nother\nengine\n");
    run(admin, "cluster label a fluvial.io/engine-namespace=team");
    assert_eq!(job_output(user, "foreign", &script), "other\n");
    run(admin, "namespace allow default --host-network a");
    assert_eq!(job_output(user, "granted", &script), "local\nother\nengine\n");
    run(admin, "namespace allow default --host-network a --undo");
    assert_eq!(job_output(user, "narrowed", &script), "other\n");
}

// A job that cannot be confined, as when its `mountPath` is in a closed path, fails with `NotStarted` and does not run.
#[test]
fn a_users_job_that_cannot_be_confined_does_not_run() {
    let mut fleet = Federation::start(1, &[]);
    let top = fleet.folder().to_owned();
    let at = top.display();
    mark(&top, &["home/.ssh/key", "ours/file"]);
    fleet.agent_environment.push(("HOME".to_owned(), format!("{at}/home")));
    fleet.add_member("a");
    let user = &editor(&fleet.api, &top);
    run(user, &format!("dataset create own --mount {at}/ours --wait"));

    run(user, &format!("process own --name refused --mount-path {at}/home/.ssh/data -- echo begun"));

    let ended =
        user.wait_until("dataprocess", "refused", "/status/phase", |phase| phase == "Complete" || phase == "Failed");
    assert_eq!(ended["status"]["reason"], "NotStarted", "{ended}");
    assert!(ended["status"]["message"].as_str().unwrap().contains(CLOSED), "{ended}");
    assert!(!try_run(user, "op logs refused").is_ok_and(|log| log.contains("begun")));
    assert!(!top.join("home/.ssh/data").exists());
}
