//! Where the keys of Storages and repositories are kept, and `fluvial storage move-keys`.
//!
//! Invariant: each step of a move leaves every reference to a Secret valid, so the move can be interrupted and
//! repeated.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use clap::Args;
use fluvial_base::helpers::text;
use fluvial_base::reporting::health::{Finding, Severity};
use fluvial_kinds::answers::locations::OPTIONS_OF;
use fluvial_kinds::kinds::core::{SYSTEM_NAMESPACE, Secret};
use fluvial_kinds::kinds::data::backuprepository::BackupRepository;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::resource::{KindInfo, Resource as _};
use http::Method;
use kube::Client;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::args::duration;
use crate::client::{self, JSON};
use crate::kinds::in_path;
use crate::wait::{self, Check};
use crate::{objects, output};

/// The namespace in which earlier releases stored the keys. A Secret reference without a namespace also means this one.
pub(crate) const OLD_NAMESPACE: &str = "default";
/// The label of a Secret that has been copied to the system namespace, and is yet to be deleted.
const MOVED: &str = "fluvial.io/moved";

#[derive(Debug, Args)]
pub struct MoveKeys {
    /// Only list the Secrets.
    #[arg(long)]
    dry_run: bool,
    /// How long to wait until running work has changed to the new Secrets.
    #[arg(long, default_value = "60s", value_parser = duration)]
    timeout: Duration,
}

/// A Storage or repository whose keys are in [`OLD_NAMESPACE`], where that namespace's editors can read them.
struct Exposed {
    info: &'static KindInfo,
    object: Value,
    /// For each reference to a Secret in that namespace: its JSON pointer in the object, and the name of the Secret.
    references: Vec<(String, String)>,
}

impl Exposed {
    /// Finds the object's references to Secrets in the old namespace. `None` if it has none.
    fn of(info: &'static KindInfo, object: Value) -> Option<Self> {
        let option_indices = 0..object["spec"]["encryptOptions"].as_array().map_or(0, Vec::len);
        let pointers = option_indices.map(|index| format!("/spec/encryptOptions/{index}/valueFrom/secretKeyRef"));
        let exposed_reference = |pointer: String| {
            let reference = object.pointer(&pointer)?;
            let text = |field: &str| reference[field].as_str().unwrap_or_default();
            // A reference without a cluster means a Secret on the hub, and one without a namespace means the old
            // namespace.
            let is_exposed = text("cluster").is_empty() && matches!(text("namespace"), "" | OLD_NAMESPACE);
            is_exposed.then(|| (pointer, text("name").to_owned()))
        };
        let references: Vec<_> =
            pointers.chain(["/spec/passwordSecretRef".to_owned()]).filter_map(exposed_reference).collect();
        (!references.is_empty()).then_some(Self { info, object, references })
    }

    /// The object's kind and name for messages, such as `storage archive`.
    fn subject(&self) -> String {
        format!("{} {}", self.info.singular, name_of(&self.object))
    }

    /// The names of the referenced Secrets, sorted and without duplicates.
    fn secrets(&self) -> Vec<&str> {
        Vec::from_iter(self.references.iter().map(|(_, name)| name.as_str()).collect::<BTreeSet<_>>())
    }

    /// Copies the object's Secrets to the system namespace, and makes the object refer to the copies.
    async fn relocate(&self, client: &Client) -> Result<()> {
        let name = name_of(&self.object);
        // Refuse a repository whose retention is paused after a restore of the hub. Any change of its spec counts as
        // the administrator's consent to resume deleting old backups, and moving the keys changes the spec.
        ensure!(
            self.info.kind == Storage::INFO.kind
                || !objects::decode::<BackupRepository>(&self.object)?.is_retention_paused(),
            "its retention is from before the hub was restored: check it, and run `fluvial repository prune {name}` first"
        );
        for secret in self.secrets() {
            copy_secret(client, in_path("secret", secret)?)
                .await
                .with_context(|| format!("copying secret {secret}"))?;
        }

        // Point each reference at the system namespace. The patch fails if the object has changed since it was read.
        let unchanged = |path: &str| json!({ "op": "test", "path": path, "value": self.object.pointer(path) });
        let moved = |(pointer, _): &(String, String)| json!({ "op": "add", "path": format!("{pointer}/namespace"), "value": SYSTEM_NAMESPACE });
        let tests = ["/metadata/uid", "/metadata/generation"].map(unchanged);
        let patch: Value = tests.into_iter().chain(self.references.iter().map(moved)).collect();
        let path = objects::path(self.info, "", Some(name));
        client::write(client, Method::PATCH, &path, Some(("application/json-patch+json", &patch))).await?;
        Ok(())
    }
}

fn name_of(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

/// Lists the objects of the collection at `path`.
async fn list_items(client: &Client, path: &str) -> Result<Vec<Value>> {
    Ok(serde_json::from_value(client::get(client, path, JSON).await?["items"].take())?)
}

/// The Storages and repositories with keys in the old namespace. `query` is appended to each list request.
async fn list_exposed(client: &Client, query: &str) -> Result<Vec<Exposed>> {
    let mut exposed_objects = Vec::new();
    for info in [&Storage::INFO, &BackupRepository::INFO] {
        let items = list_items(client, &(objects::path(info, "", None) + query)).await?;
        exposed_objects.extend(items.into_iter().filter_map(|object| Exposed::of(info, object)));
    }
    Ok(exposed_objects)
}

/// The warnings of `fluvial doctor` about keys in [`OLD_NAMESPACE`]. They come from the hub's local replica, so the
/// check works even without a majority of the hubs.
pub(crate) async fn findings(client: &Client) -> Result<Vec<Finding>> {
    let finding = |exposed: &Exposed| Finding {
        severity: Severity::Warning,
        subject: exposed.subject(),
        check: "keys",
        problem: format!(
            "the editors of namespace {OLD_NAMESPACE} can read and delete its secret {}",
            exposed.secrets().join(", ")
        ),
        advice: "run `fluvial storage move-keys`".to_owned(),
    };
    Ok(list_exposed(client, "?resourceVersion=0").await?.iter().map(finding).collect())
}

/// Sets the `MOVED` label of the Secret at `path`, or removes it if `value` is `None`.
async fn set_moved(client: &Client, path: &str, value: Option<&str>) -> Result<()> {
    let patch = json!({ "metadata": { "labels": { MOVED: value } } });
    Ok(client::patch(client, path, &patch).await.map(drop)?)
}

/// Copies a Secret from the old namespace to the system namespace, and labels the original as moved.
async fn copy_secret(client: &Client, name: &str) -> Result<()> {
    let [original_path, copy_path] =
        [OLD_NAMESPACE, SYSTEM_NAMESPACE].map(|namespace| objects::path(&Secret::INFO, namespace, Some(name)));
    let original = match client::get(client, &original_path, JSON).await {
        // The Secret has been moved already, and applying a manifest has brought the old reference back.
        Err(failure) if failure.is_not_found() && client::get(client, &copy_path, JSON).await.is_ok() => return Ok(()),
        original => original?,
    };
    // Keep only cluster-scoped owners. An owner in the old namespace would not be found from the new one, so the copy
    // would be garbage-collected.
    let is_cluster_scoped =
        |owner: &&Value| owner["kind"] == Storage::INFO.kind || owner["kind"] == BackupRepository::INFO.kind;
    let owners: Vec<_> =
        original["metadata"]["ownerReferences"].as_array().into_iter().flatten().filter(is_cluster_scoped).collect();
    let mut copy = json!({ "metadata": { "name": name, "ownerReferences": owners }, "data": original["data"] });
    if let Some(owner) = original["metadata"]["labels"].get(OPTIONS_OF) {
        copy["metadata"]["labels"] = json!({ OPTIONS_OF: owner });
    }

    // Create the copy. An existing one, as from an interrupted move, is accepted only if it has the same data.
    let system_secrets_path = objects::path(&Secret::INFO, SYSTEM_NAMESPACE, None);
    match client::create(client, &system_secrets_path, &copy).await {
        Err(failure) if failure.code() == Some(409) => ensure!(
            client::get(client, &copy_path, JSON).await?["data"] == original["data"],
            "namespace {SYSTEM_NAMESPACE} has one of that name with other values: make the two equal"
        ),
        created => drop(created?),
    }
    set_moved(client, &original_path, Some("true")).await
}

/// Deletes the original of a copied Secret, waiting until `deadline` for running work to stop using it.
///
/// Returns the outcome as a text for the user. A Secret that another object refers to is kept.
async fn delete_original(client: &Client, name: &str, deadline: Instant) -> Result<&'static str> {
    let path = objects::path(&Secret::INFO, OLD_NAMESPACE, Some(name));
    let if_unused = client::with_query(&path, [("requireUnused", "true")]);
    let retired = wait::until(deadline.saturating_duration_since(Instant::now()), async |_| {
        let Err(failure) = client::delete(client, &if_unused).await else {
            return Ok(Check::Done("deleted"));
        };
        match failure.code() {
            Some(404) => Ok(Check::Done("deleted")),
            // Running work still uses the Secret, so keep waiting.
            Some(409) => Ok(Check::QUIET),
            // An object refers to the Secret, so keep it and remove the label that marks it for deletion.
            Some(422) => {
                set_moved(client, &path, None).await?;
                Ok(Check::Done("stays, because a dataset or another object uses it: editors can still read these keys"))
            }
            _ => Err(failure.into()),
        }
    });
    retired.await?.map_err(|why| {
        anyhow!("it stays for work that is under way or paused{why}: run this again when that has ended")
    })
}

/// Runs `fluvial storage move-keys`: points each object at copies of its Secrets in the system namespace, then deletes
/// the originals. One failure does not stop the rest.
pub(crate) async fn run(client: &Client, MoveKeys { dry_run, timeout }: MoveKeys) -> Result<()> {
    let mut failures = 0;
    let mut report = |subject: String, outcome: Result<String>| match outcome {
        Ok(what) => output::print(&text::plain(&format!("{subject}: {what}"))),
        Err(error) => {
            failures += 1;
            eprintln!("error: {subject}: {error:#}");
            Ok(())
        }
    };

    // Copy the Secrets of each Storage and repository, and point the object at the copies.
    let owners = list_exposed(client, "").await?;
    for owner in &owners {
        let (outcome, verb) = if dry_run { (Ok(()), "would move") } else { (owner.relocate(client).await, "moved") };
        report(
            owner.subject(),
            outcome.map(|()| format!("{verb} secret {} to {SYSTEM_NAMESPACE}", owner.secrets().join(", "))),
        )?;
    }

    // Delete the originals that are labelled as moved, including those from an earlier, interrupted run.
    let moved_secrets_path =
        client::with_query(&objects::path(&Secret::INFO, OLD_NAMESPACE, None), [("labelSelector", MOVED)]);
    let moved_secrets = list_items(client, &moved_secrets_path).await?;
    let deadline = Instant::now() + timeout;
    for name in moved_secrets.iter().map(name_of) {
        let outcome = if dry_run { Ok("would be deleted") } else { delete_original(client, name, deadline).await };
        report(format!("secret {OLD_NAMESPACE}/{name}"), outcome.map(str::to_owned))?;
    }
    ensure!(failures == 0, "not all keys have left namespace {OLD_NAMESPACE}");
    output::print(&if owners.is_empty() {
        format!("no Storage or repository has its keys in namespace {OLD_NAMESPACE}")
    } else {
        format!("manifests of these need `namespace: {SYSTEM_NAMESPACE}` in the Secrets and in the references to them")
    })
}
