//! Commands about users, teams and what they may do.

pub(crate) mod audit;
pub(crate) mod grant;
pub(crate) mod namespace;
pub(crate) mod user;
