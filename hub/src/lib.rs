//! The hub: tracks every dataset, decides its placement, and assigns work to the agents.
//!
//! Data flow: ① [`api`] and [`admission`] accept objects, ② the store (`fluvial-raft`) persists them and [`catalog`]
//! serves SQL, ③ [`planner`] decides, ④ [`sessions`] sends assignments and ⑦ receives reports, ⑧ [`planner`] folds
//! reports into status. [`audit`] logs requests. All wiring is in [`run`].
//!
//! Deliberately absent: dataset contents (agents move those) and state that only one hub could have: every replica
//! serves every call.

pub mod access;
mod address;
pub mod admission;
pub mod api;
pub mod audit;
pub mod blocks;
pub mod catalog;
pub mod clock;
pub mod data_dir;
pub mod enrol;
pub mod error;
pub mod hooks;
pub mod hub_registry;
pub mod keys;
pub mod liveness;
pub mod metrics;
pub mod objects;
pub mod oidc;
pub mod path;
pub mod peers;
pub mod planner;
pub mod quota;
mod reads;
pub mod recovery;
mod registrations;
pub mod revocations;
pub mod rights;
pub mod run;
pub mod server;
pub mod sessions;
pub mod snapshot;
pub mod status;
pub mod vault;
pub mod views;
