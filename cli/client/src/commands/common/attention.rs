//! Fetches the hub's list of what needs attention, which `status`, `doctor` and `describe` show.

use anyhow::Result;
use fluvial_kinds::answers::attention::{Attention, Item, PATH};
use jiff::Timestamp;
use kube::Client;

use crate::client::{self, JSON};
use crate::objects;

/// Asks for the list. `query` has the fields of [`fluvial_kinds::answers::attention::Request`].
pub(crate) async fn get(client: &Client, query: &[(&str, &str)]) -> Result<Attention> {
    let path = client::with_query(PATH, query.iter().copied());
    let answer = match client::get(client, &path, JSON).await {
        // Retry once after a timeout. Users often ask just after a hub has failed, during the election.
        Err(failure) if failure.code() == Some(504) => client::get(client, &path, JSON).await,
        answer => answer,
    };
    objects::decode_answer(&answer?)
}

/// An item's object in words, such as `dataset team/photos`.
pub(crate) fn subject(item: &Item) -> String {
    let noun = match item.kind.as_str() {
        _ if item.work.is_some() => "operation",
        "Dataset" => "dataset",
        "Cluster" => "cluster",
        kind => kind,
    };
    let separator = if item.namespace.is_empty() { "" } else { "/" };
    format!("{noun} {}{separator}{}", item.namespace, item.name)
}

/// The time of the last successful backup, check or hub snapshot.
pub(crate) struct LastSuccess {
    pub key: &'static str,
    /// The name for the user, such as `backup`.
    pub what: &'static str,
    pub time: Option<Timestamp>,
}

/// The times of the last successful backup and the last check of a copy. For a user who may list hubs (`sees_hubs`),
/// also that of the last hub snapshot.
pub(crate) fn last_successes(attention: &Attention, sees_hubs: bool) -> Vec<LastSuccess> {
    let last = attention.last.unwrap_or_default();
    let mut successes = vec![
        LastSuccess { key: "backup", what: "backup", time: last.backup },
        LastSuccess { key: "check", what: "check of a copy", time: last.check },
    ];
    if sees_hubs {
        successes.push(LastSuccess { key: "hubSnapshot", what: "hub snapshot", time: last.hub_snapshot });
    }
    successes
}
