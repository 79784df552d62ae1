//! Hubs as processes of the binary under test, for the tests of whole commands.

#![allow(clippy::unwrap_used, reason = "test helpers fail by panicking")]
#![allow(dead_code, reason = "each test binary uses only some of the helpers")]

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use fluvial_tests::bed::free_port;

/// How long an election, a start or a join may take on a busy machine.
pub const DEADLINE: Duration = Duration::from_secs(60);

/// A hub process; killed when dropped.
pub struct Hub {
    process: Child,
    data_dir: PathBuf,
}

impl Hub {
    pub fn run(data_dir: PathBuf) -> Self {
        let process = fluvial()
            .args(["hub", "run", "--data-dir"])
            .arg(&data_dir)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        Self { process, data_dir }
    }

    /// Kills the hub with SIGKILL and restarts it on the same data directory.
    pub fn killed_and_run_again(mut self) -> Self {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
        Self::run(self.data_dir.clone())
    }
}

impl Drop for Hub {
    fn drop(&mut self) {
        // The process may have exited already, as some tests expect.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The binary under test.
pub fn fluvial() -> Command {
    Command::new(env!("CARGO_BIN_EXE_fluvial"))
}

/// Returns a command's stdout if it succeeded, and its stderr as the error if it failed.
pub fn stdout_of(output: Output) -> Result<String, String> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

/// Starts the first hub of a new fleet in `folder`. Returns the hub and the path of a kubeconfig for it.
pub fn first_hub(folder: &Path) -> (Hub, PathBuf) {
    let listen: SocketAddr = ([127, 0, 0, 1], free_port()).into();
    let data_dir = folder.join("hub-1");
    let kubeconfig = folder.join("kubeconfig");
    let init = fluvial()
        .args(["hub", "init", "--listen", &listen.to_string(), "--data-dir"])
        .arg(&data_dir)
        .arg("--kubeconfig")
        .arg(&kubeconfig)
        .output()
        .unwrap();
    stdout_of(init).unwrap();
    (Hub::run(data_dir), kubeconfig)
}

/// A dataset that no agent has scanned.
pub const DATASET: &str = "apiVersion: data.fluid.io/v1alpha1\nkind: Dataset\nmetadata: {name: d, labels: {team: a}}\n\
                       spec: {mounts: [{mountPoint: \"file:///data\", path: \"/\"}]}\n";
