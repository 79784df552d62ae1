//! Recognizes the data directories of hubs and agents, and cache tiers, by the files in them. They may belong to
//! another process, whether it is running or not.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::LazyLock;

/// The names of the files and directories that an agent keeps in its data directory.
pub static AGENT_ENTRIES: LazyLock<Vec<String>> = LazyLock::new(|| {
    entries(
        "agent.json agent.lock blocks ca.pem cache cache.db cert.pem denied.json engines journal.db key.pem ledger.db \
         processes spool staging usage usage.db volumes.json",
    )
});
/// The names of the files and directories that a hub keeps in its data directory.
static HUB_ENTRIES: LazyLock<Vec<String>> = LazyLock::new(|| {
    entries(
        "blocks ca-key.pem ca.pem cert.pem data.key files.db hub.json key.pem keys kubeconfig kubeconfigs replica store \
         files.seal store.made",
    )
});
/// The directories of a cache tier, which only their owner can enter.
pub const TIER_ENTRIES: [&str; 2] = ["objects", "unfinished"];

/// Splits a list of names, and adds the journal, shared memory and WAL files of each SQLite database among them.
fn entries(names: &str) -> Vec<String> {
    let databases = names.split(' ').filter(|name| name.ends_with(".db"));
    let others = databases.flat_map(|name| ["journal", "shm", "wal"].map(|suffix| format!("{name}-{suffix}")));
    names.split(' ').map(str::to_owned).chain(others).collect()
}

fn is_hub(directory: &Path) -> bool {
    directory.join("hub.json").exists() && directory.join("ca-key.pem").exists()
}

fn is_agent(directory: &Path) -> bool {
    directory.join("agent.json").exists() && directory.join("agent.lock").exists()
}

/// Whether a directory is a cache tier: it has the directories of a tier, and only their owner can enter them.
fn is_tier(directory: &Path) -> bool {
    let is_private =
        |name: &&str| directory.join(name).metadata().is_ok_and(|metadata| metadata.mode() & 0o777 == 0o700);
    TIER_ENTRIES.iter().all(is_private)
}

/// Whether a directory is the data directory of a hub or an agent.
pub fn is_data_dir(directory: &Path) -> bool {
    is_hub(directory) || is_agent(directory)
}

/// Whether a path is at or below one of Fluvial's entries in a data directory or a tier. Only path components with the
/// name of such an entry cost a system call.
pub(crate) fn is_state(path: &Path) -> bool {
    let mut steps = path.ancestors().filter_map(|step| Some((step.parent()?, step.file_name()?.to_str()?)));
    steps.any(|(directory, name)| {
        let is_in = |entries: &[String]| entries.iter().any(|entry| entry == name);
        (is_in(&HUB_ENTRIES) && is_hub(directory))
            || (is_in(&AGENT_ENTRIES) && is_agent(directory))
            || (TIER_ENTRIES.contains(&name) && is_tier(directory))
    })
}
