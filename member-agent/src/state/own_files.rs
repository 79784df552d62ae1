//! Keeps datasets and users' jobs away from the keys and the state of the agents and hubs in this process.

use std::path::{Path, PathBuf};

use fluvial_model::protocol::desired::JOB_MOUNTS;
use fluvial_stores::access::data_dirs::{AGENT_ENTRIES, TIER_ENTRIES};
use fluvial_stores::access::protected::{add as protect, close, keep_open};

use crate::state::locate::is_below;

/// Protects the agent's own files in a data directory. Administrators can still use anything else in that directory.
pub(crate) fn protect_data_dir(data_dir: &Path) {
    AGENT_ENTRIES.iter().for_each(|name| protect(&data_dir.join(name)));
}

/// Forbids users' datasets and mounts to use the agent's `directories` and the mount points of jobs.
///
/// `local` is the root that datasets may use. If one of the directories contains it, only Fluvial's own entries in that
/// directory are forbidden.
pub(crate) fn close_to_users(directories: &[PathBuf], local: Option<&Path>) {
    close(Path::new(JOB_MOUNTS));
    local.into_iter().for_each(keep_open);
    for directory in directories {
        if local.is_some_and(|local| is_below(local, directory)) {
            TIER_ENTRIES.iter().for_each(|name| close(&directory.join(name)));
        } else {
            close(directory);
        }
    }
}

#[cfg(test)]
mod tests {
    use fluvial_base::storage::folder_access::FolderAccess;
    use fluvial_stores::access::protected::check;

    use super::*;

    #[test]
    fn only_the_local_directory_of_a_data_directory_is_open() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        for name in ["agent.json", "agent.lock"] {
            std::fs::write(at(name), "").unwrap();
        }
        close_to_users(&[folder.path().to_owned()], Some(&at("local")));
        let is_open = |name| check(&FolderAccess::Open, &at(name)).is_ok();
        assert_eq!(["local", "local/cache", "", "other", "key.pem"].map(is_open), [true, true, false, false, false]);
    }
}
