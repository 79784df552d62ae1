//! Conversions between protobuf messages and model types, one file per family.

mod audit;
pub mod store;
