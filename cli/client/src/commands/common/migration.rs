//! Builds a DataMigrate from the command line, creates it, and reports on it. `sync`, `migrate`, `verify` and `cutover`
//! each create one.

mod plan;

use std::time::Duration;

use anyhow::Result;
use clap::{Args, ValueEnum};
use fluvial_base::copies::archive::RestoreTier;
use fluvial_base::copies::copy_options::CopyOptions;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::answers::locations::LocationAnswer;
use fluvial_kinds::kinds::data::dataset::reference::{reference_problem, split_reference};
use fluvial_kinds::kinds::operations::datamigrate::{
    DataEnd, DataMigrate, DataMigrateSpec, DataMigrateStatus, DatasetRef, MigrateMode, MigrateVerify, NAMES_CHANGES,
    StorageRef,
};
use fluvial_kinds::kinds::parts::common_spec::CommonSpec;
use fluvial_kinds::kinds::parts::operation::OperationStatus;
use fluvial_kinds::resource::Resource as _;
use kube::Client;
use serde_json::Value;

use super::progress::{CommonStatus, Progress};
use super::{operation, report, times};
use crate::kinds::in_path;
use crate::location::is_location;
use crate::{client, objects, output};

/// The default timeout of a dry run. It is long because a dry run lists both the source and the target.
pub(crate) const DRY_RUN_TIMEOUT: Duration = Duration::from_hours(1);
/// The default timeout with `--restore-archived`. Restoring a single batch of archived objects can take two days.
const RESTORE_TIMEOUT: Duration = Duration::from_hours(30 * 24);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Verify {
    /// Use the store's checksums where it has them, otherwise read back.
    #[default]
    Checksum,
    /// Read every byte back.
    ReadBack,
}

impl From<Verify> for MigrateVerify {
    fn from(verify: Verify) -> Self {
        match verify {
            Verify::Checksum => Self::Checksum,
            Verify::ReadBack => Self::ReadBack,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Tier {
    Bulk,
    Standard,
    Expedited,
}

impl From<Tier> for RestoreTier {
    fn from(tier: Tier) -> Self {
        match tier {
            Tier::Bulk => Self::Bulk,
            Tier::Standard => Self::Standard,
            Tier::Expedited => Self::Expedited,
        }
    }
}

/// The arguments of all commands that copy a dataset.
#[derive(Debug, Args)]
pub(crate) struct CopyArgs {
    /// How the copy is verified.
    #[arg(long, value_enum, default_value_t)]
    verify: Verify,
    /// A fixed number of parallel streams. Default: as many as the line and the stores take.
    #[arg(long)]
    parallelism: Option<u32>,
    /// The cost limit for all targets, at the prices of Links and Storages. An unknown cost does not pass it.
    #[arg(long, value_name = "AMOUNT")]
    max_cost: Option<f64>,
    /// How many files may have left the source. With more, a sync stops and a migration keeps the previous copy.
    /// As in rclone, -1 means any number. Default: half.
    #[arg(long, value_name = "N", allow_negative_numbers = true, value_parser = deletion_limit)]
    max_delete: Option<u64>,
    /// Have the source restore its archived objects, wait for them, and copy them. Default tier: bulk, the cheapest and
    /// slowest. --timeout then defaults to 30 days.
    #[arg(long, value_enum, value_name = "TIER", num_args = 0..=1, require_equals = true, default_missing_value = "bulk")]
    restore_archived: Option<Tier>,
    /// The storage class of the objects that are written, such as STANDARD_IA. Default: the Storage's option
    /// storage_class.
    #[arg(long, value_name = "CLASS")]
    storage_class: Option<String>,
    /// Set this header on every object of the copy, such as 'Cache-Control: max-age=3600', 'x-amz-meta-NAME: VALUE' or
    /// 'x-amz-tagging: KEY=VALUE'. May be repeated. Default: the Storage's option headers.
    #[arg(long = "header", value_name = "HEADER")]
    headers: Vec<String>,
    /// Only show what would be added, changed and removed. --timeout then defaults to 1h.
    #[arg(long, conflicts_with = "name")]
    dry_run: bool,
}

/// Parses `--max-delete`, where -1 means no limit.
fn deletion_limit(text: &str) -> Result<u64, String> {
    if text == "-1" {
        return Ok(fluvial_base::copies::transfer::UNLIMITED);
    }
    text.parse().map_err(|_| "write a number of files, or -1 for no limit".to_owned())
}

impl CopyArgs {
    pub(crate) const fn is_dry_run(&self) -> bool {
        self.dry_run
    }

    /// Adds these options to `spec`.
    pub(crate) fn apply(&self, spec: DataMigrateSpec) -> DataMigrateSpec {
        let Self {
            verify,
            parallelism,
            max_cost,
            max_delete,
            restore_archived,
            ref storage_class,
            ref headers,
            dry_run,
        } = *self;
        let ttl_seconds_after_finished = dry_run.then_some(operation::DRY_RUN_TTL_SECONDS);
        DataMigrateSpec {
            verify: verify.into(),
            parallelism,
            max_cost,
            max_delete,
            copy: CopyOptions { restore_archived: restore_archived.map(Into::into), ..spec.copy },
            storage_class: storage_class.clone().unwrap_or_default(),
            headers: headers.clone(),
            common: CommonSpec { dry_run, ttl_seconds_after_finished, ..spec.common },
            ..spec
        }
    }
}

/// Validates an argument `NAME` or `NAME@REF`. `NAME@` is refused, because in a spec an empty reference would mean the
/// newest data.
pub(crate) fn dataset_or_version(text: &str) -> Result<String, String> {
    if is_location(text) {
        return Err(format!(
            "this is a location, not a dataset: `fluvial sync` takes one, and `fluvial dataset create NAME --source {}` \
             gives it a name",
            fluvial_kinds::uri::redacted(text)
        ));
    }
    match split_reference(text).1.and_then(reference_problem) {
        Some(problem) => Err(format!("the version after @ {problem}")),
        None => Ok(text.to_owned()),
    }
}

/// Normalizes the value of `--path` for a spec: `.` becomes `/`, and a leading `./` is dropped.
pub(crate) fn storage_path(path: &str) -> &str {
    if matches!(path, "" | "." | "./") { "/" } else { path.trim_start_matches("./") }
}

/// The spec of a DataMigrate of `NAME` or `NAME@REF` with the default settings.
pub(crate) fn spec<'a>(
    dataset: &str,
    storages: impl IntoIterator<Item = &'a str>,
    path: Option<&str>,
    mode: MigrateMode,
) -> DataMigrateSpec {
    let path = path.map_or("", storage_path);
    let mut storages: Vec<_> =
        storages.into_iter().map(|name| StorageRef { name: name.to_owned(), path: path.to_owned() }).collect();
    let (dataset, version) = split_reference(dataset);
    DataMigrateSpec {
        version: version.unwrap_or_default().to_owned(),
        from: DataEnd {
            dataset: Some(DatasetRef { name: dataset.to_owned(), ..DatasetRef::default() }),
            ..DataEnd::default()
        },
        to: DataEnd {
            // A single target moves into `storage`, which leaves `storages` empty.
            storage: if storages.len() == 1 { storages.pop() } else { None },
            storages,
            ..DataEnd::default()
        },
        mode,
        ..DataMigrateSpec::default()
    }
}

/// Builds a `DataMigrate` from `spec` and the user's name, priority and schedule, without sending it. With `-v`, an
/// annotation asks for a report that names the changed files.
pub(crate) fn new(
    namespace: &str,
    spec: DataMigrateSpec,
    schedule: &operation::ScheduleArgs,
    start: &operation::StartArgs,
) -> Box<DataMigrate> {
    let CommonSpec { dry_run, ttl_seconds_after_finished, .. } = spec.common;
    let common = CommonSpec { dry_run, ttl_seconds_after_finished, ..schedule.common(start) };
    let spec = DataMigrateSpec { common, ..spec };
    let mut operation = Box::new(DataMigrate::new(namespace, start.name.as_deref().unwrap_or_default(), spec));
    if output::is_verbose() {
        operation.metadata.annotations.insert(NAMES_CHANGES.to_owned(), "true".to_owned());
    }
    operation
}

/// Creates a `DataMigrate`, and reports on it. Unless the user has named it, its name is generated from the dataset's.
pub(crate) async fn run(
    client: &Client,
    spec: DataMigrateSpec,
    schedule: &operation::ScheduleArgs,
    start: &operation::StartArgs,
) -> Result<()> {
    let mut request = new(in_path("namespace", start.namespace.of(client))?, spec, schedule, start);
    let (namespace, name) = request.dataset().unwrap_or_default();
    times::explain_time(client, namespace, (name, Some(&request.spec.version))).await;
    if request.metadata.name.is_empty() {
        request.metadata.generate_name = format!("{}-", in_path("dataset", request.dataset().unwrap_or_default().1)?);
    }
    let stored = operation::make(client, &*request).await?.stored;
    Box::pin(report(client, &stored, start)).await
}

/// Reports on a `DataMigrate` that the hub has just stored. For a dry run, shows the plan and deletes the operation.
/// Otherwise waits if requested, and adds the files or tables that the result is about.
pub(crate) async fn report(client: &Client, stored: &Value, start: &operation::StartArgs) -> Result<()> {
    let request = Box::new(objects::decode::<DataMigrate>(stored)?);
    let (namespace, name) = (request.metadata.namespace.as_str(), request.metadata.name.as_str());
    let path = &operation::path(&DataMigrate::INFO, namespace, name)?;
    if request.spec.common.dry_run {
        let show_plan = async {
            let timeout = start.timeout.unwrap_or(DRY_RUN_TIMEOUT);
            let planned_status = follow(client, namespace, name, timeout, &mut Progress::silent()).await?;
            plan::show(client, plan::Origin::Stored(namespace), name, &request, &planned_status, start.output).await
        };
        let plan_result = Box::pin(show_plan).await;
        // A failed deletion is ignored, because the hub also deletes a finished dry run when its TTL has passed.
        let _ = client::delete(client, path).await;
        return plan_result;
    }
    let timeout = start.timeout.or(request.spec.copy.restore_archived.map(|_| RESTORE_TIMEOUT));
    let start = &operation::StartArgs { timeout, ..start.clone() };
    let outcome = operation::report_created(client, (&DataMigrate::INFO, namespace, name), stored, start).await;

    // A verification and a failed `--undo` list the files that differ. A cutover that failed because its source kept
    // changing lists the changes.
    let names_files = request.spec.mode == MigrateMode::Verify || (request.spec.undo && outcome.is_err());
    if start.wait && start.output == output::Form::Table {
        if names_files {
            return outcome.and(report::print_lines(client, path, |reason| reason != "Foreign").await);
        }
        let is_failed_cutover = request.spec.mode == MigrateMode::Cutover && outcome.is_err() && !output::is_verbose();
        if is_failed_cutover && has_reason(client, path, &Reason::SourceChanging).await {
            output::say(&[output::Line::plain("Its last pass still found these changes:")])?;
            return outcome.and(report::print_changes(client, path, plan::NAMED_ADDITIONS).await);
        }
    }
    if request.spec.relocate_tables && start.wait && start.output == output::Form::Table {
        let finished_operation = objects::decode::<DataMigrate>(&client::get(client, path, client::JSON).await?)?;
        output::say(&plan::tables(&finished_operation.status.unwrap_or_default()))?;
    }
    outcome
}

/// Whether the status of the operation at `path` has this reason. False if it cannot be read.
async fn has_reason(client: &Client, path: &str, reason: &Reason) -> bool {
    client::get(client, path, client::JSON).await.is_ok_and(|found| found["status"]["reason"] == reason.as_str())
}

/// Shows the plan of a dry run between locations.
pub(crate) async fn show_preview(client: &Client, answer: &LocationAnswer, start: &operation::StartArgs) -> Result<()> {
    let Some(sync) = &answer.sync else { anyhow::bail!("the hub's response has no plan") };
    let mut planned = Box::new(objects::decode::<DataMigrate>(sync)?);
    let status = planned.status.take().unwrap_or_default();
    Box::pin(plan::show(client, plan::Origin::Answer(answer), &planned.metadata.name, &planned, &status, start.output))
        .await
}

/// Waits until a migration reaches a final phase.
pub(crate) async fn follow(
    client: &Client,
    namespace: &str,
    name: &str,
    within: Duration,
    progress: &mut Progress,
) -> Result<DataMigrateStatus> {
    let ended = operation::follow(client, (&DataMigrate::INFO, namespace, name), within, progress).await?;
    objects::decode_answer(&ended)
}

/// Checks that a migration completed.
///
/// # Errors
/// The phase and reason, if it did not.
pub(crate) fn complete(name: &str, status: &DataMigrateStatus) -> Result<()> {
    let OperationStatus { phase, reason, message, .. } = status.operation.clone();
    operation::complete(name, &CommonStatus { phase, reason, message, ..CommonStatus::default() })
}
