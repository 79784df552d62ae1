//! Starts a process's FUSE session: takes over the mount of the previous process, or mounts if there is none.

use std::io;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use fuser::{Filesystem, Notifier};
use tokio::sync::oneshot;
use tokio_seqpacket::UnixSeqpacket;

use super::error::ProcessError;
use crate::client::early::RemoteSources;
use crate::client::{Client, RemoteFiles};
use crate::device::{self, Access, Device};
use crate::directories::PodVolume;
use crate::early::Early;
use crate::files::EarlyTop;
use crate::fs::probe::Probe;
use crate::fs::{DatasetFs, Kernel};
use crate::placeholder;
use crate::table::{Found, Table};
use crate::tree::Versions;
use crate::wire::{self, FromAgent, Received};
use crate::write::bind_mounts;
use crate::write::debounce::WriteNotifier;
use crate::write::fs::{WritableFs, WritableFsProbe};
use crate::write::spec::Opener;
use crate::write::targets::WriteTargets;

/// A handle to the running file system.
#[derive(Clone)]
pub(super) enum Served {
    Versions(Probe),
    WriteTargets(WritableFsProbe, Arc<WriteNotifier>, Opener),
}

/// A running FUSE session.
pub(super) struct RunningSession {
    pub device: Device,
    pub notifier: Notifier,
    pub end: oneshot::Receiver<io::Result<()>>,
    pub serving: std::thread::JoinHandle<()>,
}

/// Receives the previous process's open-file table, which follows the welcome when a read-only mount is taken over.
pub(super) async fn receive_open_files(connection: &UnixSeqpacket) -> Result<OwnedFd, ProcessError> {
    match wire::receive(connection).await {
        Ok(Some(Received { message: FromAgent::OpenFiles, file: Some(table) })) => Ok(table),
        _ => Err(ProcessError::NoWelcome),
    }
}

/// Where and how to mount the file system.
pub(super) struct MountParams {
    pub directory: PathBuf,
    pub source: String,
    pub access: Access,
    pub only_for: Option<fluvial_base::owner::Owner>,
    pub has_placeholder: bool,
}

/// The FUSE device of a mount that this process takes over, and the kernel's recorded INIT request.
pub(super) struct InheritedDevice {
    pub file: OwnedFd,
    pub init: Vec<u8>,
}

/// Starts serving the write targets as a writable file system.
pub(super) async fn begin_writable(
    at: MountParams,
    inherited: Option<InheritedDevice>,
    targets: WriteTargets,
    opener: Opener,
) -> io::Result<(RunningSession, Served)> {
    let runtime = tokio::runtime::Handle::current();
    let is_successor = inherited.is_some();
    let directory = at.directory.clone();
    let serve = move |device: &Device| {
        let write_notifier = Arc::new(WriteNotifier::default());
        let device = opener.is_engine().then(|| device.file.try_clone()).transpose()?;
        let fs = WritableFs::new(targets, directory.clone(), write_notifier.clone(), runtime, device, is_successor);
        if is_successor {
            fs.inherit(&bind_mounts::find(&directory)?);
        }
        fs.probe().gate().set_hold(opener.hold());
        let served = Served::WriteTargets(fs.probe(), write_notifier, opener);
        Ok((fs, served))
    };
    begin(at, inherited, serve).await
}

/// Starts serving the versions as a read-only file system. `table` is the previous process's open-file table.
pub(super) async fn begin_read_only(
    at: MountParams,
    inherited: Option<InheritedDevice>,
    table: Option<OwnedFd>,
    versions: Arc<Versions>,
    client: Arc<Client>,
    volume: Option<PodVolume>,
    early: Option<EarlyTop>,
) -> io::Result<(RunningSession, Served)> {
    let runtime = tokio::runtime::Handle::current();
    let is_successor = inherited.is_some();
    let early = early.map(|top| Arc::new(Early::new(top, Arc::new(RemoteSources(client.clone())), is_successor)));
    let files = Arc::new(RemoteFiles(client));
    let serve = move |device: &Device| {
        let (table, found) = match table {
            Some(table) => Table::inherit(table)?,
            None => (Table::new()?, Found::default()),
        };
        let kernel = Kernel { device: Arc::new(device.file.try_clone()?), table: Arc::new(Mutex::new(table)), found };
        let fs = DatasetFs::new(versions, files, runtime, volume, kernel, early);
        let served = Served::Versions(Probe::of(&fs));
        Ok((fs, served))
    };
    begin(at, inherited, serve).await
}

/// Mounts the file system, or takes over an existing mount, and starts serving it.
async fn begin<F: Filesystem + 'static>(
    at: MountParams,
    inherited: Option<InheritedDevice>,
    serve: impl FnOnce(&Device) -> io::Result<(F, Served)> + Send + 'static,
) -> io::Result<(RunningSession, Served)> {
    let started = fluvial_runtime::spawn_blocking(move || begin_session(&at, inherited, serve)).await;
    let (device, session, served) =
        started.unwrap_or_else(|_| Err(io::Error::other("the program is shutting down")))?;
    let notifier = session.notifier();
    let (ended, end) = oneshot::channel();
    let serving = std::thread::Builder::new().name("session".to_owned()).spawn(move || {
        let _ = ended.send(session.run());
    })?;
    Ok((RunningSession { device, notifier, end, serving }, served))
}

/// Mounts or inherits the device, and completes the handshake. Unmounts a fresh mount if that fails. Blocking.
fn begin_session<F: Filesystem>(
    at: &MountParams,
    inherited: Option<InheritedDevice>,
    serve: impl FnOnce(&Device) -> io::Result<(F, Served)>,
) -> io::Result<(Device, fuser::Session<F>, Served)> {
    let fresh = inherited.is_none();
    let device = match inherited {
        Some(InheritedDevice { file, init }) => Device::inherit(file, init)?,
        None => {
            // Create the placeholder only just before mounting. Scripts that wait for the directory to appear in the
            // mount table would mistake the placeholder for the real mount.
            if at.has_placeholder {
                placeholder::place(&at.directory, &at.source)?;
            }
            Device::mount(&at.directory, &at.source, at.access, at.only_for)?
        }
    };
    let session = serve(&device).and_then(|(fs, served)| Ok((device.serve(fs)?, served)));
    match session {
        Ok((session, served)) => Ok((device, session, served)),
        Err(error) => {
            if fresh {
                device::unmount(&at.directory)?;
            }
            Err(error)
        }
    }
}
