//! The scale of a benchmark run.

use clap::ValueEnum;

/// Benchmark size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Size {
    Small,
    Full,
}
