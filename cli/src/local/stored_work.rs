//! The work that a stopped fleet has left: a start lists it, and may cancel the syncs whose commands have ended.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;
use fluvial_client::{client, objects};
use fluvial_kinds::kinds::OPERATIONS;
use fluvial_kinds::kinds::data::copyrule::{CopyRule, FOR_RULE};
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::kinds::parts::operation::Operation as _;
use fluvial_kinds::resource::{KindInfo, Resource as _};
use fluvial_model::locations::REGISTERED;
use kube::Client;
use serde_json::{Value, json};

/// The maximum number of resumed operations and rules that are listed one by one when the fleet starts.
const MAX_LINES: usize = 20;
/// How long a starting fleet waits for cancelled syncs to end. The wait is limited because their targets may be down.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(15);

/// The unfinished work that a fleet has found when it started, and what became of it.
#[derive(Default)]
pub(super) struct StoredWork {
    /// Lines for the user.
    pub notes: Vec<String>,
    /// The uids of the cancelled syncs and their parts.
    pub cancelled_uids: BTreeSet<String>,
    /// The namespaces and names of the cancelled syncs.
    cancelled: Vec<(String, String)>,
}

impl StoredWork {
    /// Lists the unfinished operations and the CopyRules that the fleet will resume.
    ///
    /// With `cancels_abandoned`, it cancels the one-time syncs between folders or URIs, whose commands have ended.
    pub(super) async fn review(client: &Client, cancels_abandoned: bool) -> Result<Self> {
        let mut operations = Vec::new();
        for info in OPERATIONS {
            operations.extend(list(client, info).await?.into_iter().filter(is_unfinished));
        }
        let mut work = Self::default();
        let mut resume_notes = Vec::new();
        // List only top-level operations. The runs of a schedule, the steps of a flow and the syncs of a rule are
        // stopped through their owner.
        let is_top_level = |operation: &&Value| {
            owner_uid(operation).is_empty() && operation["metadata"]["annotations"][FOR_RULE].is_null()
        };
        for operation in operations.iter().filter(is_top_level) {
            let namespace = text(operation, "/metadata/namespace");
            let name = text(operation, "/metadata/name");
            let description = describe(operation);
            let is_cancelled = operation["spec"]["cancel"] == true;
            let must_stop = is_cancelled || (cancels_abandoned && is_abandoned(operation));
            if !must_stop {
                resume_notes
                    .push(format!("resuming {description}; `fluvial op cancel {name} -n {namespace}` stops it"));
                continue;
            }
            let uid = text(operation, "/metadata/uid");
            let parts = operations.iter().filter(|part| owner_uid(part) == uid);
            work.cancelled_uids.extend(parts.chain([operation]).map(|part| text(part, "/metadata/uid").to_owned()));
            // This sync is abandoned, but nobody has cancelled it yet.
            if !is_cancelled {
                let path = objects::path(&DataMigrate::INFO, namespace, Some(name));
                let patch = json!({ "spec": { "cancel": true } });
                client::patch(client, &path, &patch).await?;
                work.notes
                    .push(format!("cancelled {description}; its command continues the copy when it is run again"));
                work.cancelled.push((namespace.to_owned(), name.to_owned()));
            }
        }
        for rule in list(client, &CopyRule::INFO).await? {
            let namespace = text(&rule, "/metadata/namespace");
            let name = text(&rule, "/metadata/name");
            resume_notes
                .push(format!("resuming the rule {name}; `fluvial delete copyrule {name} -n {namespace}` stops it"));
        }
        if resume_notes.len() > MAX_LINES {
            let omitted_count = resume_notes.split_off(MAX_LINES).len();
            resume_notes.push(format!(
                "resuming {omitted_count} more: see `fluvial op list -A` and `fluvial get copyrules -A`"
            ));
        }
        work.notes.extend(resume_notes);
        Ok(work)
    }

    /// Gives the cancelled syncs time to end, so that the next sync finds their targets free.
    pub(super) async fn settle(&self, client: &Client) {
        let all = self.cancelled.iter().map(|(namespace, name)| {
            let ended = |sync: Option<DataMigrate>| Ok(sync.is_none_or(|sync| sync.phase().is_final()).then_some(()));
            objects::until(client, namespace, name, CANCEL_TIMEOUT, "a cancellation", ended)
        });
        if let Err(error) = futures::future::try_join_all(all).await {
            tracing::warn!("{error:#}");
        }
    }
}

/// The objects of a kind in all namespaces.
async fn list(client: &Client, info: &KindInfo) -> Result<Vec<Value>> {
    let path = format!("/apis/{}/{}/{}", info.group, info.version, info.plural);
    let mut all = client::get(client, &path, client::JSON).await?;
    Ok(serde_json::from_value(all["items"].take())?)
}

fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

/// The uid of the object that has started an operation; empty if there is none.
fn owner_uid(operation: &Value) -> &str {
    text(operation, "/metadata/ownerReferences/0/uid")
}

/// Whether an operation repeats, rather than running once.
fn recurs(operation: &Value) -> bool {
    !matches!(text(operation, "/spec/policy"), "" | "Once")
}

/// Whether an operation will go on when the fleet starts: it is not paused, and either has not ended or recurs.
fn is_unfinished(operation: &Value) -> bool {
    let has_ended = matches!(text(operation, "/status/phase"), "Complete" | "Failed" | "Cancelled");
    operation["spec"]["pause"] != true && (!has_ended || recurs(operation))
}

/// Whether an unfinished operation is a one-time sync between folders or URIs, which the label `REGISTERED` marks.
///
/// The command that started such a sync waits for it, so that command has failed if the fleet stopped first.
fn is_abandoned(operation: &Value) -> bool {
    operation["kind"] == DataMigrate::INFO.kind
        && operation["metadata"]["labels"][REGISTERED].is_string()
        && operation["spec"]["follow"].is_null()
        && !recurs(operation)
}

/// Names an operation for the user, as in `the unfinished sync NAME to URI`.
fn describe(operation: &Value) -> String {
    let kind = if recurs(operation) {
        "schedule"
    } else if operation["spec"]["follow"].is_object() {
        "follower"
    } else if text(operation, "/spec/mode") == "sync" {
        "unfinished sync"
    } else {
        "unfinished operation"
    };
    let name = text(operation, "/metadata/name");
    match text(operation, "/status/plan/toUri") {
        "" => format!("the {kind} {name}"),
        target => format!("the {kind} {name} to {target}"),
    }
}
