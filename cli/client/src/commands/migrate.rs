//! `fluvial migrate`: copies or moves a dataset into a Storage.

use std::path::PathBuf;

use anyhow::Result;
use clap::{Args, ValueEnum};
use fluvial_kinds::kinds::MigrateMode;

use super::common::migration::{CopyArgs, dataset_or_version, spec, start};
use super::common::operation;
use crate::left_out::Consent;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Mode {
    /// Keep the copies in other Storages.
    #[default]
    Copy,
    /// Remove the copies in other Storages afterwards.
    Move,
}

impl From<Mode> for MigrateMode {
    fn from(mode: Mode) -> Self {
        match mode {
            Mode::Copy => Self::Copy,
            Mode::Move => Self::Move,
        }
    }
}

#[derive(Debug, Args)]
pub struct Arguments {
    /// The dataset, or NAME@REF for one of its versions.
    #[arg(value_parser = dataset_or_version)]
    dataset: String,
    /// The target Storage. May be repeated: the bytes then cross each priced Link once.
    #[arg(long, value_name = "STORAGE", required = true)]
    to: Vec<String>,
    #[arg(long, value_enum, default_value_t)]
    mode: Mode,
    #[command(flatten)]
    pub(crate) left_out: Consent,
    #[command(flatten)]
    copy: CopyArgs,
    #[command(flatten)]
    pub(crate) schedule: operation::ScheduleArgs,
    #[command(flatten)]
    start: operation::StartArgs,
}

/// Runs `fluvial migrate`: creates a `DataMigrate` that copies or moves a dataset into Storages.
pub(crate) async fn run(kubeconfig: Option<PathBuf>, arguments: Arguments) -> Result<()> {
    let spec = arguments.copy.apply(spec(
        &arguments.dataset,
        arguments.to.iter().map(String::as_str),
        None,
        arguments.mode.into(),
    ));
    start(kubeconfig, spec, &arguments.schedule, &arguments.start).await
}
