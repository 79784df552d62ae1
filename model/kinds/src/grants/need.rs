//! ① One thing that a namespace must be granted, and the command that grants it.

use std::collections::BTreeSet;
use std::fmt;

use fluvial_base::helpers::quoting::shell_word;
use fluvial_base::helpers::text::printable;

use crate::sources::lending::ALL;

/// A cluster, Storage, repository or folder that is accessed with the fleet's credentials, and so needs a grant.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    Cluster(String),
    /// The use of a Storage, limited to the paths that begin with the namespace's name.
    Storage(String),
    /// A path relative to a Storage.
    StoragePath {
        storage: String,
        path: String,
    },
    /// The default mirror path of a dataset in the namespace `default`, which has no namespace prefix. The path must
    /// not be another namespace's prefix.
    DefaultMirror {
        storage: String,
        path: String,
    },
    Repository(String),
    /// A path on the machines of a cluster; `None` if the planner chooses the cluster.
    Folder {
        cluster: Option<String>,
        path: String,
    },
}

impl Need {
    /// The grant that a copy of this dataset needs at a path in a Storage.
    pub fn copy((namespace, dataset): (&str, &str), storage: &str, path: &str) -> Self {
        let storage = storage.to_owned();
        let path = path.trim_matches('/').to_owned();
        if prefix_owner(&path) == namespace && !path.split('/').any(|part| part == "..") {
            Self::Storage(storage)
        } else if namespace == "default" && path == dataset {
            Self::DefaultMirror { storage, path }
        } else {
            Self::StoragePath { storage, path: if path.is_empty() { "/".to_owned() } else { path } }
        }
    }

    /// The flag of `fluvial namespace allow` that grants this need.
    fn flag(&self) -> String {
        let (flag, value) = match self {
            Self::Cluster(name) => ("cluster", name.clone()),
            Self::Storage(name) => ("storage", name.clone()),
            Self::StoragePath { storage, path } | Self::DefaultMirror { storage, path } => {
                ("storage", format!("{storage}:{path}"))
            }
            Self::Repository(name) => ("repository", name.clone()),
            Self::Folder { cluster, path } => ("folder", format!("{}:{path}", cluster.as_deref().unwrap_or(ALL))),
        };
        // Users choose the value, and an administrator pastes it into a shell.
        let value = value.replace(char::is_control, "?");
        format!("--{flag} {}", shell_word(&value))
    }
}

/// The namespace that a path in a Storage belongs to by its prefix, which is `NAMESPACE/…` or `NAMESPACE.…`.
pub(super) fn prefix_owner(path: &str) -> &str {
    path.trim_start_matches('/').split(['/', '.']).next().unwrap_or_default()
}

impl fmt::Display for Need {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster(name) => write!(f, "cluster {}", printable(name)),
            Self::Storage(name) => write!(f, "Storage {}", printable(name)),
            Self::StoragePath { storage, path } | Self::DefaultMirror { storage, path } => {
                write!(f, "path {} in Storage {}", printable(path), printable(storage))
            }
            Self::Repository(name) => write!(f, "repository {}", printable(name)),
            Self::Folder { cluster: None, path } => write!(f, "folder {}", printable(path)),
            Self::Folder { cluster: Some(cluster), path } => {
                write!(f, "folder {} on cluster {}", printable(path), printable(cluster))
            }
        }
    }
}

/// The command that grants these needs.
pub fn command(namespace: &str, needs: &[Need]) -> String {
    let flags: BTreeSet<String> = needs.iter().map(Need::flag).collect();
    format!("fluvial namespace allow {namespace} {}", Vec::from_iter(flags).join(" "))
}

/// Lists the needs for a message, separated by commas.
pub fn listed(needs: &[Need]) -> String {
    needs.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
