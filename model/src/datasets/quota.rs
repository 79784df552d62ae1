//! ③ Quotas on bytes: how large a copy in a Storage may become ([`copies`]), and how much a cache may hold
//! ([`caches`]).
//!
//! Invariants: bytes are reserved before they are written; lowering a limit does not take back bytes that were already
//! granted.

pub mod caches;
pub mod copies;
mod limit;

pub use self::limit::Limit;
