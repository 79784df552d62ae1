//! ⑤ The input and the result of rendering an engine for one node.
//!
//! Scripts and files may contain secrets, so these types have no `Debug` and never leave the node.

// The engine runs in one cluster that has enabled it, and in others that mount or place the dataset.
//
// The condition `Engine` names the engine, or says why it does not serve, and `status.engines` has its settings,
// ignored fields and restarts. Engines outlive a restart of the agent. While an engine's client restarts, calls fail
// and files must be reopened.

use std::collections::BTreeMap;

use fluvial_base::manifest::hash::short_hash;

use super::topology::{Role, Template, Topology};
use super::work::{EngineMount, EngineWork};
use crate::endpoint::Endpoint;

/// The number of consecutive ports that an engine has on each node.
pub const PORTS: u16 = 8;
/// The ports of engines: Fluid's range, so that firewall rules carry over.
pub const PORT_RANGE: std::ops::Range<u16> = 20_000..26_000;

/// The file in the engine's directory that exists while [`Plan::master`] succeeds.
pub const MASTER_READY: &str = "master.ready";

/// The node that an engine is rendered for.
pub struct Node<'a> {
    pub name: &'a str,
    /// The address at which the other nodes reach this node.
    pub host: &'a str,
    /// Whether other machines can join this node's cluster.
    pub has_peers: bool,
    /// The first of the [`PORTS`] ports that the engine has on this node.
    pub port: u16,
    /// The engine's private directory, and the working directory of its components.
    pub directory: &'a str,
    /// The program or installation directory that the administrator named.
    pub program: &'a str,
    pub template: Option<&'a Template>,
    pub topology: &'a Topology,
    /// The values of secret options, by [`Endpoint::secret_id`].
    pub secrets: &'a BTreeMap<String, String>,
}

impl Node<'_> {
    /// Whether this node runs components with this role.
    pub fn runs(&self, role: Role) -> bool {
        let rank = self.topology.workers.iter().position(|worker| worker == self.name);
        match role {
            Role::Master => rank == Some(0),
            Role::Worker => rank.is_some(),
            Role::Client => true,
        }
    }

    /// Where the client mounts the dataset.
    pub fn mount_point(&self) -> String {
        format!("{}/mount", self.directory)
    }

    /// The directory for the engine's cached data and metadata.
    ///
    /// Its name is a hash of the engine, the mounts, the master's node and the last request to free the cache, so a
    /// change of these starts an empty cache.
    pub fn cache(&self, work: &EngineWork) -> String {
        let mounts = work.mounts.iter();
        let mounts: Vec<_> =
            mounts.map(|m| (&m.mount_point, m.read_only, &m.endpoint.path, &m.endpoint.options)).collect();
        let identity = serde_json::json!([work.engine, work.free_request, mounts, self.topology.workers.first()]);
        format!("{}/cache/{}", self.directory, short_hash(&identity.to_string(), 16))
    }

    /// `HOST:PORT` of one of this node's ports.
    pub(super) fn address(&self, offset: u16) -> String {
        address(self.host, self.port.saturating_add(offset))
    }

    /// `HOST:PORT` of one of the master's ports.
    pub(super) fn master_address(&self, offset: u16) -> String {
        address(&self.topology.master_host, self.topology.master_port.saturating_add(offset))
    }

    /// A mount's options, including the values of the secret ones.
    pub(super) fn options(&self, mount: &EngineMount) -> Result<BTreeMap<String, String>, String> {
        let mut options = mount.endpoint.options.clone();
        for (option, reference) in &mount.endpoint.secrets {
            let id = Endpoint::secret_id(reference);
            let value =
                self.secrets.get(&id).ok_or_else(|| format!("secret {id} of option \"{option}\" is missing"))?;
            options.insert(option.clone(), value.clone());
        }
        Ok(options)
    }
}

pub(super) fn address(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// What runs on one node.
#[derive(Default)]
pub struct Plan {
    pub components: Vec<Component>,
    /// Files to write, by their path in the engine's directory. A change restarts all components.
    pub files: BTreeMap<String, String>,
    /// Other directories of the machine that the components use.
    pub folders: Vec<String>,
    /// A probe that succeeds once the master serves. Set if other components must wait for the master.
    pub master: Option<Probe>,
    /// The node begins to serve only when each probe's output contains the paired text.
    pub startup: Vec<(Probe, String)>,
    /// The queries that report the cache's usage.
    pub usage: Vec<Probe>,
    /// The name of a control file in the mount, which applications must not access.
    pub control_file: Option<&'static str>,
}

impl Plan {
    /// A hash that changes whenever a component must restart. `salt` keeps the hash from revealing a weak secret.
    pub fn revision(&self, component: &Component, salt: &str) -> String {
        short_hash(&serde_json::json!([salt, component.script, component.arguments, self.files]).to_string(), 16)
    }
}

/// A process or pod: `/bin/sh DIRECTORY/ROLE.sh ARGUMENTS…`, which stays in the foreground.
pub struct Component {
    pub role: Role,
    pub script: String,
    pub arguments: Vec<String>,
    /// A probe that succeeds while the component serves. Without a probe, the component counts as ready while it runs.
    pub readiness: Option<Probe>,
}

/// A health check or query of a running engine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Probe {
    /// A file system answers at the mount point, or this many file systems answer below it.
    Mounted(usize),
    /// `HOST:PORT` accepts connections.
    Connect(String),
    /// A GET request to this URL succeeds. The probe's output is the response's body.
    Http(String),
    /// The file at this path can be read. The probe's output is its content.
    File(String),
    /// Sends these messages to a Unix socket, each preceded by its length as a native `u64`. The probe's output is the
    /// reply to the last one.
    Socket { path: String, messages: Vec<String> },
}
