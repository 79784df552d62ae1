//! Commands that work on objects of any kind.

pub(crate) mod apply;
pub(crate) mod delete;
pub(crate) mod describe;
pub(crate) mod edit;
pub(crate) mod get;
pub(crate) mod grant_impact;
pub(crate) mod query;
pub(crate) mod shared_datasets;
pub(crate) mod watch;
