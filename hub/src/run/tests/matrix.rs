//! The authorization matrix: every call × every identity, over real TLS. Anything not listed as allowed must be denied.
//!
//! [`grpc`] has a row per method in the protocol's descriptors, [`rest`] one per kind and route; a missing row fails
//! the test. [`callers`] defines the identities. [`isolation`] checks that authorized callers reach only their own
//! data.

mod callers;
mod grpc;
mod isolation;
mod rest;
