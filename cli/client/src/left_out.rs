//! The result of a command that has done its work but has left out data, and the option that accepts it.

use anyhow::Result;
use clap::Args;
use fluvial_base::helpers::text;

/// The error of a command whose target lacks this many entries with data.
#[derive(Debug, thiserror::Error)]
#[error(
    "{} left out: see `{listed_by}`, or accept that with --allow-left-out",
    text::count(*.entries, "entry with data was", "entries with data were")
)]
pub struct LeftOut {
    pub(crate) entries: u64,
    /// The command that lists the entries.
    pub(crate) listed_by: String,
}

impl LeftOut {
    /// The exit status that tells this result from a failure.
    pub const EXIT_STATUS: u8 = 3;
}

#[derive(Debug, Clone, Copy, Args)]
pub struct Consent {
    /// Exit with 0 instead of 3 if data was left out, such as a file whose name is not UTF-8.
    #[arg(long)]
    allow_left_out: bool,
}

impl Consent {
    /// Turns a [`LeftOut`] into a success, if the user has accepted it.
    pub(crate) fn apply(self, result: Result<()>) -> Result<()> {
        result.or_else(|error| if self.allow_left_out && error.is::<LeftOut>() { Ok(()) } else { Err(error) })
    }
}
