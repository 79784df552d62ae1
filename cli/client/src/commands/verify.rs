//! `fluvial verify`: reads copies again.

use std::path::PathBuf;

use anyhow::Result;
use clap::builder::Resettable;
use clap::{Args, Id};
use fluvial_kinds::kinds::{DataMigrateSpec, MigrateMode};

use super::migrate;
use super::operation::{ScheduleArgs, StartArgs};

#[derive(Debug, Args)]
// --schedule excludes --dry-run, which a verification does not have.
#[command(mut_arg("schedule", |schedule| schedule.conflicts_with(Resettable::<Id>::Reset).conflicts_with("wait")))]
pub struct Verify {
    dataset: String,
    /// Only the copies in this Storage.
    #[arg(long)]
    storage: Option<String>,
    /// Write missing and damaged files again, from another copy or the source.
    #[arg(long)]
    repair: bool,
    /// Make the copies this hub's again that have changed since its snapshot. Tags that it does not know are given up.
    #[arg(long, conflicts_with = "schedule")]
    take_over: bool,
    /// After a cutover: check that nobody has written to the old source since, in place of checking the copies.
    #[arg(long, conflicts_with_all = ["storage", "repair"])]
    old_source: bool,
    /// Read every file of the old source, even if its size, time and ETag are unchanged.
    #[arg(long, requires = "old_source")]
    read_source: bool,
    /// Return at once. By default it waits, and exits with 1 if a copy differs.
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,
    #[command(flatten)]
    schedule: ScheduleArgs,
    #[command(flatten)]
    start: StartArgs,
}

pub(crate) async fn verify(kubeconfig: Option<PathBuf>, arguments: Verify) -> Result<()> {
    let Verify { dataset, storage, repair, take_over, old_source, read_source, no_wait, schedule, start } = arguments;
    let spec = migrate::spec(&dataset, storage.as_deref(), None, MigrateMode::Verify);
    let spec = DataMigrateSpec { repair, take_over, old_source, read_source, ..spec };
    migrate::start(kubeconfig, spec, &schedule, &StartArgs { wait: !no_wait && !schedule.is_set(), ..start }).await
}
