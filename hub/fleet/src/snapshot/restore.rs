//! Builds the data directory of a new fleet's first hub from the snapshot of a lost fleet.
//!
//! | item | after the restore |
//! |---|---|
//! | CA, data key | the snapshot's, so agents, users and Secrets keep working |
//! | cluster id | new, so the lost cluster's hubs cannot participate |
//! | hub id | the time in seconds, above every id ever allocated |
//! | revision | the time in microseconds, at least 10⁹ above the snapshot's; every object gets it |
//! | epoch | the time in milliseconds, above the snapshot's; agents reject hubs of an earlier epoch |
//! | key rotations | a CA rotation continues if the next CA was active; others are discarded |
//! | hubs, join tokens | dropped; hubs below the new id are denied |
//! | datasets, repositories, assignments | changed by [`restored`], so that outdated state causes no write or pruning |
//!
//! The timestamps exceed the old counters because no counter grows as fast as its clock: there are far fewer than a
//! million transactions a second. This also holds when the same snapshot is restored twice.
//!
//! Invariants: the directory appears atomically, by one rename; the whole file is verified before anything is created.
//!
//! Deliberately absent: checking that the old hubs are really gone.

use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use fluvial_base::store::{ASSIGNMENTS, Revision};
use fluvial_blocks::Batch;
use fluvial_certs::authority::{Authority, LEAF_LIFETIME};
use fluvial_hub_core::clock::{Clock as _, SystemClock, fresh_uid};
use fluvial_hub_core::revocations::{HUBS_BELOW, hubs_below};
use fluvial_hub_core::vault::key_id;
use fluvial_kinds::answers::keys::SharedKey;
use fluvial_kinds::catalog::PROJECTION;
use fluvial_kinds::kinds::data::backuprepository::BackupRepository;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::fleet::jointoken::JoinToken;
use fluvial_kinds::resource::Resource as _;
use fluvial_model::fleet::restored;
use fluvial_model::fleet::rotation::{Phase, Rotation};
use fluvial_proto::v1;
use fluvial_proto::v1::snapshot_record::Record;
use fluvial_raft::{Seed, Seeding};
use jiff::{SignedDuration, Timestamp};
use secrecy::SecretString;
use serde_json::Value;
use zeroize::Zeroizing;

use super::error::SnapshotError;
use super::format::{Contents, Reader, inspect};
use crate::address::advertised;
use crate::blocks::{Blocks, verify};
use crate::data_dir::{DataDirectory, HubRecord};
use crate::error::RunError;
use crate::hub_registry::{AdmittedHub, HUBS, NEXT_HUB_KEY, hub_key};
use crate::keys::{KEY_IDS, KEY_REPORTS, key_id_key, own_certificate, rotation_key};
use crate::recovery::{RECOVERY_KEY, Recovery};
use crate::sessions::EPOCH_KEY;

/// How far the restored revision at least exceeds the snapshot's, even if the clock is wrong. It covers a day of 10,000
/// writes a second after the snapshot.
const MIN_REVISION_JUMP: u64 = 1_000_000_000;

/// How to restore a hub.
#[derive(Debug)]
pub struct RestoreOptions {
    pub file: PathBuf,
    pub password: SecretString,
    /// A directory that does not exist, or is empty.
    pub data_dir: PathBuf,
    pub listen: SocketAddr,
    /// The advertised `host:port`; defaults to the listen address.
    pub advertise: Option<String>,
    /// Grace period from the hub's first start, during which agents keep data unknown to the hub.
    pub settle: Duration,
}

/// What was restored.
#[derive(Debug, Clone)]
pub struct RestoreReport {
    pub record: HubRecord,
    pub contents: Contents,
    pub revision: u64,
    pub epoch: u64,
}

/// Creates the first hub of a new fleet from a snapshot.
///
/// # Errors
/// An incomplete file, a wrong password, a non-empty directory or an I/O error. Nothing is created in that case.
pub fn restore(options: RestoreOptions) -> Result<RestoreReport, SnapshotError> {
    let advertise = advertised(options.advertise.clone(), options.listen)?;
    // Verify the file and the password before creating anything.
    let contents = inspect(&options.file)?;
    let key = contents.header.key.derive(&options.password)?;
    let mut reader = Reader::open(&options.file, &contents, &key)?;
    let Some(Record::Keys(keys)) = reader.record()? else {
        return Err(SnapshotError::damaged("it does not begin with its keys"));
    };
    let target = &options.data_dir;
    let write_failed = |source| SnapshotError::Write { path: target.clone(), source };
    if target.exists() && std::fs::read_dir(target).map_err(write_failed)?.next().is_some() {
        return Err(SnapshotError::Taken { path: target.clone() });
    }
    // Build the hub in a temporary directory beside the target, and then rename that into place. The temporary
    // directory is removed on failure.
    let parent = target.parent().filter(|path| !path.as_os_str().is_empty()).unwrap_or(Path::new("."));
    std::fs::create_dir_all(parent).map_err(write_failed)?;
    let staging = tempfile::Builder::new().prefix(".fluvial-restore-").tempdir_in(parent).map_err(write_failed)?;
    let restored = Restoring::begin(&contents, staging.path(), advertise)?.run(&mut reader, &keys, &options)?;
    sync_all(staging.path()).map_err(write_failed)?;
    let staged_path = staging.keep();
    if let Err(source) = std::fs::rename(&staged_path, target) {
        // The rename error matters more than a cleanup failure.
        let _ = std::fs::remove_dir_all(&staged_path);
        return Err(write_failed(source));
    }
    File::open(parent).and_then(|parent| parent.sync_all()).map_err(write_failed)?;
    let RestoredHub { record, revision, epoch } = restored;
    Ok(RestoreReport { record, contents, revision, epoch })
}

/// The identity of the restored hub, and the revision and epoch that its store begins with.
struct RestoredHub {
    record: HubRecord,
    revision: u64,
    epoch: u64,
}

/// New values for the monotonic counters, above any used before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct RestoredCounters {
    revision: u64,
    epoch: u64,
    hub: u64,
}

impl RestoredCounters {
    /// Chooses the restored store's revision and epoch, and the new hub's id, from the current time. The first two
    /// exceed the snapshot's `revision` and `epoch` even if the clock is wrong.
    fn above_snapshot(revision: u64, epoch: u64, now: Timestamp) -> Self {
        let unsigned = |number: i64| u64::try_from(number).unwrap_or_default();
        Self {
            revision: unsigned(now.as_microsecond()).max(revision.saturating_add(MIN_REVISION_JUMP)),
            epoch: unsigned(now.as_millisecond()).max(epoch.saturating_add(1)),
            hub: unsigned(now.as_second()),
        }
    }
}

struct Restoring {
    above: RestoredCounters,
    now: Timestamp,
    /// The age of the snapshot.
    age: SignedDuration,
    data_dir: DataDirectory,
    cluster: String,
    advertise: String,
    seeding: Seeding,
    /// The next hub id according to the snapshot.
    next_hub: u64,
}

impl Restoring {
    /// Chooses the new counters and cluster id, and creates an empty store in the staging directory.
    fn begin(contents: &Contents, staging: &Path, advertise: String) -> Result<Self, SnapshotError> {
        let now = SystemClock.now();
        let above = RestoredCounters::above_snapshot(contents.header.revision, contents.header.epoch, now);
        let data_dir = DataDirectory::new(staging);
        let cluster = fresh_uid();
        let seed = Seed {
            dir: data_dir.store(),
            node_id: above.hub,
            cluster_id: cluster.clone(),
            address: advertise.clone(),
            revision: Revision(above.revision),
            projection: PROJECTION,
        };
        let age = now.duration_since(contents.header.created);
        Ok(Self { above, now, age, data_dir, cluster, advertise, seeding: Seeding::begin(seed)?, next_hub: 0 })
    }

    /// Writes the keys, objects and manifest blocks of the snapshot into the staging directory, and completes the hub.
    fn run(
        mut self,
        reader: &mut Reader,
        keys: &v1::SnapshotKeys,
        options: &RestoreOptions,
    ) -> Result<RestoredHub, SnapshotError> {
        let authority = Authority::from_pem(&keys.ca, &keys.ca_key.clone().into())
            .map_err(|error| SnapshotError::damaged(format!("its authority: {error}")))?;
        let data_key = keys.data_key.as_ref().try_into().map(Zeroizing::new);
        let data_key = data_key.map_err(|_| SnapshotError::damaged("its data key has the wrong length"))?;
        self.data_dir.write_authority(&authority, &keys.ca).map_err(RunError::DataDirectory)?;
        self.data_dir.write_data_key(&data_key).map_err(RunError::DataDirectory)?;
        self.seeding.put(&key_id_key(&self.cluster), key_id(&data_key).as_bytes())?;
        let blocks = Blocks::open(&self.data_dir.blocks())?;
        let mut batch = Batch::default();
        while let Some(record) = reader.record()? {
            match record {
                Record::Object(object) => self.restore_object(&object)?,
                Record::Block(block) => {
                    verify(&block.hash, &block.data)?;
                    if let Some(full) = batch.push(block.data) {
                        blocks.restore(&full)?;
                    }
                }
                Record::Keys(_) => return Err(SnapshotError::damaged("it contains a duplicate key record")),
            }
        }
        blocks.restore(&batch.blocks)?;
        drop(blocks);
        self.finish(&authority, &keys.ca, options)
    }

    /// Copies one stored object into the new store. Objects that belong to the lost hubs are left out, and datasets,
    /// repositories and assignments are adjusted for the restore.
    fn restore_object(&mut self, object: &v1::SnapshotObject) -> Result<(), SnapshotError> {
        let key = object.key.as_str();
        // The old hub id counter is only remembered, so that `finish` can check the new id against it.
        if key == NEXT_HUB_KEY {
            let number = std::str::from_utf8(&object.value).ok().and_then(|text| text.parse().ok());
            self.next_hub = number.ok_or_else(|| SnapshotError::damaged(format!("{key} holds an invalid number")))?;
            return Ok(());
        }
        let is_left_out = [EPOCH_KEY, RECOVERY_KEY, HUBS_BELOW].contains(&key)
            || key.starts_with(HUBS)
            || key.starts_with(KEY_REPORTS)
            || key.starts_with(KEY_IDS)
            // Drop a rotation of the Secret encryption key, because all Secrets in a snapshot use one key.
            || key == rotation_key(SharedKey::Secrets)
            // Drop the join tokens, because one that was used after the snapshot would become valid again.
            || key.starts_with(&JoinToken::INFO.prefix());
        if is_left_out {
            return Ok(());
        }
        if key == rotation_key(SharedKey::Authority) {
            let rotation: Rotation = serde_json::from_slice(&object.value)
                .map_err(|_| SnapshotError::damaged("its CA rotation record cannot be read"))?;
            // The snapshot has the next CA's key only if that CA was already active, so only such a rotation continues.
            // The former CA then stays trusted until it is retired.
            return if rotation.phase == Phase::Use { Ok(self.seeding.put(key, &object.value)?) } else { Ok(()) };
        }

        // Adjust the objects whose outdated state could cause writes or pruning. Some assignments are dropped.
        let epoch = self.above.epoch;
        let age = self.age;
        let is_assignment = key.starts_with(ASSIGNMENTS);
        let is_dataset = key.starts_with(&Dataset::INFO.prefix());
        let is_repository = key.starts_with(&BackupRepository::INFO.prefix());
        // An object that cannot be parsed was already broken in the store. It is copied unchanged, so that the other
        // objects can still be restored.
        let parsed = (is_assignment || is_dataset || is_repository).then(|| serde_json::from_slice(&object.value));
        let Some(Ok(mut value @ Value::Object(_))) = parsed else { return Ok(self.seeding.put(key, &object.value)?) };
        if is_dataset {
            restored::dataset(&mut value, epoch, age);
        } else if is_repository {
            restored::repository(&mut value);
        } else if !restored::assignment(&mut value) {
            return Ok(());
        }
        Ok(self.seeding.put(key, &to_json(&value)?)?)
    }

    /// Registers the new hub as the only one, denies the earlier hubs, starts the recovery, and writes the hub's
    /// certificate and record.
    fn finish(
        mut self,
        authority: &Authority,
        certificates: &str,
        options: &RestoreOptions,
    ) -> Result<RestoredHub, SnapshotError> {
        let RestoredCounters { revision, epoch, hub } = self.above;
        if self.next_hub > hub {
            return Err(SnapshotError::damaged(format!(
                "its hubs are numbered up to {}, which is ahead of this machine's clock: correct the clock",
                self.next_hub
            )));
        }
        let record = HubRecord {
            node_id: hub,
            cluster_id: self.cluster,
            listen: options.listen,
            advertise: self.advertise.clone(),
            first: false,
            separate_teams: false,
            etcd: None,
        };
        let new_hub = AdmittedHub {
            id: hub,
            address: self.advertise,
            token: String::new(),
            leaving: false,
            removal_deadline: None,
        };
        let recovery = Recovery { settle_seconds: options.settle.as_secs(), until: None };
        self.seeding.put(&hub_key(hub), &to_json(&new_hub)?)?;
        self.seeding.put(NEXT_HUB_KEY, (hub + 1).to_string().as_bytes())?;
        self.seeding.put(HUBS_BELOW, &hubs_below(hub))?;
        self.seeding.put(RECOVERY_KEY, &to_json(&recovery)?)?;
        self.seeding.put(EPOCH_KEY, epoch.to_string().as_bytes())?;
        self.seeding.finish()?;
        own_certificate::issue(&self.data_dir, authority, certificates, (&record, &[]), self.now, LEAF_LIFETIME)?;
        self.data_dir.write_record(&record).map_err(RunError::DataDirectory)?;
        Ok(RestoredHub { record, revision, epoch })
    }
}

fn to_json(value: &impl serde::Serialize) -> Result<Vec<u8>, SnapshotError> {
    serde_json::to_vec(value).map_err(|error| SnapshotError::damaged(error.to_string()))
}

/// Syncs the whole file system of `directory`. One call is faster than syncing many small files.
fn sync_all(directory: &Path) -> io::Result<()> {
    nix::unistd::syncfs(File::open(directory)?).map_err(io::Error::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_exceed_all_earlier_values_even_when_restored_twice() {
        let at = |seconds: i64| Timestamp::from_second(1_800_000_000 + seconds).unwrap();
        let first = RestoredCounters::above_snapshot(500, 1, at(0));
        assert_eq!(
            first,
            RestoredCounters { revision: 1_800_000_000_000_000, epoch: 1_800_000_000_000, hub: 1_800_000_000 }
        );
        let second = RestoredCounters::above_snapshot(500, 1, at(1));
        assert!(second.revision > first.revision && second.epoch > first.epoch && second.hub > first.hub);
        let of_the_second = RestoredCounters::above_snapshot(second.revision + 7, second.epoch, at(2));
        assert!(of_the_second.revision > second.revision + 7 && of_the_second.epoch > second.epoch);
        let wrong_clock = RestoredCounters::above_snapshot(second.revision, second.epoch, Timestamp::UNIX_EPOCH);
        assert_eq!(wrong_clock.revision, second.revision + MIN_REVISION_JUMP);
        assert_eq!(wrong_clock.epoch, second.epoch + 1);
    }
}
