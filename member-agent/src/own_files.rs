//! Keeps datasets and users' jobs away from the keys and the state of the agents and hubs in this process.

use std::path::Path;

pub use fluvial_transfer::protected::add as protect;

/// What an agent keeps in its data directory. Other things there may be a user's, and stay usable.
const ENTRIES: [&str; 14] = [
    "agent.json",
    "agent.lock",
    "blocks",
    "ca.pem",
    "cache",
    "cert.pem",
    "denied.json",
    "engines",
    "key.pem",
    "processes",
    "spool",
    "staging",
    "usage",
    "volumes.json",
];
const DATABASES: [&str; 4] = ["cache.db", "journal.db", "ledger.db", "usage.db"];
/// The files of an SQLite database.
const SUFFIXES: [&str; 4] = ["", "-journal", "-shm", "-wal"];

pub(crate) fn protect_data_dir(data_dir: &Path) {
    let databases = DATABASES.iter().flat_map(|name| SUFFIXES.map(|suffix| format!("{name}{suffix}")));
    ENTRIES.map(str::to_owned).into_iter().chain(databases).for_each(|name| protect(&data_dir.join(name)));
}
