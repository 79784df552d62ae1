//! The definition that each engine module provides.

use serde::{Deserialize, Serialize};

use super::plan::{Node, Plan};
use super::work::{EngineMount, EngineWork};
use crate::endpoint::Endpoint;

/// How applications reach an engine's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// The engine's mount is the source of the native cache.
    Cached,
    /// The engine has its own cache, and Fluvial's mounts forward to the engine's mount.
    Direct,
    /// The engine has no files. A mount is a directory that contains the engine's socket.
    Socket,
}

/// Checks that an engine can mount these sources, or says why not.
type Check = fn(&[EngineMount]) -> Result<(), String>;

/// Which sources an engine mounts.
#[derive(Debug, Clone, Copy)]
pub enum Sources {
    /// Locations that Fluvial reads too: the dataset's mounts, or a copy in a Storage.
    Native(Check),
    /// The engine interprets the dataset's mounts itself, as the user wrote them. Scans, migrations and backups read
    /// them through the engine.
    Own(Check),
    /// The engine mounts no sources.
    Nothing,
}

/// What an engine reports on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Usage {
    pub version: String,
    pub cached_bytes: u64,
    pub capacity_bytes: u64,
    /// The number of named objects in the cluster, if the engine holds objects.
    pub objects: Option<u64>,
}

/// An external engine.
#[derive(Debug)]
pub struct Definition {
    pub name: &'static str,
    /// The runtime kind that asks for this engine.
    pub kind: &'static str,
    /// The runtime's field that names a profile or class, if the engine is defined by one.
    pub template_field: Option<&'static str>,
    /// The program or installation directory, unless the administrator names another.
    pub program: &'static str,
    pub access: Access,
    pub sources: Sources,
    /// Each worker caches a different part of the dataset, rather than its own copy.
    pub distributed: bool,
    /// Whether a field of the runtime has an effect. List indexes are written `[]`.
    pub honours: fn(&str) -> bool,
    /// Renders what runs on a node, or says why the engine cannot run there.
    pub render: fn(&EngineWork, &Node<'_>) -> Result<Plan, String>,
    /// Parses the answers to [`Plan::usage`].
    pub usage: fn(&[String]) -> Option<Usage>,
}

impl Definition {
    /// Whether a field has an effect in Kubernetes, where components also have CPU and memory resources.
    pub fn honours_in_pods(&self, field: &str) -> bool {
        match field.split('.').collect::<Vec<_>>()[..] {
            [part, "resources", "requests" | "limits", "cpu" | "memory"] => {
                matches!(part, "fuse" | "client") || (self.distributed && matches!(part, "master" | "worker"))
            }
            _ => (self.honours)(field),
        }
    }

    /// Checks that the engine can mount these sources.
    ///
    /// # Errors
    /// The reason why the engine cannot mount them.
    pub fn check(&self, mounts: &[EngineMount]) -> Result<(), String> {
        let check_for_engine = match self.sources {
            Sources::Nothing if mounts.is_empty() => return Ok(()),
            Sources::Nothing => {
                return Err(format!("{} holds objects, and its Dataset must have no mounts", self.name));
            }
            Sources::Native(check) | Sources::Own(check) => check,
        };
        if mounts.is_empty() {
            Err("the dataset has no mounts".to_owned())
        } else if mounts.iter().any(|mount| mount.endpoint.needs_filter()) {
            Err(format!("{} does not apply a source's include, exclude or followLinks", self.name))
        } else if mounts.iter().any(|mount| fluvial_kinds::sources::lending::is_agent(&mount.endpoint.options)) {
            Err(format!("{} is not given the agent's identity (credentials=agent)", self.name))
        } else if Endpoint::are_nested(mounts.iter().map(|mount| &mount.endpoint)) {
            Err(format!("{} does not mount a source at / with others beside it", self.name))
        } else {
            check_for_engine(mounts)
        }
    }
}
