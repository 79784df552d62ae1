//! The engines that an administrator enabled.

use std::collections::BTreeMap;

use fluvial_model::engines::Template;

/// How the components of engines are started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Launcher {
    /// As processes of this machine.
    #[default]
    Processes,
    /// As Kubernetes pods. The cluster's agent creates them, and also decides which engines are enabled.
    Pods,
}

/// An enabled engine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Installation {
    /// The engine's program or installation directory. `None` selects the default.
    pub program: Option<String>,
    pub template: Option<Template>,
}

/// How this node runs engines.
#[derive(Debug, Clone, Default)]
pub struct Config {
    /// The enabled engines by name, such as `juicefs` or `thin/s3fs`.
    pub enabled: BTreeMap<String, Installation>,
    pub launcher: Launcher,
    /// The address at which other nodes reach the components. Without one, they listen on loopback.
    pub host: Option<String>,
}
