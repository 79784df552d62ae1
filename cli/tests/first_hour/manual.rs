//! Runs the `sh` blocks of the README and the manual in one shell each, as a reader would paste them.
//!
//! Only port numbers are replaced. The reader's `~/.kube/config` points at a listener that must never be called.

use std::fs::{self, File};
use std::net::TcpListener;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use fluvial_tests::bed::{bed_bin, free_port, repo_root};
use fluvial_tests::etcd::Etcd;
use fluvial_tests::minio::Minio;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

/// Below the limit of the test runner, so that a failure shows the transcript.
const DEADLINE: Duration = Duration::from_secs(330);

fn read(file: &str) -> String {
    fs::read_to_string(repo_root().join(file)).unwrap()
}

fn blocks(page: &str) -> Vec<String> {
    let text = read(page);
    let blocks: Vec<String> =
        text.split("```sh\n").skip(1).map(|rest| rest.split_once("```").unwrap().0.to_owned()).collect();
    assert!(!blocks.is_empty(), "{page} has no sh block");
    blocks
}

fn run(mut script: String, variables: &[(&str, &str)]) {
    for port in (7441..=7445).chain([7461]) {
        script = script.replace(&format!("127.0.0.1:{port}"), &format!("127.0.0.1:{}", free_port()));
    }
    let folder = tempfile::tempdir().unwrap();
    let home = folder.path();
    let foreign = TcpListener::bind("127.0.0.1:0").unwrap();
    let config = format!(
        "{{apiVersion: v1, kind: Config, current-context: p, contexts: [{{name: p, context: {{cluster: p}}}}], \
         clusters: [{{name: p, cluster: {{server: 'http://{}'}}}}]}}",
        foreign.local_addr().unwrap()
    );
    fs::create_dir(home.join(".kube")).unwrap();
    fs::write(home.join(".kube/config"), config).unwrap();
    fs::write(home.join("script"), format!("trap 'fluvial down' EXIT\nPS4='+$SECONDS '\n{script}")).unwrap();
    let programs = [Path::new(env!("CARGO_BIN_EXE_fluvial")), &bed_bin("kubectl")]
        .map(|program| program.parent().unwrap().display().to_string());
    let transcript = File::create(home.join("transcript")).unwrap();
    let mut shell = Command::new("timeout")
        .args([&DEADLINE.as_secs().to_string(), "bash", "-ex", "-o", "pipefail", "script"])
        .current_dir(home)
        .env_clear()
        .env("PATH", format!("{}:{}", programs.join(":"), std::env::var("PATH").unwrap()))
        .env("HOME", home)
        .env("TMPDIR", home)
        .envs(variables.iter().copied())
        .stdin(Stdio::null())
        .stdout(transcript.try_clone().unwrap())
        .stderr(transcript)
        .process_group(0)
        .spawn()
        .unwrap();
    let status = shell.wait().unwrap();
    // Whatever the script left running in the background.
    let _ = killpg(Pid::from_raw(shell.id().try_into().unwrap()), Signal::SIGKILL);
    eprintln!("{}", String::from_utf8_lossy(&fs::read(home.join("transcript")).unwrap()));
    assert!(status.success(), "the script exited with {status}");
    foreign.set_nonblocking(true).unwrap();
    assert!(foreign.accept().is_err(), "a command called the cluster of ~/.kube/config");
}

#[test]
fn the_readme_and_the_command_line_guide_run_as_pasted() {
    let minio = Minio::start();
    minio.create_bucket("tour");
    let mut script = blocks("README.md");
    let stop = script.pop().unwrap();
    script.extend(blocks("docs/cli.md"));
    script.extend([read("cli/tests/first_hour/after-the-tour.sh"), stop, read("cli/tests/first_hour/defaults.sh")]);
    let variables = [
        ("S3_ENDPOINT", minio.endpoint.as_str()),
        ("S3_REGION", "us-east-1"),
        ("S3_BUCKET", "tour"),
        ("AWS_ACCESS_KEY_ID", minio.access_key.as_str()),
        ("AWS_SECRET_ACCESS_KEY", minio.secret_key.as_str()),
    ];
    run(script.concat(), &variables);
}

#[test]
fn the_operations_manual_runs_as_pasted() {
    let etcd = Etcd::start(1, true);
    etcd.wait();
    let [ca, cert, key] = ["ca.pem", "cert.pem", "key.pem"].map(|name| etcd.file(name).display().to_string());
    let mut script = blocks("docs/operations.md");
    // An agent and a hub get SIGHUP early on, and must last until the manual stops them.
    let started = script.iter().position(|block| block.contains("agent=$!")).unwrap();
    let hangup = "until fluvial cluster list | grep Ready; do sleep 0.1; done\nkill -HUP $agent $hub3\n";
    script.insert(started + 1, hangup.to_owned());
    let end = script.iter().position(|block| block.contains("-TERM $agent")).unwrap();
    script.insert(end, "kill -0 $agent\n".to_owned());
    script.push(read("cli/tests/first_hour/foreign-server.sh"));
    let script = script.concat();
    run(
        script,
        &[("ETCD_ENDPOINTS", &etcd.endpoints().join(",")), ("ETCD_CA", &ca), ("ETCD_CERT", &cert), ("ETCD_KEY", &key)],
    );
}

#[test]
fn the_sync_guide_runs_as_pasted() {
    let page = read("docs/sync.md");
    let manifest = page.split_once("```yaml\n").unwrap().1.split_once("```").unwrap().0;
    let checks = format!("diff -r source new/train\nfluvial apply -f - <<'END'\n{manifest}END\n");
    run(blocks("docs/sync.md").concat() + &checks, &[]);
}
