//! ⑥ Starts mount processes so that they depend on nothing that ends with the agent's pod.
//!
//! When a pod ends, its control group is killed, its network loses its interface, and its tokens are no longer renewed.
//! So a mount process gets a control group of its own. A process that writes to a bucket also gets the node's network,
//! and reads the tokens of whichever agent is running.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use fluvial_mount::serve::Slot;
use nix::sched::{CloneFlags, setns};
use tokio::process::{Child, Command};

use crate::machine::control_group::{self, Limits};

/// The control group of mount processes.
const GROUP: &str = "fluvial-mounts";
/// glibc tuning for processes that upload: return freed part buffers to the OS instead of keeping them in per-thread
/// arenas (`mallopt(3)`).
const LARGE_BUFFERS: [(&str, &str); 2] = [("MALLOC_MMAP_THRESHOLD_", "2097152"), ("MALLOC_ARENA_MAX", "4")];
/// The network namespace of the node's first process, which an agent's pod can see because of `hostPID`.
const NODE_NETWORK: &str = "/proc/1/ns/net";
/// A link in the data directory to the root of the running agent's container.
const AGENT_ROOT: &str = "agent-root";
/// The environment variables that hold the paths of the tokens which a cloud projects into a pod.
const TOKEN_VARIABLES: [&str; 2] = ["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"];

/// How to launch mount processes.
#[derive(Debug, Clone)]
pub struct MountLauncher {
    /// The program to run. It is started with the arguments `serve-mount --data-dir DIR --mount ID`.
    pub program: PathBuf,
    /// The cgroup root, if the processes must outlive the agent's container.
    pub control_groups: Option<PathBuf>,
}

impl MountLauncher {
    /// Points the link `AGENT_ROOT` at this agent's container root, so that mount processes started by earlier agent
    /// pods can read this agent's cloud tokens.
    pub(super) fn link_tokens(&self, data_dir: &Path) -> io::Result<()> {
        if self.tokens().is_empty() {
            return Ok(());
        }
        let link = data_dir.join(AGENT_ROOT);
        let next = data_dir.join(AGENT_ROOT).with_extension("next");
        // Remove a leftover of an agent that was killed before it renamed the link.
        let _ = std::fs::remove_file(&next);
        std::os::unix::fs::symlink(format!("/proc/{}/root", std::process::id()), &next)?;
        std::fs::rename(next, link)
    }

    /// The environment variables that name a cloud token file, each with that file's path relative to the container's
    /// root. Empty unless mount processes must outlive the agent's container.
    fn tokens(&self) -> Vec<(&'static str, PathBuf)> {
        if self.control_groups.is_none() {
            return Vec::new();
        }
        let relative = |name| Some((name, PathBuf::from(std::env::var_os(name)?).strip_prefix("/").ok()?.to_owned()));
        TOKEN_VARIABLES.into_iter().filter_map(relative).collect()
    }

    /// Starts the process for a mount. If it must outlive the agent's container, it also gets its own control group,
    /// and the node's network if it needs one.
    pub(super) fn spawn(&self, data_dir: &Path, slot: &Slot) -> io::Result<Child> {
        let mut command = Command::new(&self.program);
        command.arg("serve-mount").arg("--data-dir").arg(data_dir).arg("--mount").arg(&slot.id);
        // Use a separate process group, so that signals to the agent's group do not stop the mount.
        command.stdin(Stdio::null()).stdout(Stdio::null()).process_group(0);
        if slot.is_writable() {
            command.envs(LARGE_BUFFERS);
        }
        let Some(groups) = &self.control_groups else { return command.spawn() };
        // The process must not inherit the agent's log, because a container does not terminate while any process holds
        // its log open.
        command.stderr(Stdio::null());
        command.envs(self.tokens().into_iter().map(|(name, path)| (name, data_dir.join(AGENT_ROOT).join(path))));
        let child = if slot.needs_network() { spawn_in_node_network(&mut command)? } else { command.spawn()? };
        if let Some(process) = child.id() {
            control_group::join(groups, GROUP, process, Limits::default())?;
        }
        Ok(child)
    }

    /// Whether a mount process needs a network, but is in the network namespace of a deleted pod. That happens if it
    /// could not be started in the node's network.
    pub(super) fn has_lost_network(&self, slot: &Slot, process: u32) -> bool {
        if self.control_groups.is_none() || !slot.needs_network() {
            return false;
        }
        let networks = [&format!("/proc/{process}/ns/net"), NODE_NETWORK, "/proc/self/ns/net"];
        match networks.map(|network| std::fs::metadata(network).map(|found| found.ino())) {
            [Ok(of_process), Ok(of_node), Ok(of_agent)] => of_process != of_node && of_process != of_agent,
            _ => false,
        }
    }
}

/// Starts a command in the node's network namespace. A child inherits the namespace of the thread that starts it, so a
/// temporary thread enters that namespace first.
fn spawn_in_node_network(command: &mut Command) -> io::Result<Child> {
    let runtime = tokio::runtime::Handle::current();
    let spawn = || {
        let _runtime = runtime.enter();
        if let Err(error) = File::open(NODE_NETWORK).and_then(|network| Ok(setns(network, CloneFlags::CLONE_NEWNET)?)) {
            tracing::warn!(%error, "cannot use the node's network: this writable mount restarts when the agent's pod is replaced");
        }
        command.spawn()
    };
    std::thread::scope(|scope| scope.spawn(spawn).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
