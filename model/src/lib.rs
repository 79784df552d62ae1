//! Fluvial's types and decision logic, as pure functions.
//!
//! Reading order follows a dataset's path: [`kinds`] (① API objects), [`access`] (① authorization), [`store`],
//! [`catalog`] and [`audit`] (② storage), [`placement`], [`ranking`], [`route`], [`dependency`], [`schedule`],
//! [`migration`], [`bandwidth`], [`backup`], [`load`] and [`dataset_controller`] (③ decisions), [`desired`] (④ assignments),
//! [`manifest`] (⑤ dataset versions), [`report`] (⑦ agent reports) and [`liveness`] (⑧ cluster health).
//!
//! This crate has the decisions. It re-exports the API kinds from `fluvial-kinds`, and from `fluvial-base` the types that the
//! store and the data path also need.
//!
//! Deliberately absent: I/O of any kind, clocks, randomness, logging. Time and ids are arguments.

pub mod adoption;
pub mod availability;
pub mod backup;
pub mod bandwidth;
pub mod budget;
mod chosen_version;
pub mod claims;
pub mod cluster_profiles;
pub mod concurrency;
pub mod copies;
pub mod cutover;
pub mod dataset_controller;
pub mod dependency;
pub mod description;
pub mod desired;
mod endpoint;
pub mod engines;
pub mod enrolment;
pub mod expiry;
pub mod fallbacks;
pub mod features;
pub mod flow;
pub mod folders;
pub mod grant_impact;
pub mod guard;
mod hold_up;
mod home_state;
mod json;
pub mod kept;
pub mod kueue;
mod last_copy;
pub mod lending;
pub mod liveness;
pub mod load;
pub mod metrics;
pub mod migration;
pub mod neighbours;
pub mod notification;
pub mod peer_cache;
pub mod placement;
mod pricing;
pub mod process;
pub mod protection;
pub mod quota;
pub mod ranking;
pub mod reads;
pub mod report;
pub mod residency;
pub mod restored;
pub mod rotation;
pub mod route;
pub mod schedule;
pub mod sites;
mod unlisted;
pub mod versions;
pub mod watch;
mod watchers;
pub mod writes;

pub use fluvial_base::{
    archive, audit, backends, backoff, causes, claim, file_report, health, incarnation, manifest, owner, place, proxy,
    source_filter, storage_check, store, transfer,
};
use fluvial_kinds::substitution;
pub use fluvial_kinds::{
    access, binding, catalog, cloudevent, default_roles, dialect, display, field, grants, kinds, meta, names,
    readiness, redundancy, registration, resource, schema, selector, tolerant, uri, usage,
};
