//! Fluvial's types and decision logic, as pure functions.
//!
//! Reading order follows a dataset's path: [`kinds`] (① API objects), [`access`] (① authorization), [`store`],
//! [`catalog`] and [`audit`] (② storage), [`placement`], [`ranking`], [`route`], [`following`], [`repeating`],
//! [`migration`], [`bandwidth`], [`backup`], [`loading`] and [`upkeep`] (③ decisions), [`desired`] (④ assignments),
//! [`manifest`] (⑤ dataset versions), [`report`] (⑦ agent reports) and [`liveness`] (⑧ cluster health).
//!
//! Deliberately absent: I/O of any kind, clocks, randomness, logging. Time and ids are arguments.

pub mod access;
pub mod audit;
pub mod backup;
pub mod bandwidth;
pub mod budget;
pub mod catalog;
pub mod causes;
pub mod cloudevent;
pub mod copies;
pub mod desired;
pub mod dialect;
pub mod field;
pub mod flowing;
pub mod following;
pub mod kinds;
pub mod liveness;
pub mod loading;
pub mod manifest;
pub mod meta;
pub mod metrics;
pub mod migration;
pub mod names;
pub mod notification;
pub mod offer;
pub mod placement;
pub mod processing;
pub mod queueing;
pub mod ranking;
pub mod repeating;
pub mod report;
pub mod resource;
pub mod rotation;
pub mod route;
pub mod schema;
pub mod selector;
pub mod share;
pub mod store;
pub mod upkeep;
pub mod uri;
mod value_deserializer;
