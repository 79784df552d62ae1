//! A real HDFS for one test: one name node and one data node in one process on loopback, from the test bed.
//!
//! Invariants: it holds a copy of a folder and is ready when `start` returns; killed, and its data removed, on drop.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use crate::bed::bed_bin;

/// A running HDFS.
pub struct Hdfs {
    /// HOST:PORT of the name node's HTTP server.
    pub address: String,
    child: Child,
    _data: TempDir,
}

impl Hdfs {
    /// Starts an HDFS that has a copy of `folder` at the path `remote`.
    #[track_caller]
    pub fn start(folder: &Path, remote: &str) -> Self {
        let data = tempfile::tempdir().expect("failed to create a temporary directory");
        let mut child = Command::new(bed_bin("hdfs"))
            .arg(data.path())
            .arg(folder)
            .arg(remote)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("failed to start java");
        let mut line = String::new();
        let mut output = BufReader::new(child.stdout.take().expect("the child's stdout is not piped"));
        output.read_line(&mut line).expect("failed to read java's output");
        let port: u16 = line.trim().parse().expect("HDFS should print its port when it is ready");
        Self { address: format!("127.0.0.1:{port}"), child, _data: data }
    }
}

impl Drop for Hdfs {
    fn drop(&mut self) {
        // Best effort: the process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
