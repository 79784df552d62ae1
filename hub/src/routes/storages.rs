//! The routes about copies and the Storages that hold them.

pub(crate) mod adopt;
pub(crate) mod copies;
pub(crate) mod cutover_plan;
pub(crate) mod export;
pub(crate) mod rule_plan;
pub(crate) mod storage;
