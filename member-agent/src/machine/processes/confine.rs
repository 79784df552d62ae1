//! Isolates a job that no administrator created. The job gets its own PID, IPC, network and mount namespaces, in which
//! it sees neither the paths that are closed to users nor the mounted datasets of other Fluvial namespaces.
//!
//! A separate thread enters the Linux namespaces and starts the job. So the supervisor keeps its own view of the
//! machine, and is still the job's parent.
//!
//! Invariant: a job that cannot be isolated does not run.

use std::collections::{BTreeSet, HashSet};
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::Duration;

use fluvial_base::storage::folder_access::FolderAccess;
use fluvial_model::protocol::desired::{JOB_MOUNTS, ProcessWork};
use fluvial_mount::device::FS_TYPE;
use fluvial_stores::access::data_dirs::{AGENT_ENTRIES, is_data_dir};
use fluvial_stores::access::mount_table::listed_below;
use fluvial_stores::access::protected::{self, Protected, outermost, real_path};
use nix::libc;
use nix::mount::MsFlags;
use nix::sched::{CloneFlags, unshare};
use nix::sys::stat::{Mode, umask};
use nix::sys::wait::waitpid;
use nix::unistd::{Pid, chdir, geteuid};

use super::file_view::{self, COVER, bind, cover, scratch};
use super::job_spec::{HOMES, JobSpec};
use super::network::{Network, RESOLVER};

/// How often the job's mount table is searched for newly mounted datasets of other Fluvial namespaces.
const SWEEP_INTERVAL: Duration = Duration::from_millis(200);
/// The capabilities that a job keeps if it runs as root: `CHOWN`, `DAC_OVERRIDE`, `FOWNER`, `FSETID`, `KILL`, `SETGID`,
/// `SETUID`, `NET_BIND_SERVICE`, `IPC_LOCK`, `SYS_NICE` and `AUDIT_WRITE`. None of them allows undoing a mount or
/// leaving a namespace.
const CAPABILITIES: [libc::c_ulong; 11] = [0, 1, 3, 4, 5, 6, 7, 10, 14, 23, 29];

/// The paths that appear empty to the job. There are none for an administrator's job.
pub(super) fn hidden_paths(work: &ProcessWork) -> Vec<PathBuf> {
    if !work.confined && work.folder_access.is_unrestricted() {
        return Vec::new();
    }
    // Hide the paths that are closed to all users, and the data directories of hubs and agents.
    let mut paths = Protected::against(&FolderAccess::Open).paths().to_vec();
    for directory in open_data_dirs() {
        // An agent's data directory may contain its `--local` directory, so hide only the agent's own entries.
        if directory.join("agent.json").exists() {
            paths.extend(AGENT_ENTRIES.iter().map(|name| directory.join(name)));
        } else {
            paths.push(directory);
        }
    }
    let granted_folders: Vec<_> = outermost(work.folder_access.granted().unwrap_or_default()).map(real_path).collect();
    let system_dirs: Vec<_> = file_view::system_paths().iter().map(|path| real_path(path)).collect();
    // Also hide the work's `hidden_folders` that the job would see as part of a system directory such as `/usr`. A
    // folder stays visible if hiding it would hide a system directory or any part of a granted folder.
    paths.extend(work.hidden_folders.iter().map(|folder| real_path(Path::new(folder))).filter(|folder| {
        let is_inside_system_path = system_dirs.iter().any(|path| folder.starts_with(path));
        let contains_needed_path = system_dirs.iter().chain(&granted_folders).any(|path| path.starts_with(folder));
        let is_inside_granted = granted_folders.iter().any(|path| folder.starts_with(path));
        is_inside_system_path && !contains_needed_path && !is_inside_granted
    }));
    paths.retain(|path| !path.starts_with(protected::PROC) && path.to_str().is_some());
    Protected::from_iter(paths).paths().to_vec()
}

/// The data directories of the hubs and agents that run on this machine. They are found through the files that those
/// processes keep open.
fn open_data_dirs() -> BTreeSet<PathBuf> {
    let entries =
        |directory: PathBuf| fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let is_fluvial = |process: &PathBuf| fs::read(process.join("comm")).is_ok_and(|name| name.starts_with(b"fluvial"));
    let descriptors =
        entries(protected::PROC.into()).filter(is_fluvial).flat_map(|process| entries(process.join("fd")));
    let files = descriptors.filter_map(|descriptor| fs::read_link(descriptor).ok());
    let marker_files = files.filter(|file| file.ends_with("files.db") || file.ends_with("agent.lock"));
    marker_files.filter_map(|file| Some(file.parent()?.to_owned())).filter(|directory| is_data_dir(directory)).collect()
}

/// Opens a path in a mounted dataset, and fails if it leads out of the dataset. A symbolic link there could otherwise
/// show a hidden path to the job under another name.
pub(super) fn open_part(part: &Path) -> io::Result<File> {
    let mount = part.ancestors().find(|above| above.parent() == Some(Path::new(JOB_MOUNTS))).unwrap_or(part);
    let file = File::options().read(true).custom_flags(libc::O_PATH).open(part)?;
    if fs::read_link(Path::new(protected::PROC).join(descriptor(&file)))?.starts_with(real_path(mount)) {
        return Ok(file);
    }
    Err(io::Error::other("it is a symbolic link that leads out of the dataset"))
}

/// The path of an open file, relative to the host's `/proc`.
fn descriptor(file: &File) -> PathBuf {
    format!("thread-self/fd/{}", file.as_raw_fd()).into()
}

/// The error for a machine on which a job cannot be isolated, with advice on what to change.
fn unavailable(error: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!(
        "this machine cannot isolate a user's job: {error}; its agent must run as root with PID, IPC, network and mount \
         namespaces (in a container: a privileged one), or an administrator must create the job"
    ))
}

/// The Linux namespaces of one run of a job. Dropping this kills the processes in them.
pub(super) struct Sandbox {
    stop: mpsc::Sender<()>,
    thread: JoinHandle<()>,
}

impl Sandbox {
    /// Kills the remaining processes and waits until they are gone. The caller must have waited for the job's own
    /// process first.
    pub(super) fn end(self) {
        drop(self.stop);
        let _ = self.thread.join();
    }
}

/// Starts the job's command in new Linux namespaces. `folder` is the job's directory, and `home` its home
/// directory on the host.
///
/// A thread enters the namespaces and starts the command. It then keeps hiding newly mounted datasets of other tenants
/// until the returned `Sandbox` is ended.
pub(super) fn spawn(mut command: Command, folder: &Path, home: PathBuf, spec: JobSpec) -> io::Result<(Child, Sandbox)> {
    let network = Network::create(folder, spec.network).map_err(unavailable)?;
    let (stop, stopped) = mpsc::channel();
    let (report, started) = mpsc::channel();
    let thread = std::thread::Builder::new().spawn(move || {
        let mut inside = match Namespaces::enter(&home, &spec, network.as_ref()) {
            Ok(inside) => inside,
            Err(error) => return drop(report.send(Err(error))),
        };
        drop(report.send(command.spawn()));
        while stopped.recv_timeout(SWEEP_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            // A failure is ignored, because the next round tries again.
            let _ = inside.hide_mounts(&spec.namespace);
        }
        // Closing this socket ends the PID namespace's init process, and with it all of the job's processes.
        drop(inside.lifeline);
        let _ = waitpid(inside.init, None);
    })?;
    Ok((started.recv().map_err(io::Error::other)??, Sandbox { stop, thread }))
}

struct Namespaces {
    init: Pid,
    /// The namespace's init process lives for as long as this socket is open.
    lifeline: UnixStream,
    mount_table: File,
    /// Where the job's own datasets are mounted. They stay visible even if another Fluvial namespace has shared them.
    own_mounts: Vec<PathBuf>,
}

impl Namespaces {
    /// Moves this thread into new mount, PID and IPC namespaces and into the job's network, and builds the job's view
    /// there: hides the closed paths, mounts the home directory and the datasets, and limits the capabilities.
    fn enter(home: &Path, spec: &JobSpec, network: Option<&Network>) -> io::Result<Self> {
        let home = std::path::absolute(home)?;
        unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWPID | CloneFlags::CLONE_NEWIPC).map_err(unavailable)?;
        network.map(Network::enter).transpose().map_err(unavailable)?;
        // The job's user must be able to traverse the directories that are created below.
        let old_umask = umask(Mode::from_bits_truncate(0o022));
        // Work from the host's `/proc`, through which open files stay reachable after their paths are hidden.
        chdir(protected::PROC)?;

        // Open the home directory and the datasets while their paths are still visible.
        let resolver = network.map(|network| File::open(&network.resolver)).transpose()?;
        let mut binds = vec![(File::open(home)?, &spec.own)];
        for (source, target) in &spec.shows {
            let open_error =
                |error| io::Error::other(format!("open the dataset or subPath for {}: {error}", target.display()));
            binds.push((open_part(source).map_err(open_error)?, target));
            let real_target = real_path(target);
            if spec.hidden.iter().any(|hidden| real_target.starts_with(hidden)) {
                return Err(io::Error::other(format!(
                    "mountPath {} is refused: {}",
                    target.display(),
                    protected::REASON
                )));
            }
            // Create mount points below `/opt` now. Images often expect their data there, and `/opt` may become
            // read-only below.
            if real_target.starts_with("/opt")
                && real_target == *target
                && !real_target.iter().any(|name| name == "..")
                && source.is_dir()
            {
                fs::create_dir_all(real_target)?;
            }
        }

        // A job that is limited to granted folders gets a new root with only those and the system's paths.
        let granted_folders =
            spec.folder_access.granted().filter(|folders| !folders.iter().any(|folder| folder == "/"));
        if let Some(granted_folders) = granted_folders {
            file_view::change_root(&spec.own, granted_folders)?;
        }

        // Start the init process of the PID namespace, and write-protect the kernel's settings.
        let mount_table = File::open("thread-self/mountinfo")?;
        let (init, lifeline) = fluvial_mount::fork_init().map_err(unavailable)?;
        for settings in ["/proc/sys", "/proc/sysrq-trigger"].map(Path::new).into_iter().filter(|path| path.exists()) {
            bind(settings, settings, MsFlags::empty())?;
            file_view::make_read_only(settings)?;
        }

        // Hide the paths that the job must not see, and the mounts and home directories of other jobs.
        spec.hidden.iter().map(PathBuf::as_path).chain([Path::new(JOB_MOUNTS)]).try_for_each(cover)?;
        scratch(Path::new(HOMES), 0o755)?;
        let shared_memory = Path::new("/dev/shm");
        if granted_folders.is_some() || spec.hidden.iter().any(|hidden| hidden == shared_memory) {
            scratch(shared_memory, 0o1777)?;
        }
        let mut sandbox = Self { init, lifeline, mount_table, own_mounts: Vec::new() };
        // Try twice, because covering a mount fails if the host removes it at the same moment.
        sandbox.hide_mounts(&spec.namespace).or_else(|_| sandbox.hide_mounts(&spec.namespace))?;

        // Mount the home directory and the datasets through the descriptors that were opened above.
        for (source, target) in binds {
            let target = Path::new("/").join(target);
            bind(&descriptor(&source), &target, MsFlags::empty())?;
            sandbox.own_mounts.push(real_path(&target));
        }
        if let Some(resolver) = resolver.filter(|_| Path::new(RESOLVER).exists()) {
            bind(&descriptor(&resolver), Path::new(RESOLVER), MsFlags::empty())?;
            file_view::make_read_only(Path::new(RESOLVER))?;
        }
        chdir("/")?;
        umask(old_umask);
        // Limit the capabilities, unless the job changes from root to another user, which drops them all anyway.
        if !geteuid().is_root() || spec.user.is_none_or(|(user, _)| user == 0) {
            fluvial_mount::limit_capabilities(&CAPABILITIES).map_err(unavailable)?;
        }
        Ok(sandbox)
    }

    /// Hides the mounted datasets that belong to a Fluvial namespace other than `namespace`, by mounting an empty file
    /// system over each.
    fn hide_mounts(&mut self, namespace: &str) -> io::Result<()> {
        let mut table = Vec::new();
        self.mount_table.rewind()?;
        self.mount_table.read_to_end(&mut table)?;
        let mounts = listed_below(&String::from_utf8_lossy(&table), Path::new("/"));
        let covers = mounts.iter().filter(|mount| mount.source == COVER).map(|mount| &mount.directory);
        let covered_or_own: HashSet<&Path> = covers.chain(&self.own_mounts).map(PathBuf::as_path).collect();
        let foreign =
            mounts.iter().filter(|mount| mount.fs_type == FS_TYPE && mount.source.split('/').next() != Some(namespace));
        let visible = foreign.filter(|mount| !mount.directory.ancestors().any(|above| covered_or_own.contains(above)));
        // Try all of them before returning an error, so that one failure does not leave the rest visible.
        let covered: Vec<_> = visible.map(|mount| cover(&mount.directory)).collect();
        covered.into_iter().collect()
    }
}
