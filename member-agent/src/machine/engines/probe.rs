//! Probes running engines for readiness and cache usage.

use std::io;
use std::os::fd::AsRawFd as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use fluvial_model::engines::Probe;
use fluvial_mount::device;
use fluvial_stores::access::mount_table;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::Semaphore;

const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_REPLY_BYTES: u64 = 32 << 20;
/// How many threads the probes of one engine may keep blocked on a mount that hangs.
const BLOCKED_THREADS: usize = 4;

/// Runs the probes of one engine.
pub(super) struct Prober {
    http: reqwest::Client,
    threads: Arc<Semaphore>,
}

impl Prober {
    pub(super) fn new() -> io::Result<Self> {
        // Installing the TLS provider fails only if one is installed already, so the error is ignored.
        let _ = (*fluvial_certs::tls::provider()).clone().install_default();
        let http = reqwest::Client::builder().no_proxy().tls_certs_only([]).build().map_err(io::Error::other)?;
        Ok(Self { http, threads: Arc::new(Semaphore::new(BLOCKED_THREADS)) })
    }

    /// Runs a probe with a timeout, and returns the text of its answer. That is empty for a probe that only succeeds or
    /// fails.
    pub(super) async fn ask(&self, probe: &Probe, mount_point: &Path) -> io::Result<String> {
        let answer = async {
            match probe.clone() {
                Probe::Mounted(count) => {
                    let mount_point = mount_point.to_owned();
                    self.blocking(move || check_mounts(&mount_point, count)).await
                }
                Probe::Connect(address) => TcpStream::connect(address).await.map(|_| String::new()),
                Probe::Http(url) => self.get(&url).await.map_err(io::Error::other),
                Probe::File(path) => self.blocking(move || std::fs::read_to_string(path)).await,
                Probe::Socket { path, messages } => exchange(Path::new(&path), &messages).await,
            }
        };
        tokio::time::timeout(TIMEOUT, answer).await?
    }

    async fn get(&self, url: &str) -> reqwest::Result<String> {
        self.http.get(url).send().await?.error_for_status()?.text().await
    }

    /// Runs `call` in a blocking thread. The thread holds a permit until it ends, even if the caller has timed out.
    async fn blocking(&self, call: impl FnOnce() -> io::Result<String> + Send + 'static) -> io::Result<String> {
        let permit = self.threads.clone().acquire_owned().await.map_err(io::Error::other)?;
        let call_with_permit = move || {
            let answer = call();
            drop(permit);
            answer
        };
        fluvial_runtime::spawn_blocking(call_with_permit).await?
    }
}

/// Checks that the engine's client has mounted at `mount_point` itself, or has made `count` mounts below it. Returns an
/// empty answer on success.
///
/// A dead client's mount is detached, so that the next client can mount.
fn check_mounts(mount_point: &Path, count: usize) -> io::Result<String> {
    let mounts = mount_table::mounted_below(mount_point)?;
    for mount in mounts.iter().rev() {
        if nix::sys::statvfs::statvfs(&mount.directory).is_err_and(|error| error == nix::errno::Errno::ENOTCONN) {
            device::unmount(&mount.directory)?;
            return Err(io::Error::other("its mount was disconnected"));
        }
    }
    let is_complete = mounts.len() >= count || mounts.iter().any(|mount| mount.directory == mount_point);
    if is_complete { Ok(String::new()) } else { Err(io::Error::other("it has not mounted yet")) }
}

/// Sends each message to a Unix socket and reads its reply, both preceded by an 8-byte length. Returns the last reply.
async fn exchange(path: &Path, messages: &[String]) -> io::Result<String> {
    // Connect through the directory's descriptor, because a socket's path is limited to 107 bytes.
    let directory = std::fs::File::open(path.parent().unwrap_or(path))?;
    let short = Path::new("/proc/self/fd").join(directory.as_raw_fd().to_string());
    let mut socket = UnixStream::connect(short.join(path.file_name().unwrap_or_default())).await?;
    let mut reply = String::new();
    for message in messages {
        socket.write_all(&[&(message.len() as u64).to_ne_bytes(), message.as_bytes()].concat()).await?;
        let mut length = [0; 8];
        socket.read_exact(&mut length).await?;
        reply.clear();
        (&mut socket).take(u64::from_ne_bytes(length).min(MAX_REPLY_BYTES)).read_to_string(&mut reply).await?;
    }
    Ok(reply)
}
