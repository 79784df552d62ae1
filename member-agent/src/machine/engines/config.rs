//! The engines that an administrator enabled.

use std::collections::BTreeMap;

use fluvial_model::engines::Template;

/// How the components of engines are started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Launcher {
    /// As processes of this machine.
    #[default]
    Processes,
    /// As pods, by the cluster agent, which also decides what is enabled.
    Pods,
}

/// An enabled engine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Installation {
    /// Its program or installation directory, unless it is the default.
    pub program: Option<String>,
    pub template: Option<Template>,
}

/// How this node runs engines.
#[derive(Debug, Clone, Default)]
pub struct Config {
    /// By engine name, such as `juicefs` or `thin/s3fs`.
    pub enabled: BTreeMap<String, Installation>,
    pub launcher: Launcher,
    /// The address at which other nodes reach the components. Without one, they listen on loopback.
    pub host: Option<String>,
}
