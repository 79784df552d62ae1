//! What tests and the simulation need of the store. Only builds with debug assertions have it.

#[cfg(any(test, debug_assertions))]
pub mod contract;
#[cfg(debug_assertions)]
pub(crate) mod probe;
#[cfg(debug_assertions)]
pub mod single_node;
