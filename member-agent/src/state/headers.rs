//! The files in which this agent keeps what it has read to describe each dataset: headers, column names and the README.
//!
//! A dataset that has been described has no assignment whose withdrawal could tell the agent to forget it. So the agent
//! asks the hub which of these datasets are deleted, renamed or no longer described.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use fluvial_base::cache::DatasetKey;
use fluvial_base::helpers::backoff::Backoff;
use fluvial_base::manifest::hash::short_hash;
use fluvial_base::reporting::causes::chain;
use fluvial_proto::v1::{DatasetName, DatasetNames};
use fluvial_transfer::records::blocks::BlockStore;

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
    fs::write(directory.join(OWNER), serde_json::to_vec(dataset)?)?;
    Ok(directory.join("headers.db"))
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
