//! Objects of the model's kinds, typed, over the hub's API.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use fluvial_kinds::resource::{KindInfo, Resource, Scope};
use kube::Client;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::args::namespace_flag;
use crate::client::{self, JSON};
use crate::kinds::in_path;
use crate::wait::{self, Check};

/// The API path of all objects of a kind in a namespace, or of one.
pub fn path(info: &KindInfo, namespace: &str, name: Option<&str>) -> String {
    let root = if info.group.is_empty() { "/api".to_owned() } else { format!("/apis/{}", info.group) };
    let namespace_part = match info.scope {
        Scope::Namespaced => format!("/namespaces/{namespace}"),
        Scope::Cluster => String::new(),
    };
    let name = name.map(|name| format!("/{name}")).unwrap_or_default();
    format!("{root}/{}{namespace_part}/{}{name}", info.version, info.plural)
}

/// Decodes an object from the hub.
///
/// # Errors
/// If it does not match the kind.
pub fn decode<R: Resource>(object: &Value) -> Result<R> {
    R::from_value(object).context("reading the hub's response")
}

/// Decodes a status or another response that is not a whole object.
///
/// # Errors
/// If it does not match the type.
pub(crate) fn decode_answer<T: DeserializeOwned>(answer: &Value) -> Result<T> {
    T::deserialize(answer).context("reading the hub's response")
}

/// Reads an object; `None` if it does not exist.
pub async fn get<R: Resource>(client: &Client, namespace: &str, name: &str) -> Result<Option<R>> {
    match client::get(client, &path(&R::INFO, namespace, Some(name)), JSON).await {
        Ok(object) => decode(&object).map(Some),
        Err(failure) if failure.is_not_found() => Ok(None),
        Err(failure) => Err(failure.into()),
    }
}

/// Lists all objects of a kind in a namespace.
pub async fn list<R: Resource>(client: &Client, namespace: &str) -> Result<Vec<R>> {
    list_at(client, &path(&R::INFO, namespace, None)).await
}

/// Lists the clusters, Storages or repositories that the user may see. A team sees only those granted to it, and only
/// some of their fields.
pub(crate) async fn list_visible<R: Resource>(client: &Client) -> Result<Vec<R>> {
    list_at(client, &client::with_query(&path(&R::INFO, "", None), [client::VISIBLE])).await
}

pub(crate) async fn list_at<R: Resource>(client: &Client, path: &str) -> Result<Vec<R>> {
    let all = client::get(client, path, JSON).await?;
    let items = all.get("items").and_then(Value::as_array).into_iter().flatten();
    items.map(decode).collect::<Result<_>>().with_context(|| format!("reading the {}", R::INFO.plural))
}

/// All objects of a cluster-scoped kind, by name.
pub async fn by_name<R: Resource>(client: &Client) -> Result<BTreeMap<String, R>> {
    let all = list::<R>(client, "").await?;
    Ok(all.into_iter().map(|object| (object.meta().name.clone(), object)).collect())
}

/// Polls an object until `evaluate` returns a value, for at most `limit`.
///
/// # Errors
/// The error from `evaluate`, or a timeout that names `what`.
pub async fn until<R: Resource, T>(
    client: &Client,
    namespace: &str,
    name: &str,
    limit: Duration,
    what: &str,
    mut evaluate: impl FnMut(Option<R>) -> Result<Option<T>>,
) -> Result<T> {
    let check = async |_: &mut _| Ok(evaluate(get(client, namespace, name).await?)?.map_or(Check::QUIET, Check::Done));
    wait::until(limit, check).await?.map_err(|why| {
        let flag =
            if namespace.is_empty() { String::new() } else { namespace_flag(namespace, client.default_namespace()) };
        anyhow!(
            "{what} is not done after {limit:?}{why}; it is still in progress: check its status with \
             `fluvial get {} {name}{flag}`",
            R::INFO.singular
        )
    })
}

/// Reads an object that must exist.
///
/// # Errors
/// If it does not; the error lists some that do.
pub async fn require<R: Resource>(client: &Client, namespace: &str, name: &str) -> Result<R> {
    if let Some(found) = get(client, namespace, in_path(R::INFO.singular, name)?).await? {
        return Ok(found);
    }
    let in_namespace = if namespace.is_empty() { String::new() } else { format!(" in namespace \"{namespace}\"") };
    let max_suggestions = 10;
    let names = names(client, &path(&R::INFO, namespace, None), max_suggestions).await.unwrap_or_default();
    let others = if names.is_empty() { String::new() } else { format!("; there are: {}", names.join(", ")) };
    bail!("there is no {} \"{name}\"{in_namespace}{others}", R::INFO.singular)
}

/// Fails if an object is known not to exist. Succeeds if the user may not read the object.
pub(crate) async fn check_exists<R: Resource>(client: &Client, namespace: &str, name: &str) -> Result<()> {
    match require::<R>(client, namespace, name).await {
        Err(error) if !client::is_forbidden(&error) => Err(error),
        _ => Ok(()),
    }
}

/// The first `limit` names in a collection.
pub(crate) async fn names(client: &Client, collection: &str, limit: usize) -> Result<Vec<String>> {
    let table = client::get(client, &format!("{collection}?limit={limit}"), client::TABLE).await?;
    let rows = table["rows"].as_array().into_iter().flatten();
    Ok(rows.filter_map(|row| row["cells"][0].as_str().map(str::to_owned)).collect())
}
