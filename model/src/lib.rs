//! Fluvial's types and decision logic, as pure functions.
//!
//! Reading order follows a dataset's path: [`kinds`] (① API objects), [`access`] (① authorization), [`store`],
//! [`catalog`] and [`audit`] (② storage), [`placement`], [`ranking`], [`route`], [`dependency`], [`schedule`],
//! [`migration`], [`bandwidth`], [`backup`], [`prefetch`] and [`dataset_controller`] (③ decisions), [`desired`] (④ assignments),
//! [`manifest`] (⑤ dataset versions), [`report`] (⑦ agent reports) and [`liveness`] (⑧ cluster health).
//!
//! The types that the store and the data path also need are defined in `fluvial-base`, and re-exported here.
//!
//! Deliberately absent: I/O of any kind, clocks, randomness, logging. Time and ids are arguments.

pub mod access;
pub mod age;
pub mod backup;
pub mod bandwidth;
pub mod budget;
pub mod catalog;
pub mod cloudevent;
pub mod concurrency;
pub mod copies;
pub mod dataset_controller;
pub mod default_roles;
pub mod dependency;
pub mod desired;
pub mod dialect;
mod endpoint;
pub mod engines;
pub mod field;
pub mod job;
pub mod kinds;
pub mod liveness;
pub mod meta;
pub mod metrics;
pub mod migration;
pub mod names;
pub mod notification;
pub mod placement;
pub mod prefetch;
pub mod ranking;
pub mod reads;
pub mod registration;
pub mod report;
pub mod resource;
pub mod rotation;
pub mod route;
pub mod schedule;
pub mod schema;
pub mod selector;
pub mod share;
mod substitution;
pub mod uri;
mod value_deserializer;
pub mod workflow;

pub use fluvial_base::{audit, causes, manifest, store};
