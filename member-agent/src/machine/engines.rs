//! ⑤⑥ Runs external cache engines on this node, and gives the rest of the agent access to them.
//!
//! `fluvial_model::engines` renders what should run. The [`Supervisor`] writes that to `engines/UID` in the data
//! directory and starts it: as child processes on a host or, in Kubernetes, as pods that the cluster agent creates from
//! this node's report. Either way the components outlive the agent. Everything else sees only an [`Attachment`].

mod backend;
mod config;
mod directory;
pub(crate) mod prefetch;
mod probe;
mod process;
mod registry;
mod supervisor;

pub use self::backend::EngineBackend;
pub use self::config::{Config, Installation, Launcher};
pub use self::registry::{Attachment, Engines, Serving, State};
pub use self::supervisor::Supervisor;
