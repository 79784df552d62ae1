//! The network of a user's job: a namespace of its own, from which `slirp4netns` carries outbound connections.
//!
//! The job reaches neither the host's loopback nor its abstract Unix sockets, and nobody can connect to the job.

use std::fs::{self, File, Permissions};
use std::io::{self, PipeWriter, Read as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use fluvial_model::engines::PORT_RANGE;
use fluvial_model::protocol::desired::JobNetwork;
use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use nix::sched::{CloneFlags, setns, unshare};

const CARRIER: &str = "slirp4netns";
/// The address at which [`CARRIER`] passes queries on to the host's name server, which may listen on loopback.
const NAME_SERVER: &str = "10.0.2.3";
pub(super) const RESOLVER: &str = "/etc/resolv.conf";

/// Finds a program in `PATH`, or where systems keep the programs of administrators.
fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories = std::env::split_paths(&path).chain(["/usr/sbin", "/sbin"].map(PathBuf::from));
    directories.map(|directory| directory.join(program)).find(|file| file.is_absolute() && file.is_file())
}

/// The warning for an isolated job whose network leads nowhere.
pub(super) fn warning(network: JobNetwork) -> Option<String> {
    (network != JobNetwork::Host && find(CARRIER).is_none())
        .then(|| format!("the job cannot connect to other machines: install {CARRIER} on this one"))
}

/// A job's network namespace. Dropping it cuts the job's connections.
pub(super) struct Network {
    namespace: File,
    /// The process of [`CARRIER`], and a pipe whose closing ends it even if the supervisor is killed.
    carrier: Option<(Child, PipeWriter)>,
    /// The file that the job sees as [`RESOLVER`].
    pub(super) resolver: PathBuf,
}

impl Network {
    /// Creates the network of the job in `folder`. Returns `None` for a job that shares the host's.
    pub(super) fn create(folder: &Path, network: JobNetwork) -> io::Result<Option<Self>> {
        if network == JobNetwork::Host {
            return Ok(None);
        }
        let program = find(CARRIER);
        let closes_engines = network == JobNetwork::OwnWithoutEngines && program.is_some();
        // Another thread enters the namespace, because the carrier must start in the host's.
        let create = move || {
            unshare(CloneFlags::CLONE_NEWNET)?;
            fluvial_mount::start_loopback()?;
            if closes_engines {
                close_ports_of_engines()?;
            }
            File::open("/proc/thread-self/ns/net")
        };
        let namespace = std::thread::Builder::new().spawn(create)?.join();
        let namespace = namespace.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;

        let resolver = std::path::absolute(folder.join("resolv.conf"))?;
        fs::write(&resolver, resolver_settings(&fs::read_to_string(RESOLVER).unwrap_or_default()))?;
        fs::set_permissions(&resolver, Permissions::from_mode(0o644))?;
        let carrier = program.map(|program| start_carrier(&program, &namespace)).transpose()?;
        Ok(Some(Self { namespace, carrier, resolver }))
    }

    /// Moves the calling thread into the network.
    pub(super) fn enter(&self) -> nix::Result<()> {
        setns(&self.namespace, CloneFlags::CLONE_NEWNET)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        if let Some((process, _)) = &mut self.carrier {
            // The errors are ignored, because the process may have ended already.
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

/// The host's settings for looking up names, with the name server that the job can reach.
fn resolver_settings(of_host: &str) -> String {
    let others = of_host.lines().filter(|line| !line.trim_start().starts_with("nameserver"));
    others.fold(format!("nameserver {NAME_SERVER}\n"), |settings, line| settings + line + "\n")
}

/// Makes connections to the ports of engines fail in this thread's network. The job's own loopback stays open.
fn close_ports_of_engines() -> io::Result<()> {
    let failed = |why: &str| io::Error::other(format!("close the ports of engines with `ip` of iproute2: {why}"));
    let ports = format!("{}-{}", PORT_RANGE.start, PORT_RANGE.end - 1);
    let mut ip = Command::new(find("ip").ok_or_else(|| failed("it is not installed"))?);
    let output = ip.args(["rule", "add", "ipproto", "tcp", "dport", &ports, "prohibit"]).output()?;
    if output.status.success() { Ok(()) } else { Err(failed(String::from_utf8_lossy(&output.stderr).trim())) }
}

/// Starts [`CARRIER`] for a namespace, and waits until it has set up the interface.
fn start_carrier(program: &Path, namespace: &File) -> io::Result<(Child, PipeWriter)> {
    let (mut ready, says_ready) = io::pipe()?;
    let (awaits_end, lifeline) = io::pipe()?;
    // The supervisor starts no other program meanwhile, so only this one inherits the two pipes.
    fcntl(&says_ready, FcntlArg::F_SETFD(FdFlag::empty()))?;
    fcntl(&awaits_end, FcntlArg::F_SETFD(FdFlag::empty()))?;
    let mut command = Command::new(program);
    command.args(["--configure", "--mtu=65520", "--disable-host-loopback", "--enable-sandbox", "--netns-type=path"]);
    command.arg(format!("--ready-fd={}", says_ready.as_raw_fd())).arg(format!("--exit-fd={}", awaits_end.as_raw_fd()));
    command.arg(format!("/proc/{}/fd/{}", std::process::id(), namespace.as_raw_fd())).arg("tap0");
    let mut process = command.env_clear().stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
    drop((says_ready, awaits_end));
    if ready.read_exact(&mut [0]).is_err() {
        let said = process.wait_with_output()?.stderr;
        return Err(io::Error::other(format!("{CARRIER} failed: {}", String::from_utf8_lossy(&said).trim())));
    }
    // Discard what it says from now on, so that a full pipe cannot stop it.
    if let Some(mut messages) = process.stderr.take() {
        std::thread::Builder::new().spawn(move || io::copy(&mut messages, &mut io::sink()))?;
    }
    Ok((process, lifeline))
}
