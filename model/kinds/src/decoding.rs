//! ① How objects are decoded and validated.

pub mod field;
pub mod names;
pub mod schema;
pub(crate) mod value_deserializer;
