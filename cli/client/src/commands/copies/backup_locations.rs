//! Sends a command with a backup repository and folders or URIs to the hub, which decides what they mean.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::Args;
use fluvial_base::helpers::text;
use fluvial_kinds::answers::locations::{
    LocationAnswer, LocationRequest, PASSWORD, RepositoryCommand, RepositoryRequest, SecretValues,
};
use fluvial_kinds::display::{human_bytes, human_duration};
use fluvial_kinds::kinds::data::backuprepository::BackupRepository;
use fluvial_kinds::resource::KindInfo;
use fluvial_kinds::sources::dialect::UNTRIMMED_PASSWORD;
use fluvial_kinds::uri::Uri;
use kube::Client;
use secrecy::ExposeSecret as _;
use serde_json::json;

use super::interrupt::{Interrupt, STOP_TIMEOUT};
use crate::commands::common::operation::{self, Named, StartArgs};
use crate::commands::common::options;
use crate::commands::common::places::{self, AccessArgs};
use crate::commands::common::progress::Progress;
use crate::output::{self, Line};
use crate::{client, location, objects};

/// What opens the folders and URIs of a command with a repository.
#[derive(Debug, Args)]
pub struct RepositoryAccess {
    /// The password of a repository at a folder or URI: env:NAME, file:PATH or @PATH. The fleet remembers it after a
    /// backup or a restore.
    #[arg(long, value_name = "VALUE")]
    password: Option<String>,
    #[command(flatten)]
    access: AccessArgs,
}

impl RepositoryAccess {
    pub(crate) const fn is_empty(&self) -> bool {
        self.password.is_none() && self.access.is_empty()
    }

    pub(crate) const fn has_password(&self) -> bool {
        self.password.is_some()
    }

    /// Builds the request for `command` on these sources and targets.
    pub(crate) async fn request(
        &self,
        client: &Client,
        sources: &[String],
        targets: &[String],
        command: RepositoryCommand,
    ) -> Result<LocationRequest> {
        let password = self.password.as_deref().map(password).transpose()?.unwrap_or_default();
        let request = places::request(client, sources, targets, &self.access).await?;
        Ok(LocationRequest { repository: Some(RepositoryRequest { command, password }), ..request })
    }
}

/// Reads the value of `--password`.
pub(crate) fn password(argument: &str) -> Result<SecretValues> {
    let password = options::secret_value(argument).context("--password")?;
    let mut values = SecretValues::default();
    values.0.insert(PASSWORD.to_owned(), password.value.expose_secret().to_owned());
    values.0.extend(password.untrimmed.map(|text| (UNTRIMMED_PASSWORD.to_owned(), text.expose_secret().to_owned())));
    Ok(values)
}

/// The names of the repositories that the fleet knows at a folder or URI. Several servers may have that URI.
pub(crate) async fn names_at(client: &Client, place: &str) -> Result<Vec<String>> {
    let uri = location::parse(place)?;
    let mut repositories = objects::list_visible::<BackupRepository>(client).await?;
    repositories.retain(|repository| Uri::parse(&repository.spec.uri).is_ok_and(|stored| stored == uri));
    Ok(repositories.into_iter().map(|repository| repository.metadata.name).collect())
}

/// Sends a request, and waits at most `limit` for the hub's answer.
pub(crate) async fn send(
    client: &Client,
    namespace: &str,
    request: &LocationRequest,
    limit: Duration,
) -> Result<LocationAnswer> {
    match tokio::time::timeout(limit, Box::pin(places::send(client, namespace, request))).await {
        Ok(answer) => answer,
        Err(_) => bail!("the repository was not opened within {}: allow more with --timeout", human_duration(limit)),
    }
}

/// Has the hub start the request's backup or restore, whose kind is `info`, and waits for it unless it repeats.
/// An interrupt cancels it.
pub(crate) async fn run(
    client: &Client,
    namespace: &str,
    request: &LocationRequest,
    info: &KindInfo,
    start: &StartArgs,
) -> Result<()> {
    let interrupt = Interrupt::listen()?;
    let answer = tokio::select! {
        answer = Box::pin(send(client, namespace, request, start.timeout.unwrap_or(operation::DAY))) => answer?,
        // The operation cannot be cancelled without its name, which the answer has.
        () = interrupt.answer_is_overdue() => {
            bail!("interrupted before the hub had answered: `fluvial op list -n {namespace}` shows what has begun");
        }
    };
    let is_table = start.output == output::Form::Table;
    if request.dry_run {
        return if is_table {
            output::say(&[plan(request, &answer)])
        } else {
            output::value(&json!(answer), start.output)
        };
    }
    let created = answer.created.context("the hub has created no operation")?;
    let name = created["metadata"]["name"].as_str().unwrap_or_default();
    if answer.existed && is_table {
        return output::say(&[Line::plain(format!("{}.{}/{name} does this already", info.singular, info.group))]);
    }
    operation::trace_creation(&created);
    let start = StartArgs { wait: created["spec"]["schedule"].is_null(), ..start.clone() };
    let named = (info, namespace, name);
    if let Some(outcome) =
        interrupt.outcome_of(Box::pin(operation::report_created(client, named, &created, &start))).await
    {
        return outcome;
    }
    Box::pin(cancel_interrupted(client, named)).await
}

/// Cancels an operation after an interrupt, and waits until it has ended. Always returns an error that says how.
async fn cancel_interrupted(client: &Client, named: Named<'_>) -> Result<()> {
    let (info, namespace, name) = named;
    let advice = || format!("interrupted, but it may go on: stop it with `fluvial op cancel {name} -n {namespace}`");
    let path = operation::path(info, namespace, name)?;
    client::patch(client, &path, &json!({ "spec": { "cancel": true } })).await.with_context(advice)?;
    let status = operation::follow(client, named, STOP_TIMEOUT, &mut Progress::silent()).await.with_context(advice)?;
    bail!("interrupted: operation {name} is {}: {}", output::cell(&status["phase"]), output::cell(&status["message"]))
}

/// The result of a dry run.
fn plan(request: &LocationRequest, answer: &LocationAnswer) -> Line {
    let source = request.sources.concat();
    let action = match answer.snapshots.first() {
        Some(snapshot) => {
            let files = text::count(snapshot.files, "file", "files");
            format!(
                "restore snapshot {:.8} of {:.0} ({files}, {})",
                snapshot.id,
                snapshot.time,
                human_bytes(snapshot.bytes)
            )
        }
        None if request.repository.as_ref().is_some_and(|given| given.command.writes()) => format!("back up {source}"),
        None => format!("look for the snapshot in {source}, and restore it"),
    };
    let target = request.targets.first().map(|target| format!(" to {target}")).unwrap_or_default();
    Line::plain(text::plain(&output::places::as_paths(&format!("Would {action}{target}"))))
}
