//! Jobs, flows and schedules.

pub(crate) mod flows;
pub(crate) mod lineage;
pub(crate) mod operation_faults;
pub(crate) mod process_limits;
pub(crate) mod processes;
pub(crate) mod schedules;
