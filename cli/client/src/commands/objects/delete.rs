//! `fluvial delete`: removes an object or those of manifests, and optionally waits until they are gone.

pub(crate) mod copies;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, anyhow, bail, ensure};
use clap::Args;
use fluvial_base::helpers::text;
use fluvial_kinds::resource::Resource;
use http::Method;
use kube::Client;
use serde_json::{Value, json};

use self::copies::{CopyOptions, Target};
use super::{apply, grant_impact};
use crate::args::{Namespace, duration};
use crate::client::{self, Failure, JSON};
use crate::kinds::{Kind, Kinds};
use crate::wait::{self, Check, Unusable};
use crate::{objects, output};

const UNDO_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub struct Arguments {
    /// A kind: plural, singular or short name.
    #[arg(required_unless_present = "files")]
    kind: Option<String>,
    #[arg(required_unless_present = "files")]
    name: Option<String>,
    /// Delete the objects of a manifest, as `apply` reads it, from the last to the first.
    #[arg(short, long = "filename", value_name = "FILE", conflicts_with_all = ["kind", "name"])]
    files: Vec<PathBuf>,
    /// Do not fail if an object does not exist.
    #[arg(long)]
    ignore_not_found: bool,
    #[command(flatten)]
    namespace: Namespace,
    /// Delete nothing, and say what would be lost or stop.
    #[arg(long, conflicts_with = "wait")]
    dry_run: bool,
    /// Wait until it is gone.
    #[arg(long)]
    wait: bool,
    /// How long to wait.
    #[arg(long, default_value = "60s", value_parser = duration)]
    timeout: Duration,
    #[command(flatten)]
    copies: CopyOptions,
}

/// Deletes the named object, or all objects of the manifests in reverse order. One failure does not stop the rest.
pub(crate) async fn run(kubeconfig: Option<PathBuf>, arguments: Arguments) -> Result<()> {
    let manifests = if arguments.files.is_empty() { Vec::new() } else { apply::load(&arguments.files, "delete")? };
    let client = client::connect(kubeconfig).await?;
    let kinds = Kinds::discover(&client).await?;
    let namespace = arguments.namespace.of(&client);
    if let Some((kind, name)) = arguments.kind.as_ref().zip(arguments.name.as_ref()) {
        return Box::pin(delete(&client, &arguments, kinds.named(kind)?, namespace, name)).await;
    }
    let documents = manifests.into_iter().map(|loaded| apply::parse_document(&kinds, namespace, loaded));
    let documents = documents.collect::<Result<Vec<_>>>()?;
    let is_in_other_namespace =
        |document: &&apply::Document<'_>| document.kind.namespaced && document.namespace != namespace;
    if arguments.namespace.namespace.is_some()
        && let Some(stray_document) = documents.iter().find(is_in_other_namespace)
    {
        let document_namespace = text::plain(&stray_document.namespace);
        bail!(
            "{}: its namespace \"{document_namespace}\" does not match --namespace {namespace}; nothing was deleted",
            stray_document.at
        );
    }
    let mut failures = 0;
    for document in documents.iter().rev() {
        if let Err(error) =
            Box::pin(delete(&client, &arguments, document.kind, &document.namespace, &document.name)).await
        {
            eprintln!("error: {}: {error:#}", document.at);
            failures += 1;
        }
    }
    ensure!(failures == 0, "{failures} of {} objects were not deleted", documents.len());
    Ok(())
}

/// Deletes one object and prints the outcome. If the user asks for it, first removes the dataset copies that the
/// deletion would leave in Storages.
async fn delete(client: &Client, arguments: &Arguments, kind: &Kind, namespace: &str, name: &str) -> Result<()> {
    let object_name = kind.object(name);
    let path = kind.one(namespace, name)?;
    let target = Target { kind: &kind.singular, namespace, name, path: &path };
    if arguments.dry_run && Box::pin(arguments.copies.try_removal(client, target)).await? {
        return Box::pin(end_dry_run(client, target, &object_name)).await;
    }
    let delete_url = if arguments.dry_run {
        format!("{}&dryRun=All", arguments.copies.guarded(&path))
    } else {
        arguments.copies.apply(client, target, arguments.timeout).await?;
        arguments.copies.guarded(&path)
    };
    let is_ignored = |error: &anyhow::Error| {
        arguments.ignore_not_found && error.downcast_ref::<Failure>().is_some_and(Failure::is_not_found)
    };
    match remove(client, &delete_url).await {
        Err(error) if is_ignored(&error) => Ok(()),
        Err(error) => Err(error),
        Ok(_) if arguments.dry_run => Box::pin(end_dry_run(client, target, &object_name)).await,
        Ok(None) => output::print(&format!("{object_name} deleted")),
        // The object still exists, because finalizers delay its deletion.
        Ok(Some(terminating)) if arguments.wait => {
            gone(client, &path, &terminating, arguments.timeout).await?;
            output::print(&format!("{object_name} deleted"))
        }
        Ok(Some(terminating)) => {
            output::print(&format!("{object_name} is being deleted: waiting for {}", finalizers(&terminating)))
        }
    }
}

/// Ends a dry run that the hub has accepted, with what the deletion means for other objects.
async fn end_dry_run(client: &Client, target: Target<'_>, object_name: &str) -> Result<()> {
    if target.kind == "accessgrant" {
        grant_impact::print(client, target.name).await?;
    }
    output::print(&format!("{object_name} would be deleted (dry run)"))
}

/// Deletes the object at a path and prints the hub's warnings. Returns the object if finalizers delay its deletion.
pub(crate) async fn remove(client: &Client, path: &str) -> Result<Option<Value>> {
    let answer = client::delete(client, path).await?;
    // The hub returns a `Status` if the object is gone, and otherwise the object.
    let is_gone = answer.get("kind").and_then(Value::as_str) == Some("Status");
    Ok((!is_gone).then_some(answer))
}

/// Returns `outcome`, the result of waiting for a new object. If that is an [`Unusable`] error, first deletes the
/// object, so that the user can run the corrected command.
pub(crate) async fn undo_if_unusable<R: Resource, T>(
    client: &Client,
    object: &R,
    outcome: Result<T>,
    advice: &str,
) -> Result<T> {
    let Some(Unusable(why)) = outcome.as_ref().err().and_then(anyhow::Error::downcast_ref) else { return outcome };
    let kind = R::INFO.singular;
    let meta = object.meta();
    let path = objects::path(&R::INFO, &meta.namespace, Some(&meta.name));
    let options = json!({ "preconditions": { "uid": meta.uid } });
    let deleted = async {
        client::write(client, Method::DELETE, &path, Some((JSON, &options))).await?;
        gone(client, &path, &json!({ "metadata": { "uid": meta.uid } }), UNDO_TIMEOUT).await
    };
    match Box::pin(deleted).await {
        Ok(()) => bail!("{kind} \"{}\" was not created: {why}; {advice}", meta.name),
        Err(error) => bail!("{kind} \"{}\" cannot be used: {why}; deleting it again: {error:#}", meta.name),
    }
}

/// An object's finalizers, separated by commas.
fn finalizers(object: &Value) -> String {
    let list = object.pointer("/metadata/finalizers").and_then(Value::as_array).into_iter().flatten();
    list.filter_map(Value::as_str).collect::<Vec<_>>().join(", ")
}

fn uid(object: &Value) -> Option<&str> {
    object.pointer("/metadata/uid").and_then(Value::as_str)
}

/// Waits until an object is deleted or replaced by one of the same name. Tolerates brief hub outages.
///
/// # Errors
/// On timeout; the deletion continues.
pub(crate) async fn gone(client: &Client, path: &str, object: &Value, timeout: Duration) -> Result<()> {
    let mut last_seen = object.clone();
    let wait_result = wait::until(timeout, async |_| match client::get(client, path, JSON).await {
        Ok(live_object) if uid(&live_object) == uid(object) => {
            last_seen = live_object;
            Ok(Check::QUIET)
        }
        Err(failure) if !failure.is_not_found() => Err(failure.into()),
        _ => Ok(Check::Done(())),
    })
    .await?;
    wait_result.map_err(|why| {
        anyhow!(
            "the object is still there after {timeout:?} and waits for {}{why}; deletion continues",
            finalizers(&last_seen)
        )
    })
}
