//! Conversions between protobuf messages and base types, one file per family.

mod audit;
pub mod store;
