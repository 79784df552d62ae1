//! The files in which this agent keeps what it has read to describe each dataset: headers, column names and the README.
//!
//! A dataset that has been described has no assignment whose withdrawal could tell the agent to forget it. So the agent
//! asks the hub which of these datasets are deleted, renamed or no longer described.
//!
//! If the caches are lost, the next description reads all headers again.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use fluvial_base::cache::DatasetKey;
use fluvial_base::helpers::backoff::Backoff;
use fluvial_base::manifest::hash::short_hash;
use fluvial_base::reporting::causes::chain;
use fluvial_proto::v1::{DatasetName, DatasetNames};
use fluvial_transfer::records::blocks::BlockStore;
use rusqlite::{Connection, OpenFlags};

use crate::state::blocks::{self, Client};
use crate::state::stores::Stores;

/// The subdirectory beside the blocks, with a directory for each dataset.
const DIRECTORY: &str = "headers";
/// The file that says to which dataset a directory belongs.
const OWNER: &str = "dataset.json";
const INTERVAL: Duration = Duration::from_mins(5);
/// The hub's limit.
const DATASETS_PER_CALL: usize = 1000;

fn directory_of(blocks: &BlockStore, uid: &str) -> PathBuf {
    blocks.directory().join(DIRECTORY).join(short_hash(uid, 32))
}

/// Returns the path of a dataset's cache of headers, and creates its directory.
pub(crate) fn cache_file(blocks: &BlockStore, dataset: &DatasetKey) -> io::Result<PathBuf> {
    let directory = directory_of(blocks, &dataset.uid);
    fs::create_dir_all(&directory)?;
    let owner = serde_json::to_vec(dataset)?;
    // The file is empty while it is written, and `owners` would then delete the cache.
    if !fs::read(directory.join(OWNER)).is_ok_and(|stored| stored == owner) {
        fs::write(directory.join(OWNER), owner)?;
    }
    Ok(directory.join("headers.db"))
}

/// Deletes, once, the caches of headers that earlier releases kept among the listings of scans. Their names do not tell
/// their datasets, and this release would not reuse them. Nothing may be using the store.
pub(crate) fn delete_earlier_caches(blocks: &BlockStore) {
    let parent = blocks.directory().join(DIRECTORY);
    if parent.exists() {
        return;
    }
    let files = fs::read_dir(blocks.directory().join("scans")).into_iter().flatten().flatten();
    let mut caches = files.map(|entry| entry.path()).filter(|file| holds_headers(file).is_ok());
    if let Err(error) = caches.try_for_each(fs::remove_file).and_then(|()| fs::create_dir(&parent)) {
        tracing::warn!(%error, "cannot delete the headers that an earlier release has kept");
    }
}

/// Succeeds if the file is a cache of headers. A cache of digests has the same tables, but records no attempt.
fn holds_headers(file: &Path) -> rusqlite::Result<()> {
    // Unlike `open_exclusive`, this leaves the journal mode of a listing as it is. Closing deletes a leftover WAL.
    let connection = Connection::open_with_flags(file, OpenFlags::SQLITE_OPEN_READ_WRITE)?;
    connection.execute_batch("PRAGMA locking_mode = EXCLUSIVE")?;
    connection.query_row("SELECT 1 FROM results WHERE name = 'attempt'", [], |_| Ok(()))
}

/// Deletes the caches that are no longer needed, at the start and then periodically. Runs until the agent shuts down.
pub(crate) async fn run(stores: Stores) {
    let mut backoff = Backoff::new(Duration::from_secs(1), INTERVAL);
    loop {
        let pause = match drop_unneeded(&stores).await {
            Ok(()) => {
                backoff.reset();
                INTERVAL
            }
            Err(error) => {
                tracing::debug!(error = chain(&error), "cannot ask which datasets are still described");
                backoff.next_delay()
            }
        };
        tokio::time::sleep(pause).await;
    }
}

async fn drop_unneeded(stores: &Stores) -> Result<(), blocks::Error> {
    const OP: &str = "ask which datasets are described";
    let parent = stores.blocks.directory().join(DIRECTORY);
    let listing = fluvial_runtime::spawn_blocking(move || owners(&parent));
    let mut datasets = listing.await.map_err(|_| blocks::Error::Ending { op: OP })?;
    while !datasets.is_empty() {
        let batch = DatasetNames { datasets: datasets.split_off(datasets.len().saturating_sub(DATASETS_PER_CALL)) };
        let answer = stores.link.call(OP, async move |mut hub: Client| hub.find_undescribed(batch).await).await?;
        let is_idle = |DatasetName { namespace, name, uid }: &DatasetName| {
            stores.ledger.assignment(&format!("contents/{namespace}/{name}/{uid}")).is_none()
        };
        let unneeded = answer.into_inner().datasets.into_iter().filter(is_idle);
        let directories: Vec<PathBuf> = unneeded.map(|dataset| directory_of(&stores.blocks, &dataset.uid)).collect();
        let deleting = fluvial_runtime::spawn_blocking(move || directories.iter().for_each(|path| delete(path)));
        deleting.await.map_err(|_| blocks::Error::Ending { op: OP })?;
    }
    Ok(())
}

/// The datasets that have a directory in `parent`. A directory whose owner a crash has left unreadable is deleted.
fn owners(parent: &Path) -> Vec<DatasetName> {
    let mut datasets = Vec::new();
    for directory in fs::read_dir(parent).into_iter().flatten().flatten().map(|entry| entry.path()) {
        let json = fs::read(directory.join(OWNER)).unwrap_or_default();
        match serde_json::from_slice(&json) {
            Ok(DatasetKey { namespace, name, uid }) => datasets.push(DatasetName { namespace, name, uid }),
            Err(_) => delete(&directory),
        }
    }
    datasets
}

fn delete(directory: &Path) {
    if let Err(error) = fs::remove_dir_all(directory) {
        tracing::warn!(directory = %directory.display(), %error, "cannot delete the headers of a dataset");
    }
}

#[cfg(test)]
mod tests {
    use fluvial_transfer::records::database::{Durability, open_exclusive};

    use super::*;

    #[test]
    fn the_headers_of_an_earlier_release_go_and_its_digests_and_listings_stay() {
        let directory = tempfile::tempdir().unwrap();
        let blocks = BlockStore::open(directory.path()).unwrap();
        let files = ["u Describe", "u Digests", "u listing"].map(|name| blocks.scan_listing(name).unwrap());
        for (file, result) in files.iter().zip(["attempt", "basis"]) {
            let sql = format!("CREATE TABLE results (name); INSERT INTO results VALUES ('{result}')");
            open_exclusive(file, Durability::Later).unwrap().execute_batch(&sql).unwrap();
        }
        Connection::open(&files[2]).unwrap().execute_batch("CREATE TABLE entries (path)").unwrap();
        let listing = fs::read(&files[2]).unwrap();

        delete_earlier_caches(&blocks);
        assert_eq!(files.each_ref().map(|file| file.exists()), [false, true, true]);
        assert_eq!(fs::read(&files[2]).unwrap(), listing);
    }
}
