//! ⑥ Volumes: the datasets that the kubelet requests for this node's pods ([`crate::machine::csi`]).
//!
//! A volume is an ordinary mount that tracks the version assigned to the cluster's cache, or stays at one if it is
//! named `NAME@REF`. It is persisted before mounting, so a restarted agent resumes it. Pods that write share a second
//! mount, of the dataset's sources, and so do the pods of each `fsGroup`, and those that keep the version with which
//! they started (`pod_pins`).
//!
//! Invariants: a directory holds one dataset; a cache is not evicted while a volume uses it
//! ([`Volumes::until_unused`]). Deliberately absent: the hub. Pods start during a hub outage if their dataset is
//! already assigned to the cluster.

mod backing;
mod loads;
mod pin;
mod pod_pins;
mod preload;
mod reconciler;

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use fluvial_base::cache::DatasetKey;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::hash::Root;
use fluvial_certs::files;
use fluvial_checksums::json;
use fluvial_engine::engine::Engine;
use fluvial_kinds::kinds::data::dataset::reference::split_reference;
use fluvial_model::protocol::desired::{CacheWork, Work};
use fluvial_mount::serve::MountContent;
use fluvial_stores::access::mount_table::MountLine;
use fluvial_transfer::records::blocks::BlockStore;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use self::backing::Backing;
use self::pin::Pin;
use crate::machine::engines::Engines;
use crate::machine::mounts::{self, FailedReads, Mounts, VolumeHolds};
use crate::state::blocks::HubLink;
use crate::state::ledger::{Assignment, Ledger, Secrets};
use crate::state::stores::Stores;

/// The list of staged volumes, in the data directory.
const FILE: &str = "volumes.json";
/// Timeout for staging, and for the paths of a pod. It is shorter than the kubelet's request timeout.
const WAIT_TIMEOUT: Duration = Duration::from_secs(90);
/// Retry delay after a transient error.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Errors from staging or unstaging a volume.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "dataset {dataset} is not in this cluster: create a Placement for it, or wait until the hub has assigned \
         it to the cluster"
    )]
    NotAssigned { dataset: String },
    #[error("dataset {dataset} is already mounted at {directory}")]
    Taken { directory: String, dataset: String },
    #[error("mount dataset {dataset}: {problem}")]
    NotMounted { dataset: String, problem: String },
    #[error(
        "a pod cannot keep one version of dataset {dataset}, because its engine has only the newest data: set the \
         Dataset's annotation fluvial.io/pin-version to false"
    )]
    NoVersions { dataset: String },
    #[error("dataset {dataset} has no \"{path}\", which is the subPath of a volume mount")]
    PathMissing { dataset: String, path: String },
    #[error("dataset {dataset} is being loaded before its pods start: {done} of {total} are cached")]
    Loading { dataset: String, done: String, total: String },
    #[error(transparent)]
    Mounts(#[from] mounts::Error),
    #[error("note volumes")]
    File(#[source] files::Error),
    #[error("{file} is damaged ({problem}); delete it, and restart the pods on this node that mount datasets")]
    Damaged { file: String, problem: json::Error },
    #[error("write {file}")]
    Json {
        file: String,
        #[source]
        source: serde_json::Error,
    },
    #[error("this agent is not a sidecar")]
    NoPod,
    #[error("the agent is shutting down")]
    Ending,
}

/// A dataset's namespace, and its name as a volume has it: `NAME` or `NAME@REF`.
pub type DatasetName<'a> = (&'a str, &'a str);

/// A volume's status.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VolumeStatus {
    /// Whether the volume is mounted and serves readers.
    pub mounted: bool,
    /// The current problem, or empty.
    pub problem: String,
}

/// The extension of a directory in which [`Volumes::stage_extra`] mounts a dataset.
const EXTRA: &str = "read-only";

/// A read-only mount that a new pod needs in place of the staged one. The kubelet stages a volume only once on a node.
#[derive(Debug, Clone)]
pub struct ExtraMount {
    /// The staged dataset or, if it was deleted and created again, the new dataset of that name.
    dataset: DatasetKey,
    /// `@REF` for a volume of a fixed version, and otherwise empty.
    suffix: String,
    /// The version that `@REF` stands for now, if the staged volume has another one.
    moved_to: Option<Root>,
    /// The current version, if the pod keeps it.
    pod_pin: Option<Pin>,
    fs_group: Option<u32>,
}

/// While a caller holds a clone, the mount stays although no pod has it yet.
pub type Lease = Arc<()>;

/// How a volume differs from the plain read-only one.
#[derive(Debug, Clone, Default)]
struct Options {
    writable: bool,
    pod_pin: Option<Pin>,
    fs_group: Option<u32>,
}

/// A dataset that is mounted at a directory for pods.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Volume {
    /// The mount's stable id.
    mount: String,
    dataset: DatasetKey,
    directory: PathBuf,
    /// Mounts the sources read-write, if the dataset is writable.
    #[serde(default)]
    writable: bool,
    #[serde(default)]
    backing: Backing,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pin: Option<Pin>,
    /// The `fsGroup` of the pods that use the volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    fs_group: Option<u32>,
}

impl Volume {
    /// The name of the volume's dataset: `NAMESPACE/NAME` or `NAMESPACE/NAME@REF`.
    fn dataset(&self) -> String {
        format!("{}/{}", self.dataset.namespace, self.dataset.name) + &self.suffix()
    }

    /// `@REF` for a volume of a fixed version, and otherwise empty.
    fn suffix(&self) -> String {
        self.pin.as_ref().filter(|_| !self.is_pod_pin()).map(|pin| format!("@{}", pin.reference)).unwrap_or_default()
    }

    /// Whether the volume stays at the version with which its pods started.
    fn is_pod_pin(&self) -> bool {
        self.pin.as_ref().is_some_and(|pin| pin.reference.is_empty())
    }

    fn failure_key(&self) -> (String, String) {
        (self.dataset.cache_id(), self.mount.clone())
    }

    /// Whether the driver created this volume in addition to a staged one. The kubelet does not know it, and will not
    /// unstage it.
    fn is_extra(&self) -> bool {
        self.writable || self.directory.extension().is_some_and(|extension| extension == EXTRA)
    }

    /// The source name in mount tables, which also identifies the volume's bind mounts.
    fn source(&self) -> String {
        mounts::source(
            &DatasetKey { name: self.dataset.name.clone() + &self.suffix(), ..self.dataset.clone() },
            &self.mount,
        )
    }
}

struct Staged {
    volume: Volume,
    volume_status: watch::Receiver<VolumeStatus>,
    lease: Lease,
    /// Cancels the volume's `VolumeReconciler` on drop.
    _following: DropGuard,
}

/// The volume manager. Clones share state.
#[derive(Clone)]
pub struct Volumes {
    shared: Arc<Shared>,
}

impl fmt::Debug for Volumes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.shared.staged().keys()).finish()
    }
}

struct Shared {
    ledger: Ledger,
    link: HubLink,
    blocks: BlockStore,
    mounts: Mounts,
    engine: Arc<dyn Engine>,
    engines: Engines,
    loads: Mutex<loads::Loads>,
    file: PathBuf,
    /// The staged volumes, by directory.
    staged: Mutex<BTreeMap<PathBuf, Staged>>,
    /// Notified when a volume is added or removed.
    changed: watch::Sender<()>,
    /// For each dataset, by its cache id, an opaque string that changes whenever pods write to it.
    written: watch::Sender<BTreeMap<String, String>>,
    holds: watch::Sender<VolumeHolds>,
    failed_reads: watch::Sender<FailedReads>,
    /// Held while a volume is staged or unstaged.
    staging_lock: tokio::sync::Mutex<()>,
    tasks: TaskTracker,
    cancel: CancellationToken,
}

impl Volumes {
    /// Resumes previously staged volumes and manages them until `cancel`, which leaves the mounts in place.
    pub fn open(
        data_dir: &Path,
        stores: Stores,
        mounts: Mounts,
        engine: Arc<dyn Engine>,
        engines: Engines,
        cancel: CancellationToken,
    ) -> Result<Self, Error> {
        let Stores { ledger, blocks, link, .. } = stores;
        let file = data_dir.join(FILE);
        let persisted_volumes: Vec<Volume> = if file.exists() {
            let text = files::read_public(&file).map_err(Error::File)?;
            let damage_error = |problem| Error::Damaged { file: file.display().to_string(), problem };
            json::decode(text.as_bytes()).map_err(damage_error)?.value
        } else {
            Vec::new()
        };
        let changed = watch::Sender::new(());
        let staging_lock = tokio::sync::Mutex::default();
        let tasks = TaskTracker::new();
        let (loads, staged, written) = Default::default();
        let shared = Shared {
            ledger,
            link,
            blocks,
            mounts,
            engine,
            engines,
            loads,
            file,
            staged,
            changed,
            written,
            holds: watch::Sender::default(),
            failed_reads: watch::Sender::default(),
            staging_lock,
            tasks,
            cancel,
        };
        let volumes = Self { shared: Arc::new(shared) };
        for volume in persisted_volumes {
            volumes.follow(volume);
        }
        Ok(volumes)
    }

    /// Mounts the dataset `NAMESPACE/NAME` at a directory and waits until it is readable.
    ///
    /// # Errors
    /// If the dataset is not assigned to the cluster, or on timeout, after which mounting continues in the background.
    pub async fn stage(&self, dataset: DatasetName<'_>, directory: &Path) -> Result<(), Error> {
        self.mount(dataset, directory, Options::default(), Instant::now() + WAIT_TIMEOUT).await.map(drop)
    }

    /// [`Self::stage`] for the pod of a sidecar, which has this `fsGroup`. It also waits for the whole dataset to load,
    /// if that must come before the pod starts.
    pub async fn stage_for_group(
        &self,
        dataset: DatasetName<'_>,
        directory: &Path,
        fs_group: Option<u32>,
    ) -> Result<(), Error> {
        let until = Instant::now() + WAIT_TIMEOUT;
        let (volume, _) = self.mount(dataset, directory, Options { fs_group, ..Options::default() }, until).await?;
        self.until_loaded(&volume.dataset, volume.pin.map(|pin| pin.root), Vec::new(), until).await
    }

    /// The extra mount that a new pod needs, given its `fsGroup` and whether it `pins` the current version. `None` if
    /// the pod can use the volume that is staged at `directory`. This blocks on the file system.
    pub fn extra_mount(&self, directory: &Path, fs_group: Option<u32>, pins: bool) -> Option<ExtraMount> {
        let directory = fluvial_mount::device::mount_point(directory).ok()?;
        let staged = self.shared.staged().get(&directory)?.volume.clone();
        let dataset = self.shared.ledger.cached_dataset(&staged.dataset.namespace, &staged.dataset.name)?;
        // Only read-only volumes of the native cache check permissions, so `fsGroup` matters only for them.
        let has_modes = !staged.writable && matches!(staged.backing, Backing::Native | Backing::Cached);
        let fs_group = if has_modes { fs_group } else { None };
        let moved_to = staged.pin.as_ref().and_then(|pin| pin.moved_to(&self.shared.cache_work(&dataset)?.0));
        let pins = pins && !staged.writable && staged.pin.is_none();
        let pod_pin = if pins { self.shared.current_version(&dataset) } else { None };
        // The staged volume does not fit if the dataset was recreated, the pod's group matters, `@REF` has moved, or
        // the pod must not follow the dataset.
        let is_needed =
            dataset.uid != staged.dataset.uid || fs_group.is_some() || moved_to.is_some() || pod_pin.is_some();
        is_needed.then(|| ExtraMount { dataset, suffix: staged.suffix(), moved_to, pod_pin, fs_group })
    }

    /// Mounts the dataset read-only for a pod that cannot use the staged volume (see [`Self::extra_mount`]). Returns
    /// the mount point, which is under `folder`, and a lease to hold until the pod has the mount.
    pub async fn stage_extra(&self, extra: ExtraMount, folder: &Path) -> Result<(PathBuf, Lease), Error> {
        let ExtraMount { dataset, suffix, moved_to, pod_pin, fs_group } = extra;
        let pinned_root = pod_pin.as_ref().map(|pin| pin.root);
        // The directory's name has all that distinguishes the mount, so pods with the same needs share it.
        let group = fs_group.map(|group| format!("+{group}")).unwrap_or_default();
        let version = moved_to.or(pinned_root).map(|root| format!("={:.16}", root.to_string())).unwrap_or_default();
        let directory = folder.join(format!("{}{suffix}{version}{group}.{EXTRA}", dataset.uid));
        let name = format!("{}{suffix}", dataset.name);
        let until = Instant::now() + WAIT_TIMEOUT;
        let options = Options { writable: false, pod_pin, fs_group };
        let (volume, lease) = self.mount((&dataset.namespace, &name), &directory, options, until).await?;
        // The cache keeps a replaced version only if its volume was staged by then.
        if pinned_root.is_some() && pinned_root != self.shared.current_version(&dataset).map(|pin| pin.root) {
            let problem = "a new version has arrived meanwhile, which the next attempt gets".to_owned();
            return Err(Error::NotMounted { dataset: volume.dataset(), problem });
        }
        Ok((directory, lease))
    }

    /// Mounts a dataset's sources under `folder`, writable by every pod that can reach them, and returns the path.
    /// `None` if pods cannot write to the dataset.
    pub async fn stage_writable(&self, dataset: DatasetName<'_>, folder: &Path) -> Result<Option<PathBuf>, Error> {
        let (namespace, name) = dataset;
        let (_, version) = split_reference(name);
        if version.is_some() {
            return Ok(None);
        }
        let Some(key) = self.shared.ledger.cached_dataset(namespace, name) else {
            return Err(Error::NotAssigned { dataset: format!("{namespace}/{name}") });
        };
        if self.shared.cache_work(&key).is_none_or(|(work, _)| work.write_targets.is_empty()) {
            return Ok(None);
        }
        let directory = folder.join(&key.uid);
        let options = Options { writable: true, ..Options::default() };
        self.mount(dataset, &directory, options, Instant::now() + WAIT_TIMEOUT).await?;
        Ok(Some(directory))
    }

    /// Mounts a dataset at a directory and waits until it is served. After `deadline` the call fails, but
    /// mounting continues in the background.
    async fn mount(
        &self,
        dataset: DatasetName<'_>,
        directory: &Path,
        Options { writable, pod_pin, fs_group }: Options,
        deadline: Instant,
    ) -> Result<(Volume, Lease), Error> {
        let directory = mounts::resolve(directory).await?;
        let (namespace, name) = dataset;
        let full_name = format!("{namespace}/{name}");
        // Reuse the volume at this directory if it has the same dataset. If there is none, persist and start one.
        let (mut state, lease) = {
            let _guard = self.shared.staging_lock.lock().await;
            let existing_volume = self
                .shared
                .staged()
                .get(&directory)
                .map(|staged| (staged.volume.dataset(), staged.volume_status.clone()));
            let state = match existing_volume {
                Some((staged_dataset, state)) if staged_dataset == full_name => state,
                Some((dataset, _)) => {
                    return Err(Error::Taken { directory: directory.display().to_string(), dataset });
                }
                None => {
                    let (work, pin) =
                        self.shared.find(dataset).ok_or_else(|| Error::NotAssigned { dataset: full_name.clone() })?;
                    let version = pin.as_ref().and_then(|pin| work.version(&pin.reference));
                    let backing = version.map_or_else(|| Backing::of(&work, writable), Backing::of_version);
                    if pod_pin.is_some() && matches!(backing, Backing::Forwarded | Backing::Socket) {
                        return Err(Error::NoVersions { dataset: full_name });
                    }
                    let pin = pin.or(pod_pin);
                    let mount = uuid::Uuid::new_v4().to_string();
                    let directory = directory.clone();
                    let volume = Volume { mount, dataset: work.dataset, directory, writable, backing, pin, fs_group };
                    self.persist_staged(Some(&volume)).await?;
                    self.follow(volume)
                }
            };
            (state, self.shared.staged().get(&directory).map(|staged| staged.lease.clone()).unwrap_or_default())
        };

        // Wait for the mount. A closed channel means that the volume's task has ended.
        let mounted = tokio::time::timeout_at(deadline, state.wait_for(|state| state.mounted)).await;
        match mounted.map(|mounted| mounted.is_ok()) {
            Ok(true) => {
                let volume_of = |staged: &Staged| (staged.volume.clone(), lease);
                return self.shared.staged().get(&directory).map(volume_of).ok_or(Error::Ending);
            }
            Ok(false) => return Err(Error::Ending),
            Err(_) => {}
        }
        let problem = Some(state.borrow().problem.clone()).filter(|problem| !problem.is_empty());
        let problem = problem.unwrap_or_else(|| format!("it is not ready after {} s", WAIT_TIMEOUT.as_secs()));
        Err(Error::NotMounted { dataset: full_name, problem })
    }

    /// Unstages the volume at a directory, if any. Unstaging a dataset's last volume also removes its extra mounts.
    pub async fn unstage(&self, directory: &Path) -> Result<(), Error> {
        let directory = mounts::resolve(directory).await?;
        let _guard = self.shared.staging_lock.lock().await;
        let Some(volume) = self.shared.staged().get(&directory).map(|staged| staged.volume.clone()) else {
            return Ok(());
        };
        let siblings: Vec<Volume> = {
            let staged = self.shared.staged();
            let others = staged.values().map(|staged| &staged.volume);
            others.filter(|other| other.dataset() == volume.dataset() && other.mount != volume.mount).cloned().collect()
        };
        // If only extra mounts of this dataset remain, remove them too, because the kubelet will not unstage them.
        if siblings.iter().all(Volume::is_extra) {
            for extra_volume in siblings {
                self.remove_mount(&extra_volume).await?;
                // Remove the mount point and its parent, unless another dataset still uses the parent.
                for created_dir in extra_volume.directory.ancestors().take(2) {
                    let _ = std::fs::remove_dir(created_dir);
                }
                if extra_volume.writable {
                    // The last writes may not have been reported yet. So change the dataset's entry in `written`, from
                    // which the hub learns that pods have written.
                    self.shared.written.send_modify(|written| {
                        written.entry(extra_volume.dataset.cache_id()).or_default().push('.');
                    });
                }
            }
        }
        self.remove_mount(&volume).await?;
        self.persist_staged(None).await
    }

    /// Unmounts a volume, and forgets it together with its failed read and its confirmed hold (request to stop
    /// writing). The caller persists the change.
    async fn remove_mount(&self, volume: &Volume) -> Result<(), Error> {
        self.shared.mounts.remove_mount(&volume.mount, &volume.directory, &volume.source()).await?;
        Engines::unbind_socket(&volume.dataset.uid, &volume.directory)
            .map_err(|source| mounts::Error::Directory { directory: volume.directory.display().to_string(), source })?;
        self.shared.staged().remove(&volume.directory);
        self.shared.failed_reads.send_if_modified(|all| all.remove(&volume.failure_key()).is_some());
        if volume.writable {
            self.shared.holds.send_modify(|holds| drop(holds.remove(&volume.dataset.cache_id())));
        }
        self.shared.changed.send_replace(());
        Ok(())
    }

    /// Watches for writes by pods. For each dataset, by its cache id, the map has an opaque string that changes after a
    /// write.
    pub fn written(&self) -> watch::Receiver<BTreeMap<String, String>> {
        self.shared.written.subscribe()
    }

    /// Watches the reads of pods that fail or wait.
    pub fn failed_reads(&self) -> watch::Receiver<FailedReads> {
        self.shared.failed_reads.subscribe()
    }

    /// Watches which holds (requests to stop writing) the writable volumes have confirmed. A volume is listed before it
    /// reads its assignment, so that no hold counts as confirmed while that volume may still write.
    pub fn holds(&self) -> watch::Receiver<VolumeHolds> {
        self.shared.holds.subscribe()
    }

    /// The status of the volume behind a mount, or `None` if it does not belong to the dataset.
    pub fn volume_status(&self, dataset: DatasetName<'_>, mount: &MountLine) -> Option<VolumeStatus> {
        let staged = self.shared.staged();
        let ours = staged.values().find(|Staged { volume, .. }| match volume.backing {
            Backing::Socket => mount.root.ends_with(&format!("/{}/mount", volume.dataset.uid)),
            _ => volume.source() == mount.source,
        })?;
        let (namespace, name) = dataset;
        let is_same_dataset = ours.volume.dataset() == format!("{namespace}/{name}");
        is_same_dataset.then(|| ours.volume_status.borrow().clone())
    }

    /// Whether a staged volume uses the mount with this id.
    pub fn has_mount(&self, id: &str) -> bool {
        self.shared.has_mount(id)
    }

    /// The datasets that pods on this machine have mounted.
    pub(crate) fn datasets(&self) -> Vec<DatasetKey> {
        self.shared.staged().values().map(|staged| staged.volume.dataset.clone()).collect()
    }

    /// Watches for changes of [`Self::datasets`].
    pub(crate) fn watch_staged(&self) -> watch::Receiver<()> {
        self.shared.changed.subscribe()
    }

    /// Whether the dataset is assigned to this cluster.
    pub fn has(&self, dataset: DatasetName<'_>) -> bool {
        self.shared.find(dataset).is_some()
    }

    /// The root hashes of the versions of this dataset that running pods keep reading, even if the assignment no longer
    /// has them.
    ///
    /// Those are the versions of pinned volumes and, if the cache now has only pinned versions, the versions that
    /// other volumes still show.
    pub(crate) fn fixed_roots(&self, work: &CacheWork) -> Vec<Root> {
        let fixed = |volume: &Volume| match (&volume.pin, self.shared.mounts.shown(&volume.mount)) {
            (Some(pin), _) => Some(pin.root),
            (None, Some(MountContent::Version(shown))) if work.only_pinned => Some(shown.root),
            _ => None,
        };
        let staged = self.shared.staged();
        staged
            .values()
            .map(|staged| &staged.volume)
            .filter(|volume| volume.dataset == work.dataset)
            .filter_map(fixed)
            .collect()
    }

    /// Waits until no volume uses the dataset with this uid.
    pub async fn until_unused(&self, uid: &str) {
        let mut changed = self.watch_staged();
        while self.shared.staged().values().any(|staged| staged.volume.dataset.uid == uid) {
            // Cannot fail: `self` owns the sender.
            let _ = changed.changed().await;
        }
    }

    /// Persists the staged volumes plus `new`.
    async fn persist_staged(&self, new: Option<&Volume>) -> Result<(), Error> {
        let all: Vec<Volume> = self.shared.staged().values().map(|staged| &staged.volume).chain(new).cloned().collect();
        let file = self.shared.file.clone();
        let write = move || {
            let text = json::encode(&all).map_err(|source| Error::Json { file: file.display().to_string(), source })?;
            files::write_public(&file, &text).map_err(Error::File)
        };
        fluvial_runtime::spawn_blocking(write).await.map_err(|_| Error::Ending)?
    }

    /// Waits for the background tasks to exit after cancellation.
    pub async fn ended(&self) {
        self.shared.tasks.close();
        self.shared.tasks.wait().await;
    }
}

impl Shared {
    fn staged(&self) -> MutexGuard<'_, BTreeMap<PathBuf, Staged>> {
        self.staged.locked()
    }

    fn has_mount(&self, id: &str) -> bool {
        self.staged().values().any(|staged| staged.volume.mount == id)
    }

    /// Finds the cache assignment that serves `NAME` or `NAME@REF` to new pods, with the resolved version for `@REF`.
    ///
    /// `None` if the cluster lacks the dataset or that version, or if a plain `NAME` is asked of a cache that has only
    /// pinned versions.
    fn find(&self, (namespace, name): DatasetName<'_>) -> Option<(CacheWork, Option<Pin>)> {
        let (name, reference) = split_reference(name);
        let (work, _) = self.cache_work(&self.ledger.cached_dataset(namespace, name)?)?;
        match reference {
            Some(reference) => Pin::new(&work, reference).map(|pin| (work, Some(pin))),
            None => (!work.only_pinned).then_some((work, None)),
        }
    }

    /// The version that a pod gets if it starts now.
    fn current_version(&self, dataset: &DatasetKey) -> Option<Pin> {
        Pin::current(&self.cache_work(dataset)?.0)
    }

    /// The dataset's current or most recent cache work, with its secrets.
    fn cache_work(&self, dataset: &DatasetKey) -> Option<(CacheWork, Secrets)> {
        match self.ledger.assignment(&dataset.cache_id())? {
            Assignment { work: Work::Cache(cache), secrets, .. } => Some((cache, secrets)),
            _ => None,
        }
    }
}
