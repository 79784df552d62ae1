//! ① Fields that several kinds share.

pub(crate) mod common_spec;
pub(crate) mod duration;
pub mod embedded;
pub mod operation;
pub(crate) mod operation_ref;
pub(crate) mod outage;
pub mod source;
pub mod trigger;
pub mod window;
