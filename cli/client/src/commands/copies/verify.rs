//! `fluvial verify`: compares copies and caches with their records, or two locations with each other.

mod caches;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::builder::Resettable;
use clap::{Args, Id};
use fluvial_base::copies::account::Account;
use fluvial_base::copies::file_report::FileReason;
use fluvial_base::helpers::text;
use fluvial_kinds::answers::locations::Comparison;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::operations::datamigrate::{DataMigrateSpec, MigrateMode};
use fluvial_kinds::uri::Uri;
use kube::Client;
use serde_json::json;

use crate::commands::common::operation::{self, ScheduleArgs, StartArgs};
use crate::commands::common::places::{self, AccessArgs, FilterArgs};
use crate::commands::common::{migration, outcome, report};
use crate::kinds::in_path;
use crate::location::is_location;
use crate::output::{self, Line, Tone};
use crate::{client, objects};

const COMPARISON_TIMEOUT: Duration = Duration::from_hours(24);
/// How many entries that could not be compared are named. If there are more, only their causes are shown.
const NAMED_LEFT_OUT: u64 = 10;

#[derive(Debug, Args)]
// The shared `--schedule` option conflicts with `--dry-run`, which `verify` lacks, so its conflicts are redefined.
#[command(mut_arg("schedule", |schedule| schedule.conflicts_with(Resettable::<Id>::Reset).conflicts_with("wait")))]
pub struct Verify {
    /// A dataset, or a folder or URI that is the source of copies or is a copy itself.
    #[arg(value_name = "DATASET|LOCATION")]
    dataset: String,
    /// Read both locations, and exit with 1 unless this one has every file of the first. They need not have been
    /// synced. With --old-source: the location that the first was cut over to.
    #[arg(conflicts_with_all = ["storage", "take_over"])]
    target: Option<String>,
    /// Only the copies in this Storage, and no caches.
    #[arg(long)]
    storage: Option<String>,
    /// Write missing and damaged files again, from another copy or the source. With --old-source: copy what was
    /// written there since the cutover, and fail on files that both sides have changed.
    #[arg(long)]
    repair: bool,
    /// Make the copies this hub's again that have changed since its snapshot. Tags that it does not know are given up.
    #[arg(long, conflicts_with = "schedule")]
    take_over: bool,
    /// After a cutover: check that nobody has written to the old source since, in place of checking the copies.
    #[arg(long, conflicts_with = "storage")]
    old_source: bool,
    /// Read every file of the old source, even if its size, time and ETag are unchanged.
    #[arg(long, requires = "old_source")]
    read_source: bool,
    /// With two locations or --old-source: succeed despite entries that cannot be compared, such as special files.
    #[arg(long)]
    allow_left_out: bool,
    /// Return at once. By default it waits, and exits with 1 if a copy or a cache differs.
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,
    #[command(flatten)]
    filter: FilterArgs,
    #[command(flatten)]
    access: AccessArgs,
    #[command(flatten)]
    pub(crate) schedule: ScheduleArgs,
    #[command(flatten)]
    start: StartArgs,
}

impl Verify {
    /// Whether the first argument is a folder or a URI, and not the name of a dataset.
    pub(crate) fn has_locations(&self) -> bool {
        is_location(&self.dataset)
    }

    /// Whether two locations are to be compared with each other.
    pub(crate) const fn is_comparison(&self) -> bool {
        self.target.is_some() && !self.old_source
    }

    /// Turns `spec` into a verification with these options.
    fn apply(&self, spec: DataMigrateSpec) -> DataMigrateSpec {
        let Self { repair, take_over, old_source, read_source, allow_left_out, .. } = *self;
        DataMigrateSpec {
            mode: MigrateMode::Verify,
            repair,
            take_over,
            old_source,
            read_source,
            allow_left_out,
            ..spec
        }
    }
}

/// Runs `fluvial verify`: compares two locations, or verifies the copies that belong to a dataset, folder or URI.
pub(crate) async fn verify(kubeconfig: Option<PathBuf>, arguments: Verify) -> Result<()> {
    let Verify { dataset, target, storage, no_wait, filter, access, schedule, start, .. } = &arguments;
    if let Some(target) = target {
        ensure!(
            is_location(dataset) && is_location(target),
            "two arguments must be folders or URIs: write a folder as ./NAME, and name a dataset's copy with --storage"
        );
        if arguments.is_comparison() {
            let has_run_options = *no_wait || schedule.is_set() || start.name.is_some() || start.priority.is_some();
            ensure!(
                !arguments.repair && !has_run_options,
                "a comparison only reads, and takes no --repair, --no-wait, --schedule, --name or --priority: `fluvial \
                 sync` repairs a copy, and --old-source checks the first location after a cutover"
            );
            return Box::pin(compare(&client::connect(kubeconfig).await?, &arguments, target)).await;
        }
    }
    ensure!(arguments.old_source || !arguments.allow_left_out, "--allow-left-out needs two locations, or --old-source");
    ensure!(filter.is_empty(), "filters are for comparing two locations: a copy is verified as it was recorded");
    let start = &StartArgs { wait: !no_wait && !schedule.is_set(), ..start.clone() };
    if !arguments.has_locations() {
        ensure!(access.is_empty(), "options are for folders and URIs: a dataset and its Storages have their own");
        return Box::pin(verify_dataset(&client::connect(kubeconfig).await?, &arguments, start)).await;
    }

    // Folders or URIs: the hub finds the copies or the cutover that belong to them, and creates the verification.
    let client = client::connect(kubeconfig).await?;
    let namespace = in_path("namespace", start.namespace.of(&client))?;
    let targets = if target.is_some() { target } else { storage };
    let mut request = places::request_for_known(&client, dataset, targets.as_slice(), access).await?;
    let verification = migration::new(namespace, arguments.apply(DataMigrateSpec::default()), schedule, start);
    request.sync = Some(operation::to_create(&*verification)?);
    let stored_verification =
        places::send(&client, namespace, &request).await?.sync.context("the hub has created no verification")?;
    operation::trace_creation(&stored_verification);
    Box::pin(migration::report(&client, &stored_verification, start)).await
}

/// Verifies a named dataset's copies and, unless an option applies only to copies, its caches.
async fn verify_dataset(client: &Client, arguments: &Verify, start: &StartArgs) -> Result<()> {
    let Verify { dataset, storage, repair, take_over, old_source, schedule, .. } = arguments;
    let namespace = in_path("namespace", start.namespace.of(client))?;
    let is_only_for_copies = storage.is_some() || *take_over || *old_source || schedule.is_set();
    let caches = if is_only_for_copies { None } else { caches::request(client, namespace, dataset).await? };
    // `status.homes` lists the dataset's copies.
    let has_only_caches = match &caches {
        Some(_) => objects::require::<Dataset>(client, namespace, dataset)
            .await?
            .status
            .is_none_or(|status| status.homes.is_empty()),
        None => false,
    };

    // Verify the copies, unless the dataset has only caches. A failure is returned only after the caches have been
    // reported too.
    let spec = arguments.apply(migration::spec(dataset, storage.as_deref(), None, MigrateMode::Verify));
    let copies_result =
        if has_only_caches { Ok(()) } else { Box::pin(migration::run(client, spec, schedule, start)).await };
    let Some(caches) = caches else { return copies_result };

    // Report on the caches. Their lines go to stderr if stdout is for JSON or YAML, or in quiet mode.
    let to_stderr = |line: &str| {
        eprintln!("{line}");
        Ok(())
    };
    let prints_to_stdout = start.output == output::Form::Table && !output::is_quiet();
    let print: fn(&str) -> Result<()> = if prints_to_stdout { output::print } else { to_stderr };
    if !start.wait {
        return copies_result.and(to_stderr(
            "the caches are being verified: `fluvial get cachelocations -o yaml` will show the results",
        ));
    }
    copies_result
        .and(Box::pin(caches.report(client, start.timeout.unwrap_or(COMPARISON_TIMEOUT), *repair, print)).await)
}

/// Compares two folders or URIs, and prints the differences. Fails unless the target has every file of the source.
async fn compare(client: &Client, arguments: &Verify, target: &str) -> Result<()> {
    let Verify { dataset: source, filter, access, start, .. } = arguments;
    let namespace = in_path("namespace", start.namespace.of(client))?;
    let mut request = places::request(client, std::slice::from_ref(source), &[target.to_owned()], access).await?;
    filter.apply(&mut request);
    request.compare = true;
    request.dry_run = true;
    let answer = places::send_within(client, namespace, &request, start.timeout.unwrap_or(COMPARISON_TIMEOUT)).await?;
    let comparison = answer.comparison.context("the hub's response has no comparison")?;
    if start.output == output::Form::Table {
        print_comparison(client, &comparison).await?;
    } else {
        output::value(
            &json!({ "equal": comparison.equal, "account": comparison.account(), "report": comparison.report }),
            start.output,
        )?;
    }

    // Fail if a file is missing or different, or if entries were left out without `--allow-left-out`.
    let Account { failed, left_out, .. } = comparison.account();
    let files = text::count(failed, "file of the source is", "files of the source are");
    if failed > 0 {
        let advice = Box::pin(advice_for_differences(client, namespace, &request.targets)).await;
        bail!("{files} missing or different at the target, or could not be compared; {advice}");
    }
    ensure!(
        left_out == 0 || arguments.allow_left_out,
        "{left_out} of the source's entries could not be compared, so the target may lack them; exclude them, or accept that \
         with --allow-left-out"
    );
    if comparison.equal == 0 {
        eprintln!("warning: no file was compared: the source has no files, or the filter selects none");
    }
    Ok(())
}

/// How to get the missing files to the target of a comparison. A sync to the target of a cutover would be refused.
async fn advice_for_differences(client: &Client, namespace: &str, targets: &[String]) -> &'static str {
    // A user who may not list datasets gets the usual advice.
    let datasets = objects::list::<Dataset>(client, namespace).await.unwrap_or_default();
    let uris: Vec<String> = targets.iter().filter_map(|text| Some(Uri::parse(text).ok()?.to_string())).collect();
    if datasets.iter().filter_map(Dataset::cutover).any(|cutover| uris.contains(&cutover.source.mount_point)) {
        "the target is in use since a cutover and may be newer, so copy only the files that you need, each with \
         `fluvial sync FILE --to DIRECTORY/`; late writes to its first source are copied by --old-source --repair"
    } else {
        "`fluvial sync` repairs a copy"
    }
}

/// Prints the entries that differ between two locations, followed by the totals.
async fn print_comparison(client: &Client, comparison: &Comparison) -> Result<()> {
    // If many entries are unsupported, such as sockets, list their causes instead of each entry.
    let grouped =
        comparison.report.unsupported().filter(|report| report.left_out > NAMED_LEFT_OUT && !output::is_verbose());
    if let Some(path) = &comparison.report_path {
        let is_grouped = |reason: &str| grouped.is_some() && FileReason::named(reason) == Some(FileReason::Unsupported);
        report::print_lines(client, path, |reason| !is_grouped(reason)).await?;
    }
    let account = comparison.account();
    let has_everything = account.lacking() + account.lost_attributes == 0;
    output::say(&[Line::new(if has_everything { Tone::Good } else { Tone::Plain }, comparison_summary(comparison))])?;
    if let Some(grouped) = &grouped {
        let (cause_lines, _) = outcome::causes(&[grouped], usize::MAX);
        output::say(&cause_lines)?;
        output::say(&[Line::new(Tone::Faint, "To list them, add -v.")])?;
    }
    Ok(())
}

/// Summarises a comparison, as in `3 equal, 1 different, 0 missing`.
fn comparison_summary(Comparison { equal, report, .. }: &Comparison) -> String {
    let missing = report.count(FileReason::Missing);
    let different = report.count(FileReason::Different);
    let optional_counts = [
        (report.failed.saturating_sub(missing + different), "not compared"),
        (report.left_out, "left out"),
        (report.count(FileReason::MetadataDropped), "without some metadata"),
        (report.count(FileReason::Foreign), "only at the target"),
    ];
    let [equal, different, missing] = [*equal, different, missing].map(text::number);
    let mut text = format!("{equal} equal, {different} different, {missing} missing");
    text.extend(
        optional_counts
            .iter()
            .filter(|(count, _)| *count > 0)
            .map(|(count, label)| format!(", {} {label}", text::number(*count))),
    );
    text
}
