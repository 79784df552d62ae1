//! An open repository: listing its snapshots, applying retention and checking it. All calls block.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::incarnation::Incarnation;
use fluvial_base::manifest::Totals;
use fluvial_stores::access::location::Location;
use fluvial_stores::error::TransferError;
use jiff::Timestamp;
use rustic_core::repofile::{SnapshotFile, SnapshotId};
use rustic_core::{
    CheckOptions, ConfigOptions, Credentials, ErrorKind, KeepOptions, KeyOptions, OpenStatus, PruneOptions,
    RepositoryBackends, RepositoryOptions, jiff as library_time,
};
use secrecy::{ExposeSecret, SecretString};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio_util::sync::CancellationToken;

use crate::BackupError;
use crate::backend::Backend;
use crate::cipher::{Cipher, file_name};
use crate::entry::{Dataset, Entry, INCOMPLETE_TAG, maker};
use crate::files::{Files, Folder, RepositoryPath};
use crate::lock::Lock;
use crate::stop::Stop;
use crate::tree::Indexed;

/// Maximum snapshots to report, newest first, so that they fit in a status.
const MAX_SNAPSHOTS: usize = 200;
/// Maximum problems that a check reports.
const MAX_PROBLEMS: usize = 20;
/// How many times [`retry_if_index_in_use`] repeats a check that has panicked.
const CHECK_RETRIES: usize = 4;
/// The size of the packs that pruning writes in a small repository, the same as restic's.
const PACK: u64 = 16 << 20;
/// The size of the packs that pruning writes in a large repository. It is limited because each pack is held in memory
/// while it is written.
const MAX_PACK: u64 = 64 << 20;
/// The zstd level. Higher levels cost more time than they save in I/O.
const COMPRESSION: i32 = 1;

/// A repository's location and password.
#[derive(Debug, Clone)]
pub struct Target {
    /// The directory or prefix that is the repository.
    pub location: Location,
    /// The repository's password.
    pub password: SecretString,
    /// The text of the password's file, including surrounding whitespace. It is a fallback for opening a repository
    /// that `password` does not open. A new repository never uses it.
    pub untrimmed_password: Option<SecretString>,
}

/// The per-dataset snapshot retention policy. With no rules set, everything is kept.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Retention {
    /// Keep this many of the newest snapshots.
    pub last: Option<u32>,
    /// Keep one snapshot for each of this many recent hours that have any.
    pub hourly: Option<u32>,
    /// Keep one snapshot for each of this many recent days that have any.
    pub daily: Option<u32>,
    /// Keep one snapshot for each of this many recent weeks that have any.
    pub weekly: Option<u32>,
    /// Keep one snapshot for each of this many recent months that have any.
    pub monthly: Option<u32>,
    /// Keep one snapshot for each of this many recent years that have any.
    pub yearly: Option<u32>,
    /// Keep all snapshots within this duration of the newest.
    pub within: Option<jiff::SignedDuration>,
}

/// A summary of one snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// The snapshot's id: 64 hexadecimal digits.
    pub id: String,
    /// When the backup started.
    pub time: Timestamp,
    /// The dataset, if Fluvial wrote the snapshot.
    pub dataset: Option<Dataset>,
    /// The dataset version's manifest root, if Fluvial wrote the snapshot.
    pub root: Option<String>,
    /// The backed-up paths.
    pub paths: Vec<String>,
    /// The machine or federation that wrote the snapshot.
    pub host: String,
    /// The number of files and symlinks; 0 if unknown.
    pub files: u64,
    /// The total size of the snapshot's files.
    pub bytes: u64,
    /// The bytes that the snapshot added to the repository.
    pub added_bytes: u64,
}

impl Snapshot {
    /// Sets the root hash and the totals from the manifest of the dataset's files. They replace restic's totals, which
    /// also count Fluvial's metadata files.
    pub(crate) fn with_manifest(self, root: String, totals: Totals) -> Self {
        Self { root: Some(root), files: totals.files, bytes: totals.bytes, ..self }
    }
}

/// What a check found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Checked {
    /// The problems found, if any.
    pub problems: Vec<String>,
}

/// An open repository.
pub struct Repository {
    pub(crate) inner: rustic_core::Repository<OpenStatus>,
    pub(crate) files: Arc<Files>,
    pub(crate) stop: Stop,
    pub(crate) cipher: Cipher,
    pub(crate) store: Arc<Backend>,
}

impl Repository {
    /// Creates a repository, unless one exists that the password opens. Returns true if it was created.
    ///
    /// # Errors
    /// [`BackupError::EmptyPassword`] if there is no repository yet and the password is empty, and those of
    /// [`Self::exists`].
    pub fn create(target: &Target, handle: &Handle, cancel: CancellationToken) -> Result<bool, BackupError> {
        if Self::exists(target, handle)? {
            return Self::open(target, handle, cancel).map(|_| false);
        }
        if target.password.expose_secret().is_empty() {
            return Err(BackupError::EmptyPassword { backend: target.location.redacted() });
        }
        Self::initialize(target, handle, cancel).map(|()| true)
    }

    /// Whether the location has a repository. If not, one can be created there.
    ///
    /// # Errors
    /// [`BackupError::NotEmpty`] if it has other files instead, or a backend error.
    pub fn exists(target: &Target, handle: &Handle) -> Result<bool, BackupError> {
        let files = Files::open(&target.location, handle.clone())?;
        // Many folders have an entry named `config`.
        if files.config_size()?.is_some() && !files.list(Folder::Keys)?.is_empty() {
            return Ok(true);
        }
        match files.foreign_entry()? {
            Some(example) => Err(BackupError::NotEmpty { backend: files.backend().to_owned(), example }),
            None => Ok(false),
        }
    }

    /// Writes the key and the configuration of a new repository.
    pub(crate) fn initialize(target: &Target, handle: &Handle, cancel: CancellationToken) -> Result<(), BackupError> {
        let (files, stop, store) = open_store(target, handle, cancel)?;
        let new_repository = rustic_core::Repository::new(&options(), &backends(&store));
        let new_repository = new_repository.map_err(|error| BackupError::library("make", files.backend(), &error))?;
        files.create()?;
        let mut config = ConfigOptions::default();
        config.set_version = Some(2);
        config.set_compression = Some(COMPRESSION);
        config.set_datapack_size = PACK.to_string().parse().ok();
        config.set_datapack_size_limit = MAX_PACK.to_string().parse().ok();
        // `check` and restore already verify the data; verifying each blob on write would cost a third more.
        config.set_extra_verify = Some(false);
        let mut key_options = KeyOptions::default();
        key_options.hostname = Some("fluvial".to_owned());
        key_options.with_created = true;
        let init_result =
            new_repository.init(&Credentials::password(target.password.expose_secret()), &key_options, &config);
        let init_result = init_result.map_err(|error| BackupError::library("make", files.backend(), &error));
        stop.settle(init_result)?;
        Ok(())
    }

    /// Opens a repository with the target's password, and checks that its format is supported.
    ///
    /// # Errors
    /// [`BackupError::NoRepository`], [`BackupError::WrongPassword`], [`BackupError::Version`], or a backend error.
    pub fn open(target: &Target, handle: &Handle, cancel: CancellationToken) -> Result<Self, BackupError> {
        let (files, stop, store) = open_store(target, handle, cancel)?;
        let backend = files.backend().to_owned();
        if files.config_size()?.is_none() {
            return Err(BackupError::NoRepository { backend });
        }
        let open_with = |password: &str| {
            let unopened = rustic_core::Repository::new(&options(), &backends(&store));
            unopened
                .and_then(|unopened| unopened.open(&Credentials::password(password)))
                .map_err(|error| BackupError::library("open", &backend, &error))
        };
        // Try the password. If it is wrong, try the text of its file, first without and then with the final line
        // breaks.
        let derivation_permit = wait_for_key_derivation(handle);
        let mut open_result = open_with(target.password.expose_secret());
        let file_texts = target.untrimmed_password.iter().map(ExposeSecret::expose_secret);
        for password in file_texts.flat_map(|text| [text.trim_end_matches(['\n', '\r']), text]) {
            if matches!(open_result, Err(BackupError::WrongPassword { .. })) {
                open_result = open_with(password);
            }
        }
        drop(derivation_permit);
        let inner = stop.settle(open_result)?;
        let version = inner.config().version;
        if !(1..=2).contains(&version) {
            return Err(BackupError::Version { backend, version });
        }
        let cipher = Cipher::new(&inner.key()).ok_or(BackupError::Damaged { backend, what: "its key".to_owned() })?;
        Ok(Self { inner, files, stop, cipher, store })
    }

    fn backend(&self) -> &str {
        self.files.backend()
    }

    /// Converts the result of the `rustic_core` call `op`. A backend error or cancellation recorded in `stop` takes
    /// precedence, even over success.
    pub(crate) fn convert_error<T>(
        &self,
        op: &'static str,
        result: rustic_core::RusticResult<T>,
    ) -> Result<T, BackupError> {
        self.stop.settle(result.map_err(|error| BackupError::library(op, self.backend(), &error)))
    }

    pub(crate) fn lock(&self, exclusive: bool) -> Result<Lock, BackupError> {
        let lock = Lock::take(self.files.clone(), self.cipher.clone(), exclusive, self.stop.clone())?;
        self.store.rely_on(&lock);
        Ok(lock)
    }

    /// Takes a shared lock for work that only reads. Returns `None` if the lock cannot be written, as on a full or
    /// write-protected disk.
    ///
    /// The work then runs without a lock. A concurrent prune can make it fail, but cannot make it read wrong data.
    pub(crate) fn lock_to_read(&self) -> Result<Option<Lock>, BackupError> {
        match self.lock(false) {
            Err(BackupError::Transfer(
                TransferError::ReadOnly { .. } | TransferError::NoSpace { .. } | TransferError::Denied { .. },
            )) => Ok(None),
            taken => taken.map(Some),
        }
    }

    /// Runs `work` under a shared lock, or an exclusive one if `exclusive`.
    pub fn locked<T>(&self, exclusive: bool, work: impl FnOnce() -> T) -> Result<T, BackupError> {
        let lock = self.lock(exclusive)?;
        let done = work();
        drop(lock);
        Ok(done)
    }

    /// Loads the index, for reading contents.
    pub(crate) fn indexed(&self) -> Result<Arc<Indexed>, BackupError> {
        // `to_indexed` consumes its repository, so open a second one. The master key avoids deriving a key again.
        let reopened = rustic_core::Repository::new(&options(), &backends(&self.store));
        let reopened = reopened.and_then(|unopened| unopened.open(&Credentials::Masterkey(self.inner.key())));
        self.convert_error("read the index", reopened.and_then(|open| open.to_indexed())).map(Arc::new)
    }

    /// The most recent snapshots, newest first, and the total number of snapshots.
    pub fn snapshots(&self) -> Result<(Vec<Snapshot>, usize), BackupError> {
        let mut snapshots = self.all()?;
        snapshots.sort_by(|a, b| b.time.cmp(&a.time).then_with(|| a.id.cmp(&b.id)));
        let total_count = snapshots.len();
        snapshots.truncate(MAX_SNAPSHOTS);
        // Loading the index is slow, and only Fluvial's snapshots have an entry to read with it.
        let has_entries = snapshots.iter().any(|snapshot| Dataset::of_tags(&snapshot.tags).is_some());
        let indexed = if has_entries { Some(self.indexed()?) } else { None };
        let describe = |snapshot: &SnapshotFile| {
            let summary = summarize(snapshot);
            let (Some(indexed), Some(dataset)) = (&indexed, &summary.dataset) else { return summary };
            match entry(indexed, snapshot, dataset, self.backend()) {
                Ok(Some(entry)) => summary.with_manifest(entry.root, entry.totals),
                // An unreadable snapshot is listed without its root; `check` reports the cause.
                Ok(None) | Err(_) => summary,
            }
        };
        Ok((snapshots.iter().map(describe).collect(), total_count))
    }

    /// Writes a snapshot whose trees and contents are durable, and returns it with its id.
    pub(crate) fn commit(&self, mut snapshot: SnapshotFile) -> Result<SnapshotFile, BackupError> {
        self.stop.settle(self.store.confirm_lock())?;
        let encrypted = self.cipher.encrypt_json(&snapshot, None);
        let name = file_name(&encrypted);
        snapshot.id = self.convert_error("write the snapshot", name.parse())?;
        let path = RepositoryPath::In(Folder::Snapshots, &name);
        self.files.write(path, &[encrypted.into()])?;
        // The machine may have slept between the check and the write.
        if let Err(error) = self.store.confirm_lock() {
            self.files.remove(path)?;
            return Err(error);
        }
        Ok(snapshot)
    }

    /// All snapshots. Fails if one cannot be read.
    fn all(&self) -> Result<Vec<SnapshotFile>, BackupError> {
        let (snapshots, damage) = self.readable()?;
        damage.map_or(Ok(snapshots), Err)
    }

    /// Reads all snapshots, skipping damaged ones. Returns them and, if any was skipped, an error that names one of
    /// those.
    pub(crate) fn readable(&self) -> Result<(Vec<SnapshotFile>, Option<BackupError>), BackupError> {
        const OP: &str = "list snapshots";
        // First try `rustic_core`'s parallel read. It gives up at a damaged snapshot without naming it, so in that case
        // the snapshots are read one by one below.
        match self.convert_error(OP, self.inner.get_all_snapshots()) {
            Err(BackupError::Damaged { .. }) => {}
            result => return Ok((result?, None)),
        }
        let mut snapshots = Vec::new();
        let mut damage = None;
        for id in self.convert_error(OP, self.inner.list::<SnapshotId>())? {
            let name = id.to_hex();
            match self.convert_error(OP, self.inner.get_snapshots(&[name.as_str()])) {
                Err(BackupError::Damaged { backend, .. }) => {
                    let what = format!("snapshots/{} cannot be read; put it back, or remove it", name.as_str());
                    damage = Some(BackupError::Damaged { backend, what });
                }
                result => snapshots.extend(result?),
            }
        }
        Ok((snapshots, damage))
    }

    /// Finds a snapshot by id prefix or by `latest`. `latest` is the dataset's newest snapshot or, if it has none, the
    /// newest that Fluvial did not write. For a namespace name in `incarnations`, only the snapshots made by that
    /// incarnation of the namespace count.
    ///
    /// # Errors
    /// [`BackupError::NoSnapshot`], [`BackupError::Ambiguous`].
    pub(crate) fn find(
        &self,
        wanted: &str,
        dataset: &Dataset,
        incarnations: &BTreeMap<String, Incarnation>,
    ) -> Result<SnapshotFile, BackupError> {
        let backend = self.backend().to_owned();
        let wanted_text = wanted.to_owned();
        let (mut candidates, damage) = self.readable()?;
        let has_wanted_id =
            |snapshot: &SnapshotFile| !wanted.is_empty() && snapshot.id.to_hex().as_str().starts_with(wanted);
        // A damaged snapshot could be the wanted one, so fail unless a readable id matches. No id matches `latest`.
        if let Some(damage) = damage
            && !candidates.iter().any(has_wanted_id)
        {
            return Err(damage);
        }
        let is_of_dataset = |snapshot: &SnapshotFile| Dataset::of_tags(&snapshot.tags).as_ref() == Some(dataset);
        let dataset_has_snapshots = candidates.iter().any(is_of_dataset);

        // Drop the snapshots that another namespace of the same name has made.
        candidates.retain(|snapshot| {
            let incarnation = Dataset::of_tags(&snapshot.tags).and_then(|owner| incarnations.get(&owner.namespace));
            incarnation.is_none_or(|incarnation| owns(incarnation, snapshot))
        });
        let hint = if incarnations.is_empty() {
            ""
        } else {
            "; only an administrator can restore those of an earlier namespace or fleet"
        };
        if wanted == "latest" {
            // `latest` never selects another dataset's snapshot.
            candidates.retain(|snapshot| {
                if dataset_has_snapshots { is_of_dataset(snapshot) } else { Dataset::of_tags(&snapshot.tags).is_none() }
            });
            let description = format!("of {}/{}{hint}", dataset.namespace, dataset.name);
            return candidates
                .into_iter()
                .max_by(|a, b| a.time.cmp(&b.time))
                .ok_or(BackupError::NoSnapshot { backend, wanted: description });
        }
        candidates.retain(has_wanted_id);
        match candidates.len() {
            0 => Err(BackupError::NoSnapshot { backend, wanted: wanted_text + hint }),
            1 => Ok(candidates.remove(0)),
            _ => Err(BackupError::Ambiguous { backend, wanted: wanted_text }),
        }
    }

    /// Applies retention to the dataset `only`, or to every dataset if that is `None`, and deletes unreferenced data.
    /// Snapshots that Fluvial did not write are kept. Returns the number of snapshots removed.
    ///
    /// # Errors
    /// [`BackupError::Locked`] if the repository is in use.
    pub fn prune(&self, retention: &Retention, only: Option<&Dataset>) -> Result<usize, BackupError> {
        let exclusive = true;
        let _lock = self.lock(exclusive)?;
        // Find the snapshots that retention does not keep, separately for each dataset.
        let mut expired_ids = Vec::new();
        if let Some(keep_rules) = keep_options(retention) {
            let mut snapshots_by_dataset: BTreeMap<Dataset, Vec<SnapshotFile>> = BTreeMap::new();
            for snapshot in self.all()? {
                if let Some(dataset) =
                    Dataset::of_tags(&snapshot.tags).filter(|dataset| only.is_none_or(|only| only == dataset))
                {
                    snapshots_by_dataset.entry(dataset).or_default().push(snapshot);
                }
            }
            for snapshots in snapshots_by_dataset.into_values().flat_map(by_maker) {
                expired_ids.extend(self.convert_error("apply retention", expired(&keep_rules, &snapshots))?);
            }
        }
        // The lock is exclusive, so unused packs can be deleted immediately.
        let mut options = PruneOptions::default();
        options.instant_delete = true;
        // Plan before deleting any snapshot, because planning fails if a remaining snapshot lacks data.
        options.ignore_snaps.clone_from(&expired_ids);
        let plan = self.convert_error("plan pruning", self.inner.prune_plan(&options))?;
        if !expired_ids.is_empty() {
            self.convert_error("forget snapshots", self.inner.delete_snapshots(&expired_ids))?;
        }
        self.convert_error("prune", self.inner.prune(&options, plan))?;
        // Every writer holds a lock, so whatever is unfinished now was left by a process that has died.
        self.store.confirm_lock()?;
        self.files.remove_unfinished()?;
        Ok(expired_ids.len())
    }

    /// Checks that all referenced data exists and, with `read_data`, is intact.
    ///
    /// # Errors
    /// If the check cannot run. Corruption is returned as a result, not an error.
    pub fn check(&self, read_data: bool) -> Result<Checked, BackupError> {
        let _shared_lock = self.lock_to_read()?;
        let mut options = CheckOptions::default();
        options.read_data = read_data;
        let results = match retry_if_index_in_use(|| self.inner.check(options)) {
            Ok(results) => results,
            Err(error) => {
                // A file is too corrupt to parse, which is a finding. But if the storage has failed, `settle` returns
                // that error instead.
                let what = error.display_log();
                return self.stop.settle(Ok(Checked { problems: vec![what] }));
            }
        };
        let errors = results.0.iter().filter(|(level, _)| format!("{level:?}") == "Error");
        let mut problems: Vec<String> = errors.map(|(_, problem)| in_one_line(&problem.to_string())).collect();
        match self.stop.take() {
            // Missing data is a finding, not a failure of the check.
            Some(BackupError::Damaged { what, .. }) => problems.push(what),
            Some(error) => return Err(error),
            None => {}
        }
        let omitted_count = problems.len().saturating_sub(MAX_PROBLEMS);
        problems.truncate(MAX_PROBLEMS);
        if omitted_count > 0 {
            problems.push(format!("and {omitted_count} more"));
        }
        Ok(Checked { problems })
    }
}

/// Shortens a problem from `rustic_core`'s check to one line. Drops the long report about the cause, and the repair
/// advice, which refers to a program that our users do not have.
fn in_one_line(problem: &str) -> String {
    let line = problem.lines().next().unwrap_or_default().replace(" marked to-delete: false", "");
    let line = line.split(" To repair:").next().unwrap_or_default();
    match line.split_once(" : `rustic_core`") {
        Some((what, _)) if line.contains(&ErrorKind::Cryptography.to_string()) => {
            format!("{what}: the data cannot be decrypted")
        }
        Some((what, _)) => what.to_owned(),
        None => line.trim_end_matches(['.', '!']).to_owned(),
    }
}

/// Repeats a check that hit a race in `rustic_core` 0.13. Before reading data, the library gives its tree loaders 100
/// ms to exit, and panics if a busy machine takes longer. A check changes nothing, so repeating it is safe.
fn retry_if_index_in_use<T>(mut check: impl FnMut() -> T) -> T {
    for _ in 0..CHECK_RETRIES {
        match catch_unwind(AssertUnwindSafe(&mut check)) {
            Ok(result) => return result,
            Err(panic) if panic.downcast_ref::<String>().is_some_and(|text| text.starts_with("index still in use")) => {
            }
            Err(panic) => resume_unwind(panic),
        }
    }
    check()
}

/// Waits for the process-wide permit to derive a key from a password, which takes 128 MiB.
///
/// Returns `None` after ten seconds, and the caller proceeds without the permit: its holder also reads from a store,
/// and a store that hangs must not block other repositories.
fn wait_for_key_derivation(handle: &Handle) -> Option<SemaphorePermit<'static>> {
    const LONGEST_WAIT: Duration = Duration::from_secs(10);
    static TURN: Semaphore = Semaphore::const_new(1);
    handle.block_on(async { tokio::time::timeout(LONGEST_WAIT, TURN.acquire()).await.ok()?.ok() })
}

fn backends(store: &Arc<Backend>) -> RepositoryBackends {
    RepositoryBackends::new(store.clone(), None)
}

/// Sets up access to a repository's location without contacting it. Returns its files, the stop signal of the
/// operation, and the `rustic_core` backend that uses both.
fn open_store(
    target: &Target,
    handle: &Handle,
    cancel: CancellationToken,
) -> Result<(Arc<Files>, Stop, Arc<Backend>), BackupError> {
    let files = Arc::new(Files::open(&target.location, handle.clone())?);
    let stop = Stop::new(cancel);
    let backend = Backend::new(files.clone(), stop.clone());
    Ok((files, stop, Arc::new(backend)))
}

fn options() -> RepositoryOptions {
    RepositoryOptions::default().no_cache(true)
}

/// Converts restic's snapshot file to a [`Snapshot`]. Leaves `root` unset, because only the snapshot's [`Entry`] has
/// it.
pub(crate) fn summarize(snapshot: &SnapshotFile) -> Snapshot {
    let summary = snapshot.summary.clone().unwrap_or_default();
    let dataset = Dataset::of_tags(&snapshot.tags);
    // Do not count the entry and digest files.
    let metadata_files = if dataset.is_some() { 2 } else { 0 };
    Snapshot {
        id: snapshot.id.to_hex().as_str().to_owned(),
        time: Timestamp::from_nanosecond(snapshot.time.timestamp().as_nanosecond()).unwrap_or_default(),
        dataset,
        root: None,
        paths: snapshot.paths.iter().cloned().collect(),
        host: snapshot.hostname.clone(),
        files: summary.total_files_processed.saturating_sub(metadata_files),
        bytes: summary.total_bytes_processed,
        added_bytes: summary.data_added_packed,
    }
}

/// Reads a snapshot's dataset metadata ([`Entry`]), if it has any.
pub(crate) fn entry(
    indexed: &Indexed,
    snapshot: &SnapshotFile,
    dataset: &Dataset,
    backend: &str,
) -> Result<Option<Entry>, BackupError> {
    let Ok(node) = indexed.node_from_path(snapshot.tree, &dataset.catalog().join("dataset.json")) else {
        return Ok(None);
    };
    let mut json = Vec::new();
    let dump_result = indexed.dump(&node, &mut json);
    dump_result.map_err(|error| BackupError::library("read the entry of a snapshot", backend, &error))?;
    let damaged = |error: serde_json::Error| BackupError::Damaged {
        backend: backend.to_owned(),
        what: format!("the entry of snapshot {}: {error}", snapshot.id),
    };
    serde_json::from_slice(&json).map(Some).map_err(damaged)
}

/// Whether the snapshot was made by this very namespace, and not by another one of the same name.
pub(crate) fn owns(namespace: &Incarnation, snapshot: &SnapshotFile) -> bool {
    namespace.owns(maker(&snapshot.tags).as_ref(), summarize(snapshot).time)
}

/// Groups the snapshots of one dataset name by the namespace that made them. Retention applies to each group, so a
/// recreated namespace's backups never displace those of the earlier namespace with that name.
fn by_maker(snapshots: Vec<SnapshotFile>) -> Vec<Vec<SnapshotFile>> {
    let makers: BTreeSet<Incarnation> = snapshots.iter().filter_map(|snapshot| maker(&snapshot.tags)).collect();
    let mut groups: BTreeMap<_, Vec<SnapshotFile>> = BTreeMap::new();
    for snapshot in snapshots {
        // An old snapshot has no tag for its maker, so several makers may match. It goes to the last of them.
        groups.entry(makers.iter().rfind(|incarnation| owns(incarnation, &snapshot))).or_default().push(snapshot);
    }
    groups.into_values().collect()
}

/// The snapshots of one dataset that retention does not keep. An incomplete snapshot never displaces a complete one.
fn expired(keep_rules: &KeepOptions, dataset_snapshots: &[SnapshotFile]) -> rustic_core::RusticResult<Vec<SnapshotId>> {
    let complete_snapshots: Vec<_> =
        dataset_snapshots.iter().filter(|snapshot| !snapshot.tags.contains(INCOMPLETE_TAG)).cloned().collect();
    // Also keep the snapshot with the most files since the last complete one. If one file always fails, no snapshot is
    // complete, and a run in which every file fails must not displace the better ones.
    let last_complete_time = complete_snapshots.iter().map(|snapshot| &snapshot.time).max();
    let later_snapshots = dataset_snapshots.iter().filter(|snapshot| Some(&snapshot.time) > last_complete_time);
    let fullest_snapshot =
        later_snapshots.max_by_key(|snapshot| (summarize(snapshot).files, snapshot.time.timestamp()));
    let mut kept_ids = BTreeSet::from_iter(fullest_snapshot.map(|snapshot| snapshot.id));
    // Apply the rules to the complete snapshots alone and to all snapshots, and keep what either run keeps.
    let now = library_time::Zoned::now();
    for snapshots in
        [complete_snapshots, dataset_snapshots.to_vec()].into_iter().filter(|snapshots| !snapshots.is_empty())
    {
        kept_ids.extend(
            keep_rules
                .apply(snapshots, &now)?
                .into_iter()
                .filter(|verdict| verdict.keep)
                .map(|verdict| verdict.snapshot.id),
        );
    }
    Ok(dataset_snapshots.iter().map(|snapshot| snapshot.id).filter(|id| !kept_ids.contains(id)).collect())
}

/// Converts a retention policy for `rustic_core`, or returns `None` if everything is kept.
fn keep_options(retention: &Retention) -> Option<KeepOptions> {
    if *retention == Retention::default() {
        return None;
    }
    let number = |n: Option<u32>| n.map(|n| i32::try_from(n).unwrap_or(i32::MAX));
    let mut keep = KeepOptions::default();
    keep.keep_last = number(retention.last);
    keep.keep_hourly = number(retention.hourly);
    keep.keep_daily = number(retention.daily);
    keep.keep_weekly = number(retention.weekly);
    keep.keep_monthly = number(retention.monthly);
    keep.keep_yearly = number(retention.yearly);
    keep.keep_within = retention.within.and_then(|within| library_time::Span::new().try_seconds(within.as_secs()).ok());
    Some(keep)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs a check that panics `panics` times, and returns whether it succeeded and how often it ran.
    fn run(message: &str, panics: usize) -> (bool, usize) {
        let mut runs = 0;
        let check = || {
            runs += 1;
            assert!(runs > panics, "{message}");
        };
        (catch_unwind(AssertUnwindSafe(|| retry_if_index_in_use(check))).is_ok(), runs)
    }

    #[test]
    fn check_is_repeated_only_while_its_index_is_in_use() {
        assert_eq!(run("index still in use: Index(..)", 2), (true, 3));
        assert_eq!(run("index still in use: Index(..)", usize::MAX), (false, CHECK_RETRIES + 1));
        assert_eq!(run("another bug", 1), (false, 1));
    }
}
