//! Changes which versions of a dataset the index holds. A new version reuses the objects of identical files in the
//! other versions.

use std::collections::BTreeMap;

use bytes::Bytes;
use fluvial_base::manifest::hash::{BlockHash, Digest, Root};
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::read::walk;
use fluvial_base::manifest::{Entry, File, Selection};
use fluvial_transfer::records::blocks::BlockStore;
use rusqlite::{Connection, OptionalExtension as _, params};

use super::{Index, Object, Prepared, failed, object_of, replaced, stored};
use crate::engine::{CacheRequest, EngineError};
use crate::nodecache::config::RANGE_BYTES;

const OP: &str = "prepare";
/// The maximum number of other versions that are searched for files that a new version can reuse.
const MAX_DONORS: usize = 8;
/// A temporary table that holds the rows of `uses` from replaced versions during a transaction.
const PREVIOUS: &str = "CREATE TEMP TABLE IF NOT EXISTS previous(
  uid TEXT NOT NULL, path TEXT NOT NULL, object TEXT NOT NULL, bytes INTEGER NOT NULL, mtime INTEGER NOT NULL, digest TEXT,
  PRIMARY KEY(uid, path)) WITHOUT ROWID";

/// The settings of a version that determine its rows in the table `uses`.
#[derive(PartialEq)]
struct Selected {
    root: String,
    paths: String,
    on_demand: bool,
}

impl Selected {
    fn of(request: &CacheRequest) -> Self {
        let paths = serde_json::Value::from_iter(request.paths.iter().map(|path| path.as_str())).to_string();
        Self { root: request.root.to_string(), paths, on_demand: request.on_demand }
    }
}

/// An existing version whose objects a new version may reuse.
struct Donor {
    key: String,
    root: String,
    /// Whether the version is being replaced, so that its rows are in the table `previous`.
    is_replaced: bool,
}

impl Index {
    /// Looks up a prepared version. `path` is used only in the error message.
    pub(in crate::nodecache) fn prepared(&self, uid: &str, root: Root, path: &str) -> Result<Prepared, EngineError> {
        let read = || {
            self.connection
                .prepare_cached("SELECT uid, name FROM datasets WHERE uid IN (?1, ?1 || '@' || ?2) AND root = ?2")?
                .query_row(params![uid, root.to_string()], |row| {
                    Ok(Prepared { key: row.get(0)?, dataset: row.get(1)? })
                })
                .optional()
        };
        match read().map_err(failed("look up dataset"))? {
            Some(prepared) => Ok(prepared),
            None if self.keys(uid)?.is_empty() => Err(EngineError::NotPrepared { dataset: uid.to_owned() }),
            None => Err(EngineError::Superseded { root, path: path.to_owned() }),
        }
    }

    /// The keys of a dataset's versions, the main one first.
    pub(in crate::nodecache) fn keys(&self, uid: &str) -> Result<Vec<String>, EngineError> {
        Ok(versions_of(&self.connection, uid).map_err(failed("look up dataset"))?.into_keys().collect())
    }

    /// Replaces the versions held for a dataset with the requested ones, of which the first is the main version.
    /// Returns the objects that are now unreferenced; their rows are already deleted. With `replaced_at`, they are
    /// kept as [`replaced`] at that time instead.
    pub(in crate::nodecache) fn set_versions(
        &mut self,
        uid: &str,
        requests: &[CacheRequest],
        blocks: &BlockStore,
        replaced_at: Option<i64>,
    ) -> Result<Vec<Object>, EngineError> {
        // The main version's key is the dataset's uid. The keys of the others are `UID@ROOT`.
        let mut versions_to_add: BTreeMap<String, &CacheRequest> =
            requests.iter().take(1).map(|main| (uid.to_owned(), main)).collect();
        for other in requests.iter().filter(|other| other.root != requests[0].root) {
            versions_to_add.entry(format!("{uid}@{}", other.root)).or_insert(other);
        }
        // A stored version with the requested settings stays as it is. All others are replaced. Both kinds can donate
        // their objects to the new versions.
        let mut donors = Vec::new();
        for (key, stored_settings) in versions_of(&self.connection, uid).map_err(failed(OP))? {
            let is_replaced = versions_to_add.get(&key).is_none_or(|request| Selected::of(request) != stored_settings);
            if !is_replaced {
                versions_to_add.remove(&key);
            }
            donors.push(Donor { key, root: stored_settings.root, is_replaced });
        }
        if versions_to_add.is_empty() && donors.iter().all(|donor| !donor.is_replaced) {
            return Ok(Vec::new());
        }
        // Sync this transaction, because rows must be durably deleted before their files.
        self.memo.take();
        self.synchronous("FULL").map_err(failed(OP))?;
        let unreferenced_objects = self.replace(versions_to_add, donors, blocks, replaced_at.map(|now| (uid, now)));
        self.synchronous("NORMAL").map_err(failed(OP))?;
        unreferenced_objects
    }

    /// In one transaction, adds the `new` versions and removes the existing ones (`donors`) that are marked as
    /// replaced. Returns the objects that no version uses any more.
    fn replace(
        &mut self,
        new: BTreeMap<String, &CacheRequest>,
        mut donors: Vec<Donor>,
        blocks: &BlockStore,
        keeps_replaced: Option<(&str, i64)>,
    ) -> Result<Vec<Object>, EngineError> {
        let transaction = self.connection.transaction().map_err(failed(OP))?;
        transaction.execute(PREVIOUS, []).map_err(failed(OP))?;
        let mut retired_roots = Vec::new();
        for donor in donors.iter().filter(|donor| donor.is_replaced) {
            retired_roots.push(donor.root.clone());
            move_to_previous(&transaction, &donor.key).map_err(failed(OP))?;
            move_to_previous(&transaction, &format!("{}@ranges", donor.key)).map_err(failed(OP))?;
        }
        // Add the main version last, so that it can share downloads with an earlier version that is kept.
        for (key, request) in new.into_iter().rev() {
            let root = request.root.to_string();
            // Prefer donors with the same root, and then those that are being replaced.
            donors.sort_by_key(|donor| (donor.root != root, !donor.is_replaced));
            add_version(&transaction, &key, request, &donors[..donors.len().min(MAX_DONORS)], &blocks.getter())?;
            donors.push(Donor { key, root, is_replaced: false });
        }
        let dropped = match keeps_replaced {
            Some((uid, now)) => replaced::record(&transaction, uid, &retired_roots, now).map(|()| Vec::new()),
            None => drop_unused(&transaction),
        };
        let dropped = dropped.map_err(failed(OP))?;
        transaction.execute("DELETE FROM previous", []).map_err(failed(OP))?;
        transaction.commit().map_err(failed(OP))?;
        Ok(dropped)
    }
}

/// The versions that the index holds for a dataset, by key.
fn versions_of(connection: &Connection, uid: &str) -> rusqlite::Result<BTreeMap<String, Selected>> {
    let sql = "SELECT uid, root, paths, on_demand FROM datasets WHERE uid = ?1 OR uid BETWEEN ?1 || '@' AND ?1 || 'A'";
    let mut statement = connection.prepare_cached(sql)?;
    statement
        .query_map([uid], |row| {
            Ok((row.get(0)?, Selected { root: row.get(1)?, paths: row.get(2)?, on_demand: row.get(3)? }))
        })?
        .collect()
}

/// Deletes a version's rows, but saves its files in the table `previous`, where new versions can still find their
/// objects.
fn move_to_previous(connection: &Connection, key: &str) -> rusqlite::Result<()> {
    connection.execute(
        "INSERT INTO previous SELECT uid, path, object, bytes, mtime, digest FROM uses WHERE uid = ?1",
        [key],
    )?;
    for table in ["uses", "datasets"] {
        connection.execute(&format!("DELETE FROM {table} WHERE uid = ?1"), [key])?;
    }
    Ok(())
}

/// Inserts a version and a row for each file in its manifest.
///
/// A file reuses the object that an existing version (a donor) has for the same contents. Otherwise its object id is
/// its digest, or a hash of its path.
fn add_version(
    connection: &Connection,
    key: &str,
    request: &CacheRequest,
    donors: &[Donor],
    get_block: &impl Fn(&BlockHash) -> Option<Bytes>,
) -> Result<(), EngineError> {
    let Selected { root, paths, on_demand } = Selected::of(request);
    let sql = "INSERT INTO uses(uid, path, object, bytes, mtime, digest, wanted) VALUES(?1, ?2, ?3, ?4, ?5, ?6, ?7)";
    let mut insert = connection.prepare_cached(sql).map_err(failed(OP))?;
    let selection = Selection::new(&request.paths);
    let mut symlink_count = 0u64;
    for step in walk(request.root, get_block) {
        let (path, entry) = step.map_err(|error| EngineError::Manifest {
            dataset: request.dataset.name.clone(),
            root: request.root,
            source: Box::new(error),
        })?;
        let is_selected = selection.contains(&path);
        match entry {
            Entry::File(file) => {
                let digest = file.digest.map(|digest| digest.to_string());
                let donated_object = shared_object(connection, donors, &root, &path, &file).map_err(failed(OP))?;
                let id_from_path =
                    || Digest::of(format!("{}\0{root}\0{path}", request.dataset.uid).as_bytes()).to_string();
                let object = donated_object.or_else(|| digest.clone()).unwrap_or_else(id_from_path);
                let row = params![
                    key,
                    path.as_str(),
                    object,
                    stored(file.size),
                    file.mtime_ns,
                    digest,
                    is_selected && !on_demand
                ];
                insert.execute(row).map_err(failed(OP))?;
                if file.size > RANGE_BYTES {
                    let is_wanted = is_selected && !on_demand;
                    share_ranges(connection, donors, key, request, &path, &file, is_wanted).map_err(failed(OP))?;
                }
            }
            Entry::Symlink { .. } if is_selected => symlink_count += 1,
            Entry::Symlink { .. } | Entry::Directory { .. } => {}
        }
    }
    let sql =
        "INSERT INTO datasets(uid, name, root, paths, pinned, on_demand, links) VALUES(?1, ?2, ?3, ?4, ?5, ?6, ?7)";
    let row = params![key, request.dataset.name, root, paths, request.pinned, on_demand, stored(symlink_count)];
    connection.execute(sql, row).map(drop).map_err(failed(OP))
}

/// Finds an object that one of the existing versions (`donors`) has for the same file at this path.
///
/// A file with a digest is matched by that, and one without by size and time. A fetched object is preferred. One that
/// is not fetched yet is used only if its version is kept or has the same `root`.
fn shared_object(
    connection: &Connection,
    donors: &[Donor],
    root: &str,
    path: &RelativePath,
    file: &File,
) -> rusqlite::Result<Option<String>> {
    macro_rules! select_from {
        ($table:literal) => {
            concat!(
                "SELECT u.object, o.id IS NOT NULL FROM ",
                $table,
                " u LEFT JOIN objects o ON o.id = u.object WHERE u.uid = ?1 AND u.path = ?2 AND u.bytes = ?3 AND CASE
                 WHEN ?5 IS NULL THEN u.mtime = ?4 AND (o.id IS NOT NULL OR u.digest IS NULL) ELSE o.digest = ?5 END"
            )
        };
    }
    let digest = file.digest.map(|digest| digest.to_string());
    let mut unfetched_object = None;
    for donor in donors {
        let sql = if donor.is_replaced { select_from!("previous") } else { select_from!("uses") };
        let values = params![donor.key, path.as_str(), stored(file.size), file.mtime_ns, digest];
        match connection.prepare_cached(sql)?.query_row(values, |row| Ok((row.get(0)?, row.get(1)?))).optional()? {
            Some((object, true)) => return Ok(Some(object)),
            Some((object, false)) if !donor.is_replaced || donor.root == root => {
                unfetched_object = unfetched_object.or(Some(object))
            }
            _ => {}
        }
    }
    Ok(unfetched_object)
}

/// Gives a new version the cached ranges that existing versions (`donors`) have of the same file.
///
/// A range cannot be compared with a digest. So one that was fetched without is valid for a file with a digest only if
/// that is in another manifest of the same version.
fn share_ranges(
    connection: &Connection,
    donors: &[Donor],
    key: &str,
    request: &CacheRequest,
    path: &RelativePath,
    file: &File,
    is_wanted: bool,
) -> rusqlite::Result<()> {
    let digest = file.digest.map(|digest| digest.to_string());
    // `.` is the character after `-`.
    let (first, end) = (format!("{path}/{}-", file.size), format!("{path}/{}.", file.size));
    for donor in donors {
        let table = if donor.is_replaced { "previous" } else { "uses" };
        let sql = format!(
            "INSERT OR IGNORE INTO uses(uid, path, object, bytes, mtime, digest, wanted)
             SELECT ?1 || '@ranges', u.path, u.object, u.bytes, ?5, ?6, ?7 FROM {table} u
             WHERE u.uid = ?2 || '@ranges' AND u.path >= ?3 AND u.path < ?4
             AND EXISTS(SELECT 1 FROM objects o WHERE o.id = u.object)
             AND (?8 OR CASE WHEN ?6 IS NULL THEN u.mtime = ?5 AND u.digest IS NULL ELSE u.digest = ?6 END)"
        );
        let is_same_version = request.aliases.iter().chain([&request.root]).any(|root| root.to_string() == donor.root);
        let values = params![key, donor.key, first, end, file.mtime_ns, digest, is_wanted, is_same_version];
        connection.prepare_cached(&sql)?.execute(values)?;
    }
    Ok(())
}

/// Deletes the rows of objects in `previous` that are now unreferenced.
fn drop_unused(connection: &Connection) -> rusqlite::Result<Vec<Object>> {
    let unused = replaced::UNUSED;
    let sql = format!("DELETE FROM objects WHERE id IN (SELECT object FROM {unused}) RETURNING id, tier, bytes");
    let mut statement = connection.prepare(&sql)?;
    statement.query_map([], object_of)?.collect()
}
