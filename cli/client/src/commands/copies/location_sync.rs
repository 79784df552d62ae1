//! Runs a sync or a cutover between folders and URIs. Unlike one between named objects, it belongs to the command:
//! Ctrl-C stops it.

use anyhow::{Context as _, Result, anyhow, bail};
use fluvial_base::copies::modes::umask_in_status;
use fluvial_kinds::answers::locations::{LocationRequest, UMASK};
use fluvial_kinds::kinds::operations::datamigrate::{DataMigrate, MigrateMode};
use fluvial_kinds::kinds::parts::operation::Operation as _;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use fluvial_kinds::resource::Resource as _;
use kube::Client;
use serde_json::json;

use super::interrupt::{Interrupt, STOP_TIMEOUT};
use crate::args::namespace_flag;
use crate::client;
use crate::commands::common::operation::{self, StartArgs};
use crate::commands::common::{migration, places};
use crate::output::{self, Line};
use crate::{objects, wait};

/// Sends this process's umask along with an operation, because the agent that writes the files may have another one.
pub(super) fn add_umask(operation: &mut DataMigrate) {
    let umask = std::fs::read_to_string("/proc/self/status").ok().and_then(|status| umask_in_status(&status));
    operation.metadata.annotations.extend(umask.map(|umask| (UMASK.to_owned(), format!("{umask:03o}"))));
}

/// Asks the hub to create a sync between folders or URIs, and reports on it. An interrupt cancels the sync.
pub(crate) async fn run(
    client: &Client,
    mut request: LocationRequest,
    sync: &DataMigrate,
    start: &StartArgs,
) -> Result<()> {
    let namespace = sync.metadata.namespace.as_str();
    let what = if sync.spec.mode == MigrateMode::Cutover { "cutover" } else { "sync" };
    request.sync = Some(operation::to_create(sync)?);
    if request.dry_run {
        let limit = start.timeout.unwrap_or(migration::DRY_RUN_TIMEOUT);
        let answer = places::send_within(client, namespace, &request, limit).await?;
        return migration::show_preview(client, &answer, start).await;
    }

    // Create the sync, while listening for Ctrl-C and other shutdown signals.
    let interrupt = Interrupt::listen()?;
    let no_answer_error = |why: &str| {
        anyhow!("{why} before the hub had answered: `fluvial op list -n {namespace}` shows whether a {what} has begun")
    };
    let answer = tokio::select! {
        answer = Box::pin(places::send(client, namespace, &request)) => answer?,
        // After an interrupt, wait a little longer for the answer: the sync cannot be cancelled without its name.
        () = interrupt.answer_is_overdue() => {
            return Err(no_answer_error("interrupted"));
        }
        () = tokio::time::sleep(start.timeout.unwrap_or(operation::DAY) + wait::GRACE) => {
            return Err(no_answer_error("--timeout has passed"));
        }
    };
    let stored_sync = answer.sync.context("the hub has created no sync")?;
    let name = objects::decode::<DataMigrate>(&stored_sync)?.metadata.name;

    // The hub does not create a second sync that equals an existing one.
    if answer.existed && sync.follows() {
        // An existing sync follows this source already. Still run one sync without `--follow`, because the copy must be
        // up to date when the command ends.
        let flag = namespace_flag(namespace, client.default_namespace());
        eprintln!("note: operation {name} follows this source already, until `fluvial op cancel {name}{flag}`");
        let mut single_sync = Box::new(sync.clone());
        single_sync.spec.follow = None;
        single_sync.metadata.name.clear();
        return Box::pin(run(client, request, &single_sync, start)).await;
    }
    if answer.existed {
        return match start.output {
            output::Form::Table => {
                output::say(&[Line::plain(format!("datamigrate.data.fluid.io/{name} does this already"))])
            }
            form => output::value(&stored_sync, form),
        };
    }

    // Report on the new sync, and wait for it unless it repeats.
    operation::trace_creation(&stored_sync);
    let start = StartArgs { wait: sync.repetition().is_none(), ..start.clone() };
    if let Some(outcome) = interrupt.outcome_of(Box::pin(migration::report(client, &stored_sync, &start))).await {
        return outcome;
    }
    cancel_interrupted(client, namespace, &name, what).await
}

/// Cancels the sync `name` after an interrupt, and waits until it has stopped. Always returns an error, which tells the
/// user the state of the sync.
async fn cancel_interrupted(client: &Client, namespace: &str, name: &str, what: &str) -> Result<()> {
    let path = operation::path(&DataMigrate::INFO, namespace, name)?;
    let advice =
        || format!("interrupted, but the {what} may go on: stop it with `fluvial op cancel {name} -n {namespace}`");
    let cancel = json!({ "spec": { "cancel": true } });
    client::patch(client, &path, &cancel).await.with_context(advice)?;
    let final_phase = |found: Option<DataMigrate>| {
        // A sync that has been deleted counts as cancelled.
        let phase = found.map_or(OperationPhase::Cancelled, |sync| sync.phase());
        Ok(phase.is_final().then_some(phase))
    };
    match objects::until(client, namespace, name, STOP_TIMEOUT, DataMigrate::INFO.singular, final_phase)
        .await
        .with_context(advice)?
    {
        OperationPhase::Complete => bail!("interrupted, but the {what} was complete already"),
        _ => bail!(
            "interrupted: the {what} has stopped, and the files that it has copied stay; the same command continues it"
        ),
    }
}
