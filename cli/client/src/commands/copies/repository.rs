//! `fluvial repository`: where backups are kept.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, Subcommand};
use fluvial_base::helpers::text;
use fluvial_kinds::answers::locations::{PASSWORD, RepositoryCommand, RepositoryRequest, SecretValues};
use fluvial_kinds::display;
use fluvial_kinds::kinds::core::SYSTEM_NAMESPACE;
use fluvial_kinds::kinds::data::backuprepository::{
    BackupRepository, BackupRepositorySpec, BackupRepositoryStatus, CHECK_REQUESTED, LIST_REQUESTED, PRUNE_REQUESTED,
    Retention, SnapshotInfo,
};
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::operations::databackup::DataBackup;
use fluvial_kinds::meta::ConditionStatus;
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::sources::lending;
use fluvial_kinds::uri::Uri;
use kube::Client;
use serde_json::{Value, json};

use super::backup_locations::{self, RepositoryAccess};
use crate::args::duration;
use crate::client;
use crate::commands::common::options::{self, OptionsSecret, SplitOptions};
use crate::commands::common::places::{self, AccessArgs};
use crate::commands::data::dataset::target_uri;
use crate::commands::objects::get::{self, ObjectFilter};
use crate::kinds::in_path;
use crate::location::is_location;
use crate::wait::{self, Check, Unusable, WaitReason, interruptible};
use crate::{objects, output};

/// How long `fluvial repository snapshots` waits for an agent to list the repository after the latest backup.
const CATCH_UP: Duration = Duration::from_secs(30);

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Register a restic repository, initialize it if needed, and check that it opens.
    Create(Box<Create>),
    /// List BackupRepositories.
    List {
        #[arg(short, long, value_enum, default_value_t)]
        output: get::Form,
    },
    /// List the snapshots in a repository, the newest first.
    Snapshots {
        /// A BackupRepository, or the folder or URI of any repository.
        name: String,
        #[command(flatten)]
        access: RepositoryAccess,
        /// Read the repository again, to see snapshots that others wrote.
        #[arg(long)]
        refresh: bool,
        /// Only the snapshots of this namespace's datasets. A team sees only its own in any case.
        #[arg(short, long)]
        namespace: Option<String>,
        /// Those of all namespaces, which is the default.
        #[arg(short = 'A', long, conflicts_with = "namespace", hide = true)]
        all_namespaces: bool,
        /// How long to wait for that.
        #[arg(long, default_value = "10m", value_parser = duration)]
        timeout: Duration,
        #[arg(short, long, value_enum, default_value_t)]
        output: output::Form,
    },
    /// Check a repository's integrity; exit with 0 only if it is intact.
    Check {
        /// A BackupRepository, or its folder or URI.
        name: String,
        #[command(flatten)]
        access: RepositoryAccess,
        /// Also read and verify all data.
        #[arg(long)]
        read_data: bool,
        /// How long to wait; the work continues afterwards.
        #[arg(long, default_value = "24h", value_parser = duration)]
        timeout: Duration,
    },
    /// Apply the retention policy and delete unreferenced data.
    Prune {
        /// A BackupRepository, or its folder or URI.
        name: String,
        /// How long to wait; the work continues afterwards.
        #[arg(long, default_value = "24h", value_parser = duration)]
        timeout: Duration,
    },
}

#[derive(Debug, Args)]
pub struct Create {
    name: String,
    /// The location: s3://bucket/prefix, file:///dir or a local folder.
    #[arg(long)]
    uri: String,
    /// The cluster that accesses it; a folder needs one, unless the fleet has only one.
    #[arg(long, default_value = "", hide_default_value = true)]
    cluster: String,
    /// The repository's password, kept in a Secret: env:NAME, file:PATH or @PATH.
    #[arg(long, value_name = "VALUE")]
    password: String,
    #[command(flatten)]
    access: AccessArgs,
    /// Keep the last N snapshots of each dataset. The --keep options work as in restic.
    #[arg(long, value_name = "N")]
    keep_last: Option<u32>,
    /// Keep the last snapshot of each of the last N hours that have one.
    #[arg(long, value_name = "N")]
    keep_hourly: Option<u32>,
    /// Keep the last snapshot of each of the last N days that have one.
    #[arg(long, value_name = "N")]
    keep_daily: Option<u32>,
    /// Keep the last snapshot of each of the last N weeks that have one.
    #[arg(long, value_name = "N")]
    keep_weekly: Option<u32>,
    /// Keep the last snapshot of each of the last N months that have one.
    #[arg(long, value_name = "N")]
    keep_monthly: Option<u32>,
    /// Keep the last snapshot of each of the last N years that have one.
    #[arg(long, value_name = "N")]
    keep_yearly: Option<u32>,
    /// Keep all snapshots within this time of the newest, such as 30d.
    #[arg(long, value_name = "DURATION", default_value = "", hide_default_value = true)]
    keep_within: String,
    /// Do not wait until it can be used.
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,
    /// The default; accepted because other commands need it.
    #[arg(long, hide = true)]
    wait: bool,
    /// How long to wait.
    #[arg(long, default_value = "2m", value_parser = duration)]
    timeout: Duration,
    #[command(flatten)]
    print: output::CreateOutput,
}

impl Command {
    /// Whether the command names a folder or URI, and no cluster that a new local fleet would lack.
    pub(crate) fn has_location(&self) -> bool {
        match self {
            Self::Create(arguments) => arguments.cluster.is_empty(),
            Self::Snapshots { name, .. } | Self::Check { name, .. } | Self::Prune { name, .. } => is_location(name),
            Self::List { .. } => false,
        }
    }
}

/// The name of the repository that an argument means.
async fn name_of(client: &Client, argument: String) -> Result<String> {
    if !is_location(&argument) {
        return Ok(argument);
    }
    let names = backup_locations::names_at(client, &argument).await?;
    let place = fluvial_kinds::uri::redacted(&argument);
    match &names[..] {
        [only] => Ok(only.clone()),
        [] => bail!(
            "this fleet knows no repository at {place}: add it with \
             `fluvial repository create NAME --uri {place} --password file:PATH`"
        ),
        several => bail!("several repositories are at {place}: name one of {}", several.join(", ")),
    }
}

/// Runs a subcommand of `fluvial repository`.
///
/// A refresh, a check and a prune are requested by writing a new id into an annotation of the repository. They are done
/// when its status reports that id as handled.
pub(crate) async fn run(client: &Client, command: Command) -> Result<()> {
    match command {
        Command::Create(arguments) => Box::pin(create(client, *arguments)).await,
        Command::List { output } => get::one_kind(client, "backuprepositories", ObjectFilter::default(), output).await,
        Command::Snapshots { name, access, refresh, namespace, timeout, output, .. } => {
            ensure!(is_location(&name) || access.is_empty(), "repository {name} has its own password and options");
            let mut snapshots = if is_location(&name) {
                let request = access.request(client, &[name], &[], RepositoryCommand::List).await?;
                let namespace = in_path("namespace", namespace.as_deref().unwrap_or(client.default_namespace()))?;
                backup_locations::send(client, namespace, &request, timeout).await?.snapshots
            } else if refresh {
                let request_id = new_request_id("");
                let is_listed =
                    move |status: &BackupRepositoryStatus, request_id: &str| status.list_handled.ends_with(request_id);
                request_and_wait(client, &name, LIST_REQUESTED, &request_id, timeout, is_listed).await?.snapshots
            } else {
                listed_since_last_backup(client, &name, timeout.min(CATCH_UP)).await?.snapshots
            };
            let prefix = namespace.map(|namespace| format!("{namespace}/")).unwrap_or_default();
            snapshots.retain(|snapshot| snapshot.dataset.starts_with(&prefix));
            match output {
                output::Form::Table => output::print(&snapshots_table(&snapshots)),
                form => output::value(&serde_json::to_value(&snapshots).context("writing the snapshots")?, form),
            }
        }
        Command::Check { name, access, read_data, timeout } => {
            ensure!(is_location(&name) || access.is_empty(), "repository {name} has its own password and options");
            let places = [name.clone()];
            let name = name_of(client, name).await?;
            // The check uses the stored password and keys. The command's own must open the repository too.
            if !access.is_empty() {
                let request = access.request(client, &places, &[], RepositoryCommand::List).await?;
                backup_locations::send(client, client.default_namespace(), &request, timeout).await?;
            }
            // The prefix `data-` makes the agent read all data, not only the structure.
            let request_id = new_request_id(if read_data { "data-" } else { "" });
            let is_handled = |status: &BackupRepositoryStatus, request_id: &str| status.check_handled == request_id;
            let status = request_and_wait(client, &name, CHECK_REQUESTED, &request_id, timeout, is_handled).await?;
            let check = status.last_check.unwrap_or_default();
            if let Some(first_problem) = check.problems.first() {
                let recheck_advice = if check.read_data { "check it again with --read-data" } else { "check it again" };
                let more_problems = more_problems_suffix(&check.problems);
                bail!(
                    "repository \"{name}\" is damaged: {first_problem}{more_problems}; repair it with \
                     `restic repair`, and {recheck_advice}"
                );
            }
            output::print(&format!(
                "{name}: {}, no problems",
                text::count(status.snapshot_count, "snapshot", "snapshots")
            ))
        }
        Command::Prune { name, timeout } => {
            let name = name_of(client, name).await?;
            let request_id = new_request_id("");
            let snapshots_before = get_visible(client, &name).await?.status.unwrap_or_default().snapshot_count;
            let is_handled = |status: &BackupRepositoryStatus, request_id: &str| status.prune_handled == request_id;
            let status = request_and_wait(client, &name, PRUNE_REQUESTED, &request_id, timeout, is_handled).await?;
            let forgotten_count = snapshots_before.saturating_sub(status.snapshot_count);
            let remaining_snapshots = text::count(status.snapshot_count, "snapshot", "snapshots");
            output::print(&format!("{name}: {forgotten_count} forgotten, {remaining_snapshots} left"))
        }
    }
}

/// Creates a BackupRepository and its Secret. Unless --no-wait is given, waits until an agent has opened it, and
/// deletes the object again if it is unusable.
async fn create(client: &Client, mut arguments: Create) -> Result<()> {
    let retention = Retention {
        keep_last: arguments.keep_last,
        keep_hourly: arguments.keep_hourly,
        keep_daily: arguments.keep_daily,
        keep_weekly: arguments.keep_weekly,
        keep_monthly: arguments.keep_monthly,
        keep_yearly: arguments.keep_yearly,
        keep_within: arguments.keep_within,
    };
    let options = arguments.access.options()?;
    let uri = target_uri(&arguments.uri).context("--uri")?;
    // A folder exists on one machine only, so its repository must name a cluster.
    if arguments.cluster.is_empty() && uri.starts_with("file://") {
        arguments.cluster = crate::commands::fleet::cluster::only(client).await?;
    }
    if !arguments.no_wait && !arguments.cluster.is_empty() {
        objects::check_exists::<Cluster>(client, "", &arguments.cluster).await?;
    }

    // A bucket without keys of its own gets those that a sync would use, which the hub has an agent try first.
    let password = backup_locations::password(&arguments.password)?;
    let has_no_keys = options.secret.is_empty() && !arguments.no_wait;
    let uses_cloud_tools = Uri::parse(&uri).is_ok_and(|uri| uri.is_object_store())
        && !options.plain.contains_key(lending::OPTION)
        && (has_no_keys || options.plain.contains_key("profile"));
    let name = &arguments.name;
    let retention = (retention != Retention::default()).then_some(retention);
    let spec = BackupRepositorySpec { uri, cluster: arguments.cluster, create: true, retention, ..Default::default() };
    let repository = BackupRepository::new("", name, spec);
    let created = if uses_cloud_tools {
        let targets = std::slice::from_ref(&repository.spec.uri);
        let mut request = places::request(client, &[], targets, &arguments.access).await?;
        let command = RepositoryCommand::Create(repository.to_value().context("writing the repository as JSON")?);
        request.repository = Some(RepositoryRequest { command, password });
        let answer = backup_locations::send(client, client.default_namespace(), &request, arguments.timeout).await?;
        answer.created.context("the hub has created no repository")?
    } else {
        store(client, repository, options, password).await?
    };
    let created = objects::decode::<BackupRepository>(&created)?;
    if arguments.no_wait {
        return arguments.print.print(&format!("backuprepository.fluvial.io/{name} created"), &created);
    }

    // Wait until an agent has opened the repository. If it is unusable, delete the object again.
    let mut wait_reason = WaitReason::new();
    let status_if_opened = |repository: Option<BackupRepository>| {
        let status =
            repository.with_context(|| format!("repository \"{name}\" was deleted"))?.status.unwrap_or_default();
        let ready = status.conditions.iter().find(|condition| condition.kind == "Ready");
        let Some(ready) = ready else { return Ok(None) };
        match ready.status {
            ConditionStatus::True => Ok(Some(status)),
            // Any failure but a lock means that the repository is unusable. A lock is temporary, so keep waiting.
            ConditionStatus::False if ready.reason != "Locked" => Err(Unusable(ready.message.clone()).into()),
            _ => {
                wait_reason.update(&ready.message);
                Ok(None)
            }
        }
    };
    let until_opened =
        Box::pin(objects::until(client, "", name, arguments.timeout, "opening the repository", status_if_opened));
    let status = interruptible(&format!("repository {name}"), until_opened).await;
    let advice = "check --uri, --option endpoint=URL, the keys and the password, or create it anyway with --no-wait";
    let status = Box::pin(crate::commands::objects::delete::undo_if_unusable(client, &created, status, advice)).await?;
    let snapshots = text::count(status.snapshot_count, "snapshot", "snapshots");
    let created = BackupRepository { status: Some(status), ..created };
    arguments.print.print(&format!("backuprepository.fluvial.io/{name} created: {snapshots}"), &created)
}

/// Stores a new repository with exactly these options, and one Secret for its password and its secret options.
async fn store(
    client: &Client,
    mut repository: BackupRepository,
    SplitOptions { plain, mut secret }: SplitOptions,
    password: SecretValues,
) -> Result<Value> {
    secret.extend(password.0.into_iter().map(|(key, value)| (key, value.into())));
    let name = &repository.metadata.name;
    let options_secret = OptionsSecret::new(
        SYSTEM_NAMESPACE,
        format!("{name}-repository-options"),
        format!("repository.{name}"),
        secret,
    );
    // The spec refers to the password in a field of its own.
    let with_namespace = true;
    let (password_references, encrypt_options): (Vec<_>, Vec<_>) =
        options_secret.references(with_namespace).into_iter().partition(|option| option.name == PASSWORD);
    let password_reference = password_references.into_iter().next().context("the repository needs a password")?;
    repository.spec.options = plain;
    repository.spec.encrypt_options = encrypt_options;
    repository.spec.password_secret_ref = password_reference.value_from.secret_key_ref;
    let object = repository.to_value().context("writing the repository as JSON")?;
    options::create_with(client, &objects::path(&BackupRepository::INFO, "", None), &object, &options_secret).await
}

/// A new id for a request to a repository: `prefix`, followed by the current time.
fn new_request_id(prefix: &str) -> String {
    format!("{prefix}{}", jiff::Timestamp::now())
}

/// Fetches a repository, limited to what the user may see.
async fn get_visible(client: &Client, name: &str) -> Result<BackupRepository> {
    let path = objects::path(&BackupRepository::INFO, "", Some(in_path("repository", name)?));
    match client::get(client, &client::with_query(&path, [client::VISIBLE]), client::JSON).await {
        Err(failure) if failure.is_not_found() => bail!("there is no BackupRepository \"{name}\""),
        found => objects::decode(&found?),
    }
}

/// Returns the repository's status once its list of snapshots includes the last finished backup. An agent lists the
/// repository shortly after each backup.
///
/// If that takes longer than `timeout`, warns and returns the status as it is.
async fn listed_since_last_backup(client: &Client, name: &str, timeout: Duration) -> Result<BackupRepositoryStatus> {
    // Find when the last backup into this repository finished.
    let info = &DataBackup::INFO;
    let all_namespaces_path = format!("/apis/{}/{}/{}?visible=true", info.group, info.version, info.plural);
    let backups = match client::get(client, &all_namespaces_path, client::JSON).await {
        Ok(backups) => backups,
        // If the backups of all namespaces cannot be listed, make do with those of the default one.
        Err(_) => client::get(client, &objects::path(info, client.default_namespace(), None), client::JSON)
            .await
            .unwrap_or_default(),
    };
    let repository_backups =
        backups["items"].as_array().into_iter().flatten().filter(|backup| backup["spec"]["repository"] == name);
    let statuses_with_snapshot =
        repository_backups.map(|backup| &backup["status"]).filter(|status| status["snapshot"].is_object());
    let last_backup_time = statuses_with_snapshot
        .filter_map(|status| status["finishedTime"].as_str()?.parse::<jiff::Timestamp>().ok())
        .max();

    // Wait for a listing that covers that backup.
    let mut latest_status = None;
    let wait_result = wait::until(timeout, async |_| {
        let status = latest_status.insert(get_visible(client, name).await?.status.unwrap_or_default());
        // The id of the last listing has the form `list/GENERATION/TIME/REQUEST`, where `TIME` is the end of the last
        // backup that it covers.
        let covered_until = status.list_handled.split('/').nth(2).and_then(|time| time.parse::<jiff::Timestamp>().ok());
        Ok(if covered_until >= last_backup_time { Check::Done(()) } else { Check::QUIET })
    })
    .await?;
    if let Err(why) = wait_result {
        ensure!(latest_status.is_some(), "repository \"{name}\" cannot be read{why}");
        eprintln!(
            "warning: the repository has not been listed since the last backup: the newest snapshot may be missing"
        );
    }
    Ok(latest_status.unwrap_or_default())
}

/// Requests work on a repository by setting an annotation, and waits until `is_handled` says that it is done.
async fn request_and_wait(
    client: &Client,
    name: &str,
    annotation: &str,
    request_id: &str,
    timeout: Duration,
    is_handled: impl Fn(&BackupRepositoryStatus, &str) -> bool,
) -> Result<BackupRepositoryStatus> {
    let path = objects::path(&BackupRepository::INFO, "", Some(in_path("repository", name)?));
    let patch: Value = json!({ "metadata": { "annotations": { annotation: request_id } } });
    client::patch(client, &path, &patch).await?;
    let mut wait_reason = WaitReason::new();
    let status_if_handled = |repository: Option<BackupRepository>| {
        let status =
            repository.with_context(|| format!("repository \"{name}\" was deleted"))?.status.unwrap_or_default();
        if let Some(problem) = status.conditions.iter().find(|condition| condition.status != ConditionStatus::True) {
            wait_reason.update(&problem.message);
        }
        Ok(is_handled(&status, request_id).then_some(status))
    };
    let until_handled = Box::pin(objects::until(client, "", name, timeout, "it", status_if_handled));
    let status = interruptible(&format!("repository {name}"), until_handled).await?;
    let ready = status.conditions.iter().find(|condition| condition.kind == "Ready");
    // Fail if the repository is not ready. Damage is the exception, because the caller reports it in detail.
    if let Some(ready) = ready.filter(|ready| ready.status == ConditionStatus::False && ready.reason != "Damaged") {
        bail!("repository \"{name}\": {}", ready.message);
    }
    Ok(status)
}

/// A suffix that counts the problems after the first; empty if there are none.
fn more_problems_suffix(problems: &[String]) -> String {
    match problems.len() {
        0 | 1 => String::new(),
        n => format!(" (and {} more; see `fluvial describe backuprepository`)", n - 1),
    }
}

/// Formats a repository's snapshots as a table.
fn snapshots_table(snapshots: &[SnapshotInfo]) -> String {
    let headings = ["ID", "Time", "Dataset", "Files", "Bytes", "Added", "Root"];
    let short = |text: &str| text.chars().take(8).collect::<String>();
    let row = |snapshot: &SnapshotInfo| {
        let what = if snapshot.dataset.is_empty() { snapshot.paths.join(", ") } else { snapshot.dataset.clone() };
        vec![
            short(&snapshot.id),
            snapshot.time.to_string(),
            text::plain(&what),
            snapshot.files.to_string(),
            display::human_bytes(snapshot.bytes),
            display::human_bytes(snapshot.added_bytes),
            short(&snapshot.root),
        ]
    };
    output::table(&headings, snapshots.iter().map(row).collect(), &[3, 4, 5])
}
