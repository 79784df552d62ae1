//! ① What the API says about itself and about a caller's rights.

pub(crate) mod definitions;
pub mod discovery;
pub mod openapi;
pub mod reviews;
