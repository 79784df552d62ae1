//! What the backends that talk to servers share.

pub(crate) mod dal;
pub(crate) mod exchange;
pub(crate) mod http;
pub mod signals;
