//! ① Fields that several kinds share.

pub mod common_spec;
pub mod duration;
pub mod embedded;
pub mod operation;
pub mod operation_ref;
pub mod outage;
pub mod source;
pub mod trigger;
pub mod window;
