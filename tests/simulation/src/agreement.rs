//! The final convergence check. Once faults and changes stop, each agent has exactly its cluster's assignments and
//! their secrets, and the store has exactly the agent's last reports.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use fluvial_base::store::KeyValue;
use fluvial_hub_core::objects::Objects;
use fluvial_kinds::kinds::core::Secret;
use fluvial_member_agent::state::ledger::{Assignment, Ledger, Secrets};
use fluvial_model::protocol::desired::{Endpoint, Work, assignments_prefix, split_assignment_key};
use fluvial_model::protocol::report::{StoredReport, reports_prefix, split_report_key};
use fluvial_raft::store::{Consistency, ListRequest};

use crate::assignments::SECRET;

/// Whether the agent of `cluster` and the store agree.
///
/// # Errors
/// With the first difference.
pub async fn agree(objects: Objects, cluster: String, ledger: Ledger) -> Result<(), String> {
    let unread = |error: &dyn std::fmt::Display| format!("{cluster}: {error}");
    let list = async |prefix: String| {
        let request = ListRequest { prefix, ..ListRequest::default() };
        objects.store.list(request).await.map(|listing| listing.items).map_err(|error| unread(&error))
    };
    let secret = objects.get::<Secret>(&cluster, SECRET.0, Consistency::Linearizable).await;
    let secret = secret.map_err(|error| unread(&error))?.map(|stored| {
        let text = stored.object.data.get(SECRET.1).and_then(|text| STANDARD.decode(text).ok()).unwrap_or_default();
        (stored.revision.0, String::from_utf8_lossy(&text).into_owned())
    });
    let wanted: BTreeMap<String, Assignment> =
        list(assignments_prefix(&cluster)).await?.iter().filter_map(|kv| wanted(kv, secret.as_ref())).collect();
    let entries = ledger.changed_since(0).entries;
    let held = entries.iter().map(|entry| (entry.assignment.id.clone(), Assignment::clone(&entry.assignment)));
    let held: BTreeMap<String, Assignment> = held.collect();
    same(&cluster, "assigned", &wanted, "held", &held)?;

    let stored = list(reports_prefix(&cluster)).await?;
    let stored: BTreeMap<String, StoredReport> = stored.iter().filter_map(report).collect();
    let reported = entries
        .into_iter()
        .filter_map(|entry| Some((entry.assignment.id.clone(), Arc::unwrap_or_clone(entry.last_report?))));
    let reported: BTreeMap<String, StoredReport> = reported.collect();
    same(&cluster, "reported", &reported, "stored", &stored)?;
    if reported.len() < wanted.len() {
        return Err(format!("{cluster}: some assignments have no report"));
    }
    Ok(())
}

fn same<T: PartialEq + std::fmt::Debug>(
    cluster: &str,
    one: &str,
    left: &BTreeMap<String, T>,
    other: &str,
    right: &BTreeMap<String, T>,
) -> Result<(), String> {
    let differs = left.keys().chain(right.keys()).find(|id| left.get(*id) != right.get(*id));
    differs.map_or(Ok(()), |id| {
        Err(format!("{cluster}: {id} is {one} as {:?} and {other} as {:?}", left.get(id), right.get(id)))
    })
}

/// Converts an assignment in the store to the form that the agent should have.
fn wanted(kv: &KeyValue, secret: Option<&(u64, String)>) -> Option<(String, Assignment)> {
    let (_, id) = split_assignment_key(&kv.key)?;
    let work: Work = serde_json::from_slice(&kv.value).ok()?;
    let names: Vec<String> =
        work.endpoints().flat_map(|endpoint| endpoint.secrets.values()).map(Endpoint::secret_id).collect();
    let secret = if names.is_empty() { None } else { secret };
    let generation = kv.mod_revision.0.max(secret.map_or(0, |(revision, _)| *revision));
    let secrets = Secrets(names.into_iter().zip(secret.map(|(_, text)| text.clone())).collect());
    Some((id.to_owned(), Assignment { id: id.to_owned(), generation, work, secrets, unassigned: false }))
}

fn report(kv: &KeyValue) -> Option<(String, StoredReport)> {
    let (_, id) = split_report_key(&kv.key)?;
    Some((id.to_owned(), serde_json::from_slice(&kv.value).ok()?))
}
