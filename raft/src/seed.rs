//! ② Bootstraps a cluster's first node from existing data, for restoring a hub.
//!
//! The directory looks as if the node had taken a snapshot after its first log entry: a catalog, its snapshot and a
//! purged log. Nodes that join later receive the snapshot.
//!
//! Invariants: all data has one revision and no earlier history, so old watchers must relist; the marker is written
//! last, so an unmarked directory is incomplete.
//!
//! Deliberately absent: the meaning and origin of the data.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use fluvial_base::store::Revision;
use fluvial_base::table::Projection;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::{BasicNode, Membership};
use rusqlite::{Connection, params};

use crate::catalog::machine::file_name;
use crate::catalog::position::Position;
use crate::catalog::schema::{self, replace_rows, write_state};
use crate::catalog::shutdown_checksum;
use crate::catalog::snapshot::{self, Snapshots};
use crate::database::signed;
use crate::log::{self, LogError};
use crate::marker::{self, MarkerError};
use crate::store::{StoreError, check_key};
use crate::types::{LogId, StoredMembership, Vote};

/// The log index of the seeded data. It follows the entry that makes this node the only member.
const INDEX: u64 = 1;
/// Rows per transaction: enough to amortise the commit while keeping the write-ahead log small.
const ROWS_PER_TXN: u64 = 10_000;
/// The generation of the first catalog.
const GENERATION: u64 = 1;

/// Settings of a node that starts with existing data.
#[derive(Debug, Clone)]
pub struct Seed {
    /// The store's data directory, which must be missing or empty.
    pub dir: PathBuf,
    /// An id that was never used before.
    pub node_id: u64,
    /// The id of the new cluster.
    pub cluster_id: String,
    /// The address at which other nodes reach this node.
    pub address: String,
    /// The revision given to all keys.
    pub revision: Revision,
    pub projection: Projection,
}

/// The directory cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum SeedError {
    #[error("{dir:?} is not empty")]
    NotEmpty { dir: PathBuf },
    #[error("cannot write {path:?}")]
    Io { path: PathBuf, source: io::Error },
    #[error("cannot write the catalog {path:?}")]
    Catalog { path: PathBuf, source: rusqlite::Error },
    #[error("a key cannot be stored")]
    Key(#[source] StoreError),
    #[error("cannot write the log")]
    Log(#[from] LogError),
    #[error("the initial membership is invalid: {reason}")]
    Membership { reason: String },
    #[error("cannot write the marker in the data directory")]
    Marker(#[from] MarkerError),
}

/// A directory being seeded. If this is dropped before [`Seeding::finish`], no node will open its files.
#[derive(Debug)]
pub struct Seeding {
    seed: Seed,
    db: Connection,
    path: PathBuf,
    open_rows: u64,
}

impl Seeding {
    /// Creates the directory and an empty catalog.
    ///
    /// # Errors
    /// If the directory is not empty, or on an I/O error.
    pub fn begin(seed: Seed) -> Result<Self, SeedError> {
        let failed = |source| SeedError::Io { path: seed.dir.clone(), source };
        std::fs::create_dir_all(&seed.dir).map_err(failed)?;
        if std::fs::read_dir(&seed.dir).map_err(failed)?.next().is_some() {
            return Err(SeedError::NotEmpty { dir: seed.dir });
        }
        let path = seed.dir.join(file_name(GENERATION));
        let catalog = |source| SeedError::Catalog { path: path.clone(), source };
        let db = schema::open(&path, seed.projection).map_err(catalog)?;
        // Commits are not synced, because the file is synced once when seeding finishes.
        db.pragma_update(None, "synchronous", "OFF").map_err(catalog)?;
        db.execute_batch("BEGIN").map_err(catalog)?;
        Ok(Self { seed, db, path, open_rows: 0 })
    }

    /// Adds a new key.
    ///
    /// # Errors
    /// If the key is too long or already exists, or on an I/O error.
    pub fn put(&mut self, key: &str, value: &[u8]) -> Result<(), SeedError> {
        check_key(key).map_err(SeedError::Key)?;
        self.insert(key, value).map_err(|source| SeedError::Catalog { path: self.path.clone(), source })
    }

    /// Stores a key with its projected rows, and commits after every `ROWS_PER_TXN` keys.
    fn insert(&mut self, key: &str, value: &[u8]) -> rusqlite::Result<()> {
        let revision = signed(self.seed.revision.0);
        self.db
            .prepare_cached(
                "INSERT INTO fv_objects (key, value, create_revision, mod_revision) VALUES (?1, ?2, ?3, ?3)",
            )?
            .execute(params![key.as_bytes(), value, revision])?;
        replace_rows(&self.db, self.seed.projection, key, None, Some(value))?;
        self.open_rows += 1;
        if self.open_rows == ROWS_PER_TXN {
            self.open_rows = 0;
            self.db.execute_batch("COMMIT; BEGIN")?;
        }
        Ok(())
    }

    /// Completes and syncs the directory. A store opened on it becomes leader.
    pub fn finish(self) -> Result<(), SeedError> {
        let Self { seed, db, path, .. } = self;
        let Seed { dir, node_id, cluster_id, address, revision, .. } = seed;

        // Record that the catalog has applied one entry, committed by this node as the only voter.
        let leader = LeaderId { term: 1, node_id };
        let log_id = LogId { leader_id: leader, index: INDEX };
        let single_voter =
            Membership::new(vec![[node_id].into()], BTreeMap::from([(node_id, BasicNode::new(address))]))
                .map_err(|error| SeedError::Membership { reason: format!("{error:?}") })?;
        let position = Position {
            revision: revision.0,
            compacted: revision.0,
            applied: Some(log_id),
            membership: StoredMembership::new(Some(log_id), single_voter),
        };
        let catalog_error = |source| SeedError::Catalog { path: path.clone(), source };
        write_state(&db, &position.encode()).map_err(catalog_error)?;
        db.execute_batch("COMMIT").map_err(catalog_error)?;
        // Checkpoint, because only the main file is synced.
        db.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |_| Ok(())).map_err(catalog_error)?;
        sync(&path)?;

        // Write the snapshot, the catalog's checksum and the log. The marker comes last, as it declares them complete.
        let io_error = |source| SeedError::Io { path: dir.clone(), source };
        let snapshots = Snapshots::open(&dir, u64::MAX).map_err(io_error)?;
        snapshot::build(&db, &snapshots).map_err(io_error)?;
        db.close().map_err(|(_, source)| catalog_error(source))?;
        shutdown_checksum::write_checksum(&path).map_err(io_error)?;
        log::seed(&dir.join(LOG), &Vote { leader_id: leader, committed: true }, log_id)?;
        marker::write(&dir, node_id, &cluster_id)?;
        marker::sync_dir(&dir).map_err(io_error)
    }
}

/// Syncs the file at `path` to disk.
fn sync(path: &Path) -> Result<(), SeedError> {
    let failed = |source| SeedError::Io { path: path.to_owned(), source };
    File::open(path).and_then(|file| file.sync_all()).map_err(failed)
}

/// The log's name in a node's directory.
pub const LOG: &str = "log.db";
