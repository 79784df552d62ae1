//! Fluvial's types and decision logic, as pure functions.
//!
//! Each module is one subject, and imports only from those above it in this list:
//!
//! | Module | Subject |
//! |---|---|
//! | [`engines`] | what external cache engines run |
//! | [`protocol`] | the assignments and reports that hubs and agents exchange |
//! | [`tenancy`] | the places, identities and money that a namespace may use |
//! | [`copies`] | the states, owners and versions of copies in Storages |
//! | [`caching`] | which clusters and nodes cache a dataset |
//! | [`routing`] | where bytes are read from, and which agent moves them |
//! | [`datasets`] | the controllers of a dataset and of its protection |
//! | [`operations`] | the controllers of migrations, backups, loads, processes and flows |
//! | [`fleet`] | joining, liveness, key rotation and integrations |
//!
//! This crate has the decisions. The API kinds are in `fluvial-kinds`, and the types that the store and the data path
//! also need are in `fluvial-base`.
//!
//! Deliberately absent: I/O of any kind, clocks, randomness, logging. Time and ids are arguments.

// Some names in the code, and some stored names that cannot change, differ from the terms of the glossary.
//
// - `absence`, `sourceAbsence` (status): an outage
// - `adopted` (runtimes and assignments): served by Fluid
// - authority: certificate authority (CA)
// - definition: CustomResourceDefinition (CRD); in `model/src/engines`, the description of an engine
// - home, mirror (also in status and SQL): a copy; a copy that a sync updates
// - gate, permit: the check of a target before anything in it is replaced or removed, and the proof that it has passed
// - `goesBy` (an operation's status): a key of the trigger settings that were last evaluated
// - preconditions, nearby places; `guard` and `neighbours` in stored assignments: what the gate checks: the target's
//   claim, and other places that may be the target under another name
// - write target; `homes` in stored assignments: a source, or an engine's mount, that a mount writes to; never a copy
//   in a Storage
// - `Offer` (gRPC), `offers` (store keys, audit log): a cluster's registration of a Dataset or operation with the hub
// - rights: the roles, bindings, users and tokens in effect on a hub
// - tag: a source's version token for a file (ETag, or size, times and inode); kept outside the manifest
// - `uplink`: the agent's connection to the hub
// - `wanted` (cache index): requested by a Placement, rather than cached on demand
// - `Withdraw` (gRPC), `withdrawn` (ledger column): unassign, unassigned

pub mod caching;
pub mod copies;
pub mod datasets;
mod endpoint;
pub mod engines;
pub mod fleet;
pub mod locations;
pub mod operations;
pub mod protocol;
pub mod routing;
pub mod tenancy;
