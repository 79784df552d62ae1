//! The API from outside: requests into the router, over a real single-node store.

mod access_grants;
mod bad_input;
mod clients;
mod delegated;
mod deletion;
mod deletion_preview;
pub(crate) mod harness;
mod objects;
mod quota;
mod references;
mod rights;
mod roles;
mod runtimes;
mod shared_inputs;
mod tables;
mod trust;
mod unknown_names;
mod unreachable;
mod watching;
