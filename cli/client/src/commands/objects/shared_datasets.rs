//! Lists datasets for a user who may not list them but may get some by name. The SQL catalog knows which ones.

use anyhow::{Context as _, Result};
use fluvial_kinds::selector::LabelSelector;
use futures::{StreamExt as _, TryStreamExt as _};
use kube::Client;
use serde::Deserialize;
use serde_json::{Value, json};

use super::query;
use crate::client::{self, TABLE};
use crate::kinds::Kind;

/// How many datasets are fetched at a time.
const PARALLEL: usize = 16;

/// A row of the query in [`names`]. Rows arrive as arrays, so the fields must be in the order of its columns.
#[derive(Deserialize)]
pub(crate) struct DatasetName {
    pub namespace: String,
    pub name: String,
}

/// The namespace and name of each dataset that the caller sees in the catalog.
pub(crate) async fn names(client: &Client) -> Result<Vec<DatasetName>> {
    let sql = "SELECT namespace, name FROM datasets ORDER BY namespace, name";
    let answer = query::ask(client, sql, query::Form::Table, "linearizable").await?;
    let mut answer: Value = serde_json::from_slice(&answer).context("reading the hub's response")?;
    serde_json::from_value(answer["rows"].take()).context("reading the hub's response")
}

/// Fetches the named datasets, keeps those that match `labels`, and returns them in the form of the hub's list or
/// table.
pub(crate) async fn list(
    client: &Client,
    kind: &Kind,
    names: Vec<DatasetName>,
    labels: Option<&str>,
    accept: &'static str,
) -> Result<Value> {
    let selector = labels.map(LabelSelector::parse).transpose().map_err(anyhow::Error::msg)?;
    let is_selected = |object: &Value| {
        let labels = serde_json::from_value(object["metadata"]["labels"].clone()).unwrap_or_default();
        selector.as_ref().is_none_or(|selector| selector.matches(&labels))
    };
    let fetch_dataset = |DatasetName { namespace, name }: DatasetName| async move {
        match client::get(client, &kind.one(&namespace, &name)?, accept).await {
            // The dataset was deleted or unshared in the meantime.
            Err(failure) if matches!(failure.code(), Some(403 | 404)) => anyhow::Ok(None),
            response => Ok(Some(response?)),
        }
    };
    let responses: Vec<Option<Value>> =
        futures::stream::iter(names).map(fetch_dataset).buffered(PARALLEL).try_collect().await?;
    let responses = responses.iter().flatten();
    // Merge the responses, each of which is a table with one row or a single object.
    Ok(if accept == TABLE {
        let columns = responses.clone().next().map(|table| &table["columnDefinitions"]);
        let rows: Vec<_> = responses.map(|table| &table["rows"][0]).filter(|row| is_selected(&row["object"])).collect();
        json!({ "columnDefinitions": columns, "rows": rows })
    } else {
        let items: Vec<_> = responses.filter(|object| is_selected(object)).collect();
        let api_version = format!("{}/{}", kind.group, kind.version);
        json!({ "apiVersion": api_version, "kind": "DatasetList", "metadata": {}, "items": items })
    })
}
