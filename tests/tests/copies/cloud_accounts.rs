//! `credentials=agent` as `docs/guides/cloud-accounts.md` describes it: who gets an agent's identity, and `fluvial storage check`.
//!
//! The identity is a `~/.aws` with MinIO's keys. Instance metadata is switched off, and every endpoint is on loopback.

mod check;
mod fixture;
mod lending;
mod machine;
mod renewal;
