//! Helpers to create, find and wait for operations of any kind.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use clap::Args;
use fluvial_base::reporting::reason::Reason;
use fluvial_diagnostics::traces;
use fluvial_kinds::display::human_duration;
use fluvial_kinds::kinds::OPERATIONS;
use fluvial_kinds::kinds::operations::datamigrate::DataMigrateStatus;
use fluvial_kinds::kinds::operations::dataprocess::DataProcess;
use fluvial_kinds::kinds::parts::common_spec::CommonSpec;
use fluvial_kinds::kinds::parts::operation::OperationStatus;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::kinds::parts::trigger::Trigger;
use fluvial_kinds::resource::{KindInfo, Resource};
use kube::Client;
use serde_json::Value;
use tokio::time::Instant;

use super::outcome::{self, Outcome};
use super::progress::{CommonStatus, Progress};
use super::{logs, report};
use crate::args::{Namespace, duration, namespace_flag};
use crate::client::{self, JSON};
use crate::kinds::in_path;
use crate::left_out::LeftOut;
use crate::objects;
use crate::output::{self, Line};
use crate::reboot::Reboot;
use crate::scans::scan_problem;
use crate::wait::{self, Check};

/// The default timeout when waiting for an operation.
pub(crate) const DAY: Duration = Duration::from_secs(24 * 3600);

/// The default timeout for a dry run, which may have to wait for an agent or a scan.
const DRY_RUN_TIMEOUT: Duration = Duration::from_secs(60);
/// The TTL in seconds of a finished dry run, in case the command fails to delete it.
pub(crate) const DRY_RUN_TTL_SECONDS: i64 = 600;

/// The arguments common to all commands that start an operation.
#[derive(Debug, Clone, Args)]
pub struct StartArgs {
    /// Wait until it ends; exit with 0 only if it succeeds.
    #[arg(long)]
    pub wait: bool,
    /// How long to wait; the operation continues afterwards. Default: 24h.
    #[arg(long, value_parser = duration)]
    pub timeout: Option<Duration>,
    /// The operation's name. Default: generated from the dataset's.
    #[arg(long)]
    pub name: Option<String>,
    /// Priority in the queues of clusters and links; higher goes first. Default: 0.
    #[arg(long, value_name = "NUMBER", allow_hyphen_values = true)]
    pub priority: Option<i32>,
    #[command(flatten)]
    pub namespace: Namespace,
    #[arg(short, long, value_enum, default_value_t)]
    pub output: output::Form,
}

/// The arguments for recurring operations.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ScheduleArgs {
    /// Repeat on this cron schedule, such as "*/2 * * * *".
    #[arg(long, value_name = "CRON", conflicts_with_all = ["wait", "dry_run"])]
    schedule: Option<String>,
    /// The time zone of --schedule, such as Europe/Berlin. Default: UTC.
    #[arg(long, value_name = "ZONE", requires = "schedule")]
    time_zone: Option<String>,
    #[command(flatten)]
    pub(crate) reboot: Reboot,
}

impl ScheduleArgs {
    /// What the user has said about reboots, if there is a schedule.
    pub(crate) fn lasting_work(&self) -> Option<Reboot> {
        self.is_set().then_some(self.reboot)
    }

    pub(crate) const fn is_set(&self) -> bool {
        self.schedule.is_some()
    }

    /// The fields that every operation's spec takes from `--priority`, `--schedule` and `--time-zone`.
    pub(crate) fn common(&self, start: &StartArgs) -> CommonSpec {
        let once = CommonSpec { priority: start.priority, ..CommonSpec::default() };
        let Some(schedule) = self.schedule.clone() else { return once };
        let trigger = self.time_zone.clone().map(|time_zone| Trigger { time_zone, ..Trigger::default() });
        CommonSpec { policy: "Cron".to_owned(), schedule, trigger, ..once }
    }
}

/// An operation that the hub has just created.
pub(crate) struct Made {
    /// The operation's name, which the hub may have generated.
    pub name: String,
    /// The object as the hub has stored it.
    pub stored: Value,
}

/// Identifies an operation by its kind, namespace and name, in this order.
pub(crate) type Named<'a> = (&'a KindInfo, &'a str, &'a str);

/// Creates an operation, and returns its name and the stored object.
pub(crate) async fn make<R: Resource>(client: &Client, request: &R) -> Result<Made> {
    let object = to_create(request)?;
    let path =
        client::with_query(&objects::path(&R::INFO, &request.meta().namespace, None), [client::REQUIRE_REFERENCES]);
    let created = client::create(client, &path, &object).await?;
    let name = objects::decode::<R>(&created)?.meta().name.clone();
    trace_creation(&created);
    Ok(Made { name, stored: created })
}

/// Serializes a new operation for the hub. If tracing is on, adds an annotation with the time at which its trace
/// begins.
pub(crate) fn to_create<R: Resource>(request: &R) -> Result<Value> {
    let mut object = request.to_value().context("writing the operation as JSON")?;
    if traces::is_enabled() {
        object["metadata"]["annotations"][traces::TRACED_SINCE] = jiff::Timestamp::now().to_string().into();
    }
    Ok(object)
}

/// Records the creation of an operation in its trace, if it has one.
pub(crate) fn trace_creation(created: &Value) {
    if let Some(trace) = created["metadata"]["uid"].as_str().and_then(traces::Trace::of) {
        trace.created();
    }
}

/// Waits for a dry-run operation to finish, deletes it, and returns its status, which holds the plan.
pub(crate) async fn plan(client: &Client, named: Named<'_>, timeout: Option<Duration>) -> Result<Value> {
    let (info, namespace, name) = named;
    let planned = follow(client, named, timeout.unwrap_or(DRY_RUN_TIMEOUT), &mut Progress::silent()).await;
    // A failed deletion is ignored, because the hub also deletes a finished dry run when its TTL has passed.
    let _ = client::delete(client, &path(info, namespace, name)?).await;
    planned
}

/// Reports that an operation was created. With `--wait`, waits for its result; otherwise prints the command with which
/// to follow it, or the object as JSON or YAML.
pub(crate) async fn report_created(
    client: &Client,
    named: Named<'_>,
    created: &Value,
    start: &StartArgs,
) -> Result<()> {
    let (info, namespace, name) = named;
    let is_table = start.output == output::Form::Table;
    if is_table && (!start.wait || output::is_verbose()) {
        output::say(&[Line::plain(format!("{}.{}/{name} created", info.singular, info.group))])?;
    }
    if start.wait {
        return wait_since(client, named, start.timeout, start.output, Some(Instant::now())).await;
    }
    if !is_table {
        return output::value(created, start.output);
    }
    if created["spec"]["schedule"].as_str().is_some_and(|schedule| !schedule.is_empty()) {
        eprintln!("see its runs: fluvial op list -n {namespace}");
    } else {
        eprintln!("to follow it, run: fluvial op wait {name} -n {namespace}");
    }
    Ok(())
}

/// Finds the kind of the operation with this name.
///
/// # Errors
/// If there is none, or several of different kinds.
pub(crate) async fn find(client: &Client, namespace: &str, name: &str) -> Result<&'static KindInfo> {
    let mut matching_kinds: Vec<&'static KindInfo> = Vec::new();
    for info in OPERATIONS {
        match client::get(client, &path(info, namespace, name)?, JSON).await {
            Ok(_) => matching_kinds.push(info),
            Err(failure) if failure.is_not_found() => {}
            Err(failure) => return Err(failure.into()),
        }
    }
    match matching_kinds.as_slice() {
        [only_kind] => Ok(only_kind),
        [] => bail!("there is no operation \"{name}\" in namespace \"{namespace}\""),
        several_kinds => {
            let kinds: Vec<&str> = several_kinds.iter().map(|info| info.kind).collect();
            bail!("\"{name}\" is the name of several operations: {}", kinds.join(", "))
        }
    }
}

/// Waits for an operation, and shows its progress and its result. Ctrl-C stops waiting but does not cancel it.
///
/// # Errors
/// If the operation ends without completing, or is still running when the wait ends.
pub(crate) async fn wait(
    client: &Client,
    named: Named<'_>,
    timeout: Option<Duration>,
    form: output::Form,
) -> Result<()> {
    wait_since(client, named, timeout, form, None).await
}

/// Waits for an operation while showing its progress, prints its result in `form`, and fails unless it completed
/// without leaving out data.
///
/// Ctrl-C stops the wait, but not the operation. `created_at` is when this command created the operation, if it did;
/// the result then states the time since.
async fn wait_since(
    client: &Client,
    operation_id: Named<'_>,
    timeout: Option<Duration>,
    form: output::Form,
    created_at: Option<Instant>,
) -> Result<()> {
    let (info, namespace, name) = operation_id;
    let time_limit = timeout.unwrap_or(DAY);
    let is_process = info.kind == DataProcess::INFO.kind;
    let until_ended = Box::pin(async {
        if is_process && form == output::Form::Table {
            follow_with_output(client, operation_id, time_limit).await
        } else {
            follow_object(client, operation_id, time_limit, &mut Progress::stderr()).await
        }
    });
    let operation = tokio::select! {
        operation = until_ended => operation?,
        interrupted = tokio::signal::ctrl_c() => {
            interrupted.context("listening for Ctrl-C")?;
            bail!("{}", still_running_message(namespace, name, "interrupted while waiting"));
        }
    };
    match form {
        output::Form::Table => {
            Box::pin(show_result(client, info, &operation, created_at.map(|at| at.elapsed()))).await?
        }
        form => output::value(&operation["status"], form)?,
    }
    match complete(name, &common_status(&operation["status"])?) {
        Err(error) if is_process => bail!("{error}; see its output: `fluvial op logs {name} -n {namespace}`"),
        outcome => outcome?,
    }
    let Some(entries) = operation["status"]["dataLeftOut"].as_u64() else { return Ok(()) };
    let flag = namespace_flag(namespace, client.default_namespace());
    bail!(LeftOut { entries, listed_by: format!("fluvial op report {name}{flag}") })
}

/// Prints the result of an operation. For a sync to several targets, prints one result for each target.
///
/// `waited` is the time since this command created the operation, if it did.
async fn show_result(client: &Client, info: &KindInfo, operation: &Value, waited: Option<Duration>) -> Result<()> {
    let namespace = output::cell(&operation["metadata"]["namespace"]);
    let mut parts = Vec::new();
    // A sync to several targets has one operation (a part) for each, so fetch those. With `--follow` the parts are
    // deleted, so the sync's own message is shown, which names each target.
    if operation["spec"]["mode"] == "sync" && operation["spec"]["follow"].is_null() {
        let targets = operation["status"]["targets"].as_array().into_iter().flatten();
        for part in targets.filter_map(|target| target["operation"].as_str()) {
            parts.push(client::get(client, &path(info, &namespace, part)?, JSON).await.ok());
        }
    }
    // If any part cannot be read, show the result of the whole operation instead.
    let parts = parts.into_iter().collect::<Option<Vec<Value>>>().unwrap_or_default();
    let results = if parts.is_empty() { std::slice::from_ref(operation) } else { &parts };
    // The time waited applies to the whole operation. Each part shows its own run time instead.
    let waited = if parts.is_empty() { waited } else { None };

    // The command's error comes last, so say now that the files which follow are not a cutover's result.
    let status = &operation["status"];
    if operation["spec"]["mode"] == "cutover" && status["phase"] == "Failed" && status["report"].is_object() {
        output::say(&[Line::new(output::Tone::Bad, "The cutover has failed.")])?;
    }
    let overall_outcome = Outcome::of(operation, client.default_namespace(), None)?;
    let outcomes = results
        .iter()
        .map(|result| Ok(Outcome::of(result, client.default_namespace(), waited)?.within(&overall_outcome)));
    let lines_per_result = outcome::of_targets(&outcomes.collect::<Result<Vec<_>>>()?, output::remarks_printed());
    for (result, lines) in results.iter().zip(lines_per_result) {
        if output::is_verbose() && result["status"]["changes"].is_object() {
            let name = output::cell(&result["metadata"]["name"]);
            show_details(client, &path(info, &namespace, &name)?, result).await?;
        }
        output::say(&lines)?;
    }
    output::say(&dry_run_plan(&operation["status"]))
}

/// Prints what `-v` adds to the result of a copy: the files that it changed, and the route that the bytes took. `path`
/// is the operation's API path.
async fn show_details(client: &Client, path: &str, operation: &Value) -> Result<()> {
    let status: DataMigrateStatus = objects::decode_answer(&operation["status"])?;
    // A verification changes nothing. Without an `account` (the final count of the files at both ends), the listed
    // changes were only planned.
    if operation["spec"]["mode"] != "verify" && status.account.is_some() {
        report::print_changes(client, path, u64::MAX).await?;
    }
    output::say(&status.plan.as_ref().map(outcome::route).unwrap_or_default())
}

fn warnings(status: &Value) -> impl Iterator<Item = &str> {
    status["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str)
}

/// Waits for a DataProcess to end while printing its output, and returns the operation. A failure to read the output
/// only causes a warning.
async fn follow_with_output(client: &Client, operation_id: Named<'_>, timeout: Duration) -> Result<Value> {
    let (info, namespace, name) = operation_id;
    let path = path(info, namespace, name)?;
    let mut progress = Progress::reasons();
    let mut printing = Box::pin(logs::follow_from_start(client, &path));
    let mut following = Box::pin(follow_object(client, operation_id, timeout, &mut progress));
    // Either may finish first. If the process ends first, its remaining output gets a limited time to arrive.
    let (operation, print_result) = tokio::select! {
        print_result = &mut printing => (following.await?, print_result),
        operation = &mut following => {
            let operation = operation?;
            let rest = tokio::time::timeout(client::RESPONSE_TIMEOUT, printing).await;
            (operation, rest.unwrap_or_else(|elapsed| Err(elapsed.into())))
        }
    };
    if let Err(error) = print_result {
        eprintln!("warning: the output may be incomplete: {error:#}");
    }
    Ok(operation)
}

/// The plan in the `status` of a backup's or restore's dry run: which cluster would write where, and why. Empty for any
/// other operation.
fn dry_run_plan(status: &Value) -> Vec<Line> {
    let target = status.get("uri").or_else(|| status.pointer("/infos/BackupLocationPath"));
    let Some(target) = target else { return Vec::new() };
    if status["reason"] != "DryRun" {
        return Vec::new();
    }
    let reasons = status["reasons"].as_array().into_iter().flatten();
    let mut lines = vec![
        Line::fact("Cluster", &output::cell(&status["executor"])),
        Line::fact("To", &output::cell(target)),
        Line::plain("Considered:"),
    ];
    lines.extend(reasons.map(|reason| Line::plain(format!("  {}", output::cell(reason)))));
    lines
}

/// The name of the dataset that an operation works on. Each kind keeps it in a different field, and a flow has none.
pub(crate) fn dataset_of(operation: &Value) -> Option<&str> {
    let fields = ["/spec/dataset", "/spec/dataset/name", "/spec/from/dataset/name", "/spec/to/dataset/name"];
    fields.iter().find_map(|field| operation.pointer(field)?.as_str())
}

/// Fails unless the operation `name` has completed. A sync with `--follow` that has finished a pass counts as
/// completed.
///
/// # Errors
/// The phase and reason, if it did not.
pub(crate) fn complete(name: &str, status: &CommonStatus) -> Result<()> {
    if status.phase == OperationPhase::Complete || status.reason == Reason::Following {
        return Ok(());
    }
    if status.phase == OperationPhase::Failed {
        bail!("{}: {}", status.reason, status.message);
    }
    bail!("operation \"{name}\" is {}: {}: {}", status.phase.as_str(), status.reason, status.message)
}

fn still_running_message(namespace: &str, name: &str, why: &str) -> String {
    format!(
        "operation \"{name}\": {why}; it continues: follow it with `fluvial op wait {name} -n {namespace}`, or stop it with \
         `fluvial op cancel {name} -n {namespace}`"
    )
}

/// Polls an operation until it reaches a final phase, and returns its status. Tolerates hub outages.
///
/// # Errors
/// If it is deleted, or on timeout, in which case it continues.
pub(crate) async fn follow(
    client: &Client,
    named: Named<'_>,
    within: Duration,
    progress: &mut Progress,
) -> Result<Value> {
    Ok(follow_object(client, named, within, progress).await?["status"].take())
}

/// Polls an operation until it has ended, and returns the whole object. Meanwhile shows its progress and warnings, and
/// tolerates hub outages.
///
/// A sync with `--follow` never ends, so the wait stops after one pass over its files. Fails if the operation is
/// deleted, or still runs after `timeout`.
async fn follow_object(
    client: &Client,
    operation_id: Named<'_>,
    timeout: Duration,
    progress: &mut Progress,
) -> Result<Value> {
    let (info, namespace, name) = operation_id;
    let path = path(info, namespace, name)?;
    // The latest status message in parentheses, for the error after a timeout.
    let mut last_message = String::new();
    let mut passes_at_start = None;
    let mut shown_warnings = Vec::new();
    // Each poll that must go on waiting returns `Check::QUIET`, which prints nothing: the progress display already
    // shows why the operation waits.
    let wait_result = wait::until(timeout, async |wait| {
        let mut object = match client::get(client, &path, JSON).await {
            Ok(object) => object,
            Err(failure) if failure.is_transient() => {
                progress.show_error(&failure.to_string());
                return Ok(Check::QUIET);
            }
            Err(failure) if failure.is_not_found() => bail!("operation \"{name}\" was deleted before it finished"),
            Err(failure) => return Err(failure.into()),
        };
        wait.watch(client, &path, &object);
        let status = current_status(&object);
        let mut common = if status.is_null() { CommonStatus::default() } else { common_status(&status)? };
        // A pending operation may be waiting for its dataset's scan, so add the scan's problem to the message.
        if common.phase == OperationPhase::Pending
            && !common.message.is_empty()
            && let Some(dataset) = dataset_of(&object)
            && let Some(problem) = scan_problem(client, namespace, dataset).await
            && !common.message.contains(&problem)
        {
            common.message = format!("{}: {problem}", common.message);
        }
        last_message = if common.message.is_empty() { String::new() } else { format!(" ({})", common.message) };

        // Show each warning once, and update the progress display.
        for warning in warnings(&status) {
            if !shown_warnings.iter().any(|shown| shown == warning) {
                progress.warn(warning);
                shown_warnings.push(warning.to_owned());
            }
        }
        progress.show(&common);
        // A sync with --follow never ends. Stop waiting once it has finished a pass and is waiting for the next.
        let is_between_passes = status["follow"].is_object() && status["passes"]["nextTime"].is_string();
        if common.phase.is_final() || is_between_passes {
            return Ok(Check::Done(object));
        }
        // If the source changes all the time, no poll may find the sync idle. So also stop when another pass has
        // succeeded.
        let passes = status["follow"]["passes"].as_u64().unwrap_or_default();
        let initial_passes = *passes_at_start.get_or_insert(passes);
        let has_finished_a_pass = passes > initial_passes;
        if has_finished_a_pass && status["follow"]["failures"] == 0 {
            object["status"]["reason"] = Reason::Following.as_str().into();
            object["status"]["message"] = "a pass is complete, and the next is due".into();
            return Ok(Check::Done(object));
        }
        Ok(Check::QUIET)
    })
    .await;
    progress.end();
    let why = format!("it has not ended within {}{last_message}", human_duration(timeout));
    wait_result?.map_err(|_| anyhow!(still_running_message(namespace, name, &why)))
}

/// An operation's status, or null if it is stale: a flow was restarted, and its status still describes the previous
/// attempt.
fn current_status(object: &Value) -> Value {
    let attempt = |part: &str| object[part]["attempt"].as_u64().unwrap_or(0);
    if attempt("status") < attempt("spec") { Value::Null } else { object["status"].clone() }
}

/// The API path of an operation.
///
/// # Errors
/// If no operation can have that name.
pub(crate) fn path(info: &KindInfo, namespace: &str, name: &str) -> Result<String> {
    in_path("namespace", namespace)?;
    Ok(objects::path(info, namespace, Some(in_path("operation", name)?)))
}

/// Decodes the status fields that all kinds of operation share.
fn common_status(status: &Value) -> Result<CommonStatus> {
    let OperationStatus { phase, reason, message, progress, problem, .. } = objects::decode_answer(status)?;
    // While the operation waits to retry, its message may not mention the problem, so show the problem instead.
    let message = match problem.filter(|problem| !phase.is_final() && !message.contains(&problem.message)) {
        Some(problem) => format!("{}: {}", problem.reason, problem.message),
        None => message,
    };
    Ok(CommonStatus { phase, reason, message, progress })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_of_a_previous_attempt_is_ignored() {
        let flow = |spec, status| serde_json::json!({ "spec": { "attempt": spec }, "status": { "attempt": status } });
        assert_eq!(current_status(&flow(2, 1)), Value::Null);
        assert_eq!(current_status(&flow(2, 2))["attempt"], 2);
        assert_eq!(current_status(&serde_json::json!({ "status": { "phase": "Failed" } }))["phase"], "Failed");
    }

    #[test]
    fn progress_shows_the_problem_between_attempts() {
        let problem =
            serde_json::json!({ "reason": "Unreachable", "message": "no route", "since": "2030-01-01T00:00:00Z" });
        let status = serde_json::json!({ "phase": "Executing", "reason": "Planning", "problem": problem });
        assert_eq!(common_status(&status).unwrap().message, "Unreachable: no route");
    }

    #[test]
    fn only_complete_is_a_success() {
        let status = |phase| CommonStatus {
            phase,
            reason: Reason::NoSpace,
            message: "full".to_owned(),
            ..CommonStatus::default()
        };
        assert!(complete("op", &status(OperationPhase::Complete)).is_ok());
        assert_eq!(complete("op", &status(OperationPhase::Failed)).unwrap_err().to_string(), "NoSpace: full");
        assert!(complete("op", &status(OperationPhase::Cancelled)).is_err());
    }
}
