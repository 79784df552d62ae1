//! The hub: tracks every dataset, decides its placement, and assigns work to the agents.
//!
//! Data flow: ① [`fluvial_hub_api`] and [`fluvial_hub_core::admission`] accept objects, ② the store (`fluvial-raft`)
//! persists them and [`fluvial_hub_api::catalog`] serves SQL, ③ [`fluvial_hub_planner`] decides,
//! ④ [`fluvial_hub_fleet::sessions`] sends assignments and ⑦ receives reports, ⑧ the planner folds reports into status.
//! [`fluvial_hub_core::audit`] logs requests.
//!
//! This crate has the wiring ([`run`]), the server, the routes that need several parts, and the [`controllers`] that
//! send requests to agents. It re-exports the parts, which are crates of their own so that they compile in parallel.
//!
//! Deliberately absent: dataset contents (agents move those) and state that only one hub could have: every replica
//! serves every call.

mod controllers;
pub mod hooks;
pub mod metrics;
pub mod routes;
pub mod run;
pub mod server;
mod web;

use fluvial_hub_core::defaults;
use fluvial_hub_fleet::{own_state, reads};
