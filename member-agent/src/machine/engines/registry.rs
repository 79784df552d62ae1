//! The state of this node's engines, by dataset uid.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use fluvial_model::engines::Role;
use fluvial_model::engines::definition::{Access, Usage};
use fluvial_mount::write::spec::{HIDDEN_NAME, MOUNTED_DEVICES, WriteTargetSpec};
use fluvial_mount::{device, placeholder};
use fluvial_stores::access::mount_table::MountLine;
use tokio::sync::watch;

use super::config::Config;
use super::directory::EngineDirectory;
use super::process;

/// How long a reader waits for an engine to start or recover.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// Where and how an engine serves its dataset on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Serving {
    pub access: Access,
    /// The engine's mount, or the directory with its socket.
    pub directory: PathBuf,
    /// Identifies the file systems that are mounted at `directory`. It changes when the engine's client restarts.
    pub devices: String,
    pub control_file: Option<&'static str>,
}

impl Serving {
    /// Describes the engine's mount as a write target, so that a Fluvial mount can forward its file operations to it.
    pub fn write_target(&self, read_only: bool) -> WriteTargetSpec {
        let mut options = BTreeMap::from([(MOUNTED_DEVICES.to_owned(), self.devices.clone())]);
        options.extend(self.control_file.map(|name| (HIDDEN_NAME.to_owned(), name.to_owned())));
        let uri = format!("file://{}", self.directory.display());
        WriteTargetSpec {
            path: String::new(),
            uri,
            options,
            secrets: BTreeMap::new(),
            read_only,
            hidden: Vec::new(),
            protected: Vec::new(),
            confined: false,
            owner: None,
            top_mode: None,
            hold: None,
        }
    }
}

/// An engine's state on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct State {
    /// Where the engine serves on this node, or why it does not.
    pub serving: Result<Serving, String>,
    pub usage: Option<Usage>,
    /// The names of the nodes that are the engine's workers. The first one also runs the master.
    pub workers: Vec<String>,
}

impl Default for State {
    fn default() -> Self {
        Self { serving: Err("the engine is starting".to_owned()), usage: None, workers: Vec::new() }
    }
}

#[derive(Debug, Default)]
pub(super) struct Instance {
    pub(super) state: watch::Sender<State>,
    /// How many `Attachment`s currently keep the engine's client running.
    pub(super) readers: watch::Sender<usize>,
    /// The paths at which the directory with the engine's socket is bind-mounted.
    sockets: watch::Sender<BTreeSet<PathBuf>>,
}

/// Keeps an engine's client running on this node until it is dropped.
#[derive(Debug)]
pub struct Attachment {
    instance: Arc<Instance>,
    pub state: watch::Receiver<State>,
}

impl Attachment {
    /// Waits until the engine serves.
    ///
    /// # Errors
    /// On timeout, the reason why the engine does not serve.
    pub async fn ready(&mut self) -> Result<Serving, String> {
        let _ = tokio::time::timeout(READY_TIMEOUT, self.state.wait_for(|state| state.serving.is_ok())).await;
        self.state.borrow().serving.clone()
    }
}

impl Drop for Attachment {
    fn drop(&mut self) {
        self.instance.readers.send_modify(|readers| *readers -= 1);
    }
}

/// The engines of this node. Clones share state.
#[derive(Debug, Clone)]
pub struct Engines {
    pub(super) config: Arc<Config>,
    root: PathBuf,
    /// Notified when an engine's directory is created or deleted.
    pub(super) data_changed: watch::Sender<()>,
    instances: Arc<Mutex<HashMap<String, Arc<Instance>>>>,
    /// How many exits of components this agent has seen, by engine name.
    restarts: Arc<Mutex<BTreeMap<String, u64>>>,
}

impl Engines {
    pub fn new(data_dir: &Path, config: Config) -> Self {
        // Use the canonical path, because it is compared with paths in the mount table.
        let root = data_dir.canonicalize().unwrap_or_else(|_| data_dir.to_owned()).join("engines");
        let (data_changed, instances, restarts) = Default::default();
        Self { config: Arc::new(config), root, data_changed, instances, restarts }
    }

    /// Adds to the number of exits of an engine's components. Adding zero makes the engine's metric appear.
    pub fn count_restarts(&self, engine: &str, count: u32) {
        let mut restarts = self.restarts.locked();
        *restarts.entry(engine.to_owned()).or_default() += u64::from(count);
    }

    /// How many times components have exited unexpectedly since this agent started, by engine name.
    pub fn restarts(&self) -> BTreeMap<String, u64> {
        self.restarts.locked().clone()
    }

    /// The names of the enabled engines.
    pub fn enabled(&self) -> impl Iterator<Item = String> {
        self.config.enabled.keys().cloned()
    }

    /// Whether any engine has a directory on this node.
    pub fn has_data(&self) -> bool {
        self.root.read_dir().is_ok_and(|mut entries| entries.next().is_some())
    }

    /// Watches for changes of [`Self::has_data`].
    pub fn watch_data(&self) -> watch::Receiver<()> {
        self.data_changed.subscribe()
    }

    pub(super) fn instance(&self, uid: &str) -> Arc<Instance> {
        self.instances.locked().entry(uid.to_owned()).or_default().clone()
    }

    pub(super) fn directory(&self, uid: &str) -> EngineDirectory {
        EngineDirectory(self.root.join(uid))
    }

    /// Watches a dataset's engine without starting a client.
    pub fn watch(&self, uid: &str) -> watch::Receiver<State> {
        self.instance(uid).state.subscribe()
    }

    /// Starts a client of a dataset's engine on this node if necessary, and keeps it running while the attachment
    /// lives.
    pub fn attach(&self, uid: &str) -> Attachment {
        let instance = self.instance(uid);
        instance.readers.send_modify(|readers| *readers += 1);
        Attachment { state: instance.state.subscribe(), instance }
    }

    /// Whether the directory with the socket of this dataset's engine is bind-mounted at `at`.
    pub fn is_socket_at(uid: &str, at: &Path) -> bool {
        let mounted = device::mounted_at(at).ok().flatten();
        mounted.is_some_and(|mount| Self::is_socket(uid, &mount))
    }

    /// Whether `mount` is a bind mount of the directory with the socket of this dataset's engine.
    fn is_socket(uid: &str, mount: &MountLine) -> bool {
        mount.root.contains(&format!("/{uid}/mount"))
    }

    /// Binds the directory with a dataset's socket at the empty directory `target`, read-only.
    ///
    /// # Errors
    /// If `target` is in use, or mounting is not permitted.
    pub fn bind_socket(&self, uid: &str, target: &Path) -> io::Result<()> {
        let socket_dir = self.directory(uid).mount_point();
        // Record the path, so that it is unbound when the engine stops, and forget the paths that are no longer bound.
        self.instance(uid).sockets.send_modify(|bound_paths| {
            bound_paths.retain(|path| Self::is_socket_at(uid, path));
            bound_paths.insert(target.to_owned());
        });

        // Keep an existing bind mount, unless the engine's directory has been recreated since.
        if Self::is_socket_at(uid, target) && target.metadata()?.ino() == socket_dir.metadata()?.ino() {
            return Ok(());
        }
        Self::unbind_socket(uid, target)?;

        // Mount only over Fluvial's own placeholder mount or over an empty directory, so that no files are hidden.
        if !device::mounted_at(target)?.as_ref().is_some_and(placeholder::is_placeholder) {
            std::fs::create_dir_all(target)?;
            if target.read_dir()?.next().is_some() {
                return Err(io::ErrorKind::DirectoryNotEmpty.into());
            }
        }
        device::bind(&socket_dir, target)?;
        device::make_read_only(target)
    }

    /// Undoes [`Self::bind_socket`], if it was done.
    pub fn unbind_socket(uid: &str, at: &Path) -> io::Result<()> {
        device::unmount_if(at, |mount| Self::is_socket(uid, mount))
    }

    /// Marks a dataset's engine as stopped, removes its mounts, and ends its processes. Its cache is kept.
    async fn stop(&self, uid: &str) -> io::Result<()> {
        let state = State { serving: Err("the engine has stopped".to_owned()), ..State::default() };
        self.instance(uid).state.send_replace(state);
        for bound in self.instance(uid).sockets.send_replace(BTreeSet::new()) {
            Self::unbind_socket(uid, &bound)?;
        }
        let directory = self.directory(uid);
        directory.unmount()?;
        for role in Role::ALL.into_iter().rev() {
            process::stop(&directory, role).await;
        }
        Ok(())
    }

    /// Stops a dataset's engine and deletes its cache.
    pub async fn remove(&self, uid: &str) -> io::Result<()> {
        self.stop(uid).await?;
        let directory = self.directory(uid);
        fluvial_runtime::spawn_blocking(move || directory.remove()).await??;
        self.data_changed.send_replace(());
        // Forget the instances that nothing uses or watches any more.
        self.instances.locked().retain(|_, instance| Arc::strong_count(instance) > 1 || !instance.state.is_closed());
        Ok(())
    }

    /// Stops every engine and keeps its cache, for a shutdown with full cleanup.
    pub async fn stop_all(&self) {
        let directories = self.root.read_dir().into_iter().flatten().flatten();
        let uids: Vec<String> = directories.filter_map(|entry| entry.file_name().into_string().ok()).collect();
        for stopped in futures::future::join_all(uids.iter().map(|uid| self.stop(uid))).await {
            if let Err(error) = stopped {
                tracing::warn!(%error, "failed to stop an engine");
            }
        }
    }
}
