//! What all benchmarks share: measuring, statistics, and the programs that are measured.

pub(crate) mod figures;
pub(crate) mod footprint;
pub(crate) mod measured;
pub(crate) mod programs;
pub(crate) mod size;
