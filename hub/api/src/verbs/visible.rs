//! ① Answers a read with `visible=true` that the caller's roles do not allow in full. The response has only the part
//! that belongs to the caller.
//!
//! A list over all namespaces covers the namespaces in which the caller may list. A caller also sees the clusters,
//! Storages, repositories and AccessGrants of their own namespaces, which are the namespaces whose datasets they may
//! list.
//!
//! Invariant: only the fields listed in this file are shown of those objects. None of these fields holds keys or
//! reveals another team.

use axum::response::Response;
use fluvial_hub_core::access::Verb;
use fluvial_hub_core::admission::is;
use fluvial_hub_core::path::{Part, Target};
use fluvial_hub_core::status::ApiError;
use fluvial_hub_core::{grants, stored};
use fluvial_kinds::grants::Grants;
use fluvial_kinds::kinds::data::backuprepository::BackupRepository;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::identity::accessgrant::AccessGrant;
use fluvial_kinds::resource::{KindInfo, Resource as _, Scope};
use http::{Extensions, StatusCode};
use serde_json::{Value, json};

use super::call::ApiCall;
use super::pages::Position;
use super::read::{self, ListAnswer};
use crate::request::checks::caller;

const METADATA: &str = "apiVersion kind metadata/name metadata/uid metadata/labels metadata/creationTimestamp";
const CLUSTER: &str = "status/state status/platform status/agentVersion status/engines status/machine";
const STORAGE: &str = "spec/uri spec/cluster spec/cloud spec/region spec/draining spec/pricePerGbMonth spec/options/endpoint \
                       spec/options/account_name status/site status/outage/reason status/outage/since";
const REPOSITORY: &str = "spec/uri spec/cluster spec/retention status/listHandled";
const GRANT: &str = "spec/clusters spec/clusterSelector spec/storages spec/storageSelector spec/repositories \
                     spec/repositorySelector spec/folders spec/storagePaths spec/hostNetwork";

/// The namespaces in which the caller may list a kind. An empty string among them stands for all namespaces.
fn namespaces(extensions: &Extensions, info: &KindInfo) -> Vec<String> {
    let (caller, rights) = caller(extensions);
    let Some(who) = caller.user_info() else { return Vec::new() };
    let reach = rights.policy().reach(who, Verb::List.as_str(), info.group, info.plural, "");
    reach.entries().filter(|(_, name)| name.is_empty()).map(|(namespace, _)| namespace.to_owned()).collect()
}

/// Answers a get or list with only the part that belongs to the caller's namespaces. Returns `None` if the caller may
/// see no part of the target.
pub(crate) async fn answer(call: ApiCall<'_>) -> Result<Option<Response>, ApiError> {
    let ApiCall { state, target, options, parts } = call;
    let info = &target.kind.info;
    let is_shared_kind =
        is::<Cluster>(info) || is::<Storage>(info) || is::<BackupRepository>(info) || is::<AccessGrant>(info);
    let spans_namespaces = info.scope == Scope::Namespaced && target.namespace.is_none();
    let own_namespaces = namespaces(&parts.extensions, if is_shared_kind { &Dataset::INFO } else { info });
    if target.part != Part::Whole || !(is_shared_kind || spans_namespaces) || own_namespaces.is_empty() {
        return Ok(None);
    }
    let position = Position { revision: state.objects.store.revision(), ..Position::default() };
    let options = &options.without_paging();
    let call = ApiCall { state, target, options, parts };

    // A list over all namespaces becomes one list for each of the caller's namespaces.
    if spans_namespaces {
        let mut answer = ListAnswer::new(call)?;
        for namespace in own_namespaces {
            let in_namespace = Target { kind: target.kind, namespace: Some(namespace), name: None, part: Part::Whole };
            let mut pages = read::pages(state, &in_namespace, options).await?;
            while let Some(objects) = pages.next(state).await? {
                answer.add(objects).await?;
            }
        }
        return answer.finish(&position).map(Some);
    }

    // Of a shared kind, show only the objects that are granted to the caller's namespaces, with their public fields.
    let grants = grants::load_all(&state.objects, fluvial_raft::store::Consistency::Linearizable).await?;
    let own_namespaces = if own_namespaces.contains(&String::new()) {
        grants.namespaces.keys().cloned().collect()
    } else {
        own_namespaces
    };
    if let Some(name) = &target.name {
        // A missing object is refused like another team's object, so that the response does not reveal which names
        // exist.
        let named_object = read::select_by_name(state, target, name, options).await?;
        let Some(view) = named_object.and_then(|object| team_view(info, &object, &grants, &own_namespaces)) else {
            return Ok(None);
        };
        return read::answer(call, StatusCode::OK, &view).map(Some);
    }
    let mut answer = ListAnswer::new(call)?;
    let mut pages = read::pages(state, target, options).await?;
    while let Some(objects) = pages.next(state).await? {
        let views = objects.iter().filter_map(|object| team_view(info, object, &grants, &own_namespaces)).collect();
        answer.add(views).await?;
    }
    answer.finish(&position).map(Some)
}

/// The fields of a cluster, Storage, repository or AccessGrant that the teams of `namespaces` may see. `None` if none
/// of these namespaces is granted the object.
fn team_view(info: &KindInfo, object: &Value, grants: &Grants, namespaces: &[String]) -> Option<Value> {
    let name = stored::meta(object, "name");
    let (fields, is_granted): (&str, &dyn Fn(&str) -> bool) = if is::<Cluster>(info) {
        (CLUSTER, &|namespace| grants.allows_cluster(namespace, name))
    } else if is::<Storage>(info) {
        (STORAGE, &|namespace| grants.allows_storage(namespace, name))
    } else if is::<BackupRepository>(info) {
        (REPOSITORY, &|namespace| grants.allows_repository(namespace, name))
    } else {
        (GRANT, &|namespace| grants.of(namespace).any(|(grant, _)| grant == name))
    };
    let granted_namespaces: Vec<&String> = namespaces.iter().filter(|namespace| is_granted(namespace)).collect();
    if granted_namespaces.is_empty() {
        return None;
    }

    // Copy the permitted fields, each of which is a path such as `spec/uri`.
    let mut view = json!({ "spec": {} });
    for field in METADATA.split(' ').chain(fields.split_whitespace()) {
        if let Some(value) = object.pointer(&format!("/{field}")) {
            *field.split('/').fold(&mut view, |parent, key| &mut parent[key]) = value.clone();
        }
    }

    // Remove what could reveal keys or another team: credentials in the endpoint, other namespaces, their snapshots,
    // and the text of an outage.
    if let Some(Value::String(endpoint)) = view.pointer_mut("/spec/options/endpoint") {
        *endpoint = fluvial_kinds::uri::redacted(endpoint);
    }
    if is::<AccessGrant>(info) {
        view["spec"]["namespaces"] = json!(granted_namespaces);
    } else if is::<BackupRepository>(info) {
        let namespace_of = |snapshot: &Value| Some(snapshot["dataset"].as_str()?.split_once('/')?.0.to_owned());
        let snapshots = object["status"]["snapshots"].as_array().into_iter().flatten();
        let own_snapshots: Vec<&Value> = snapshots
            .filter(|snapshot| namespace_of(snapshot).is_some_and(|namespace| granted_namespaces.contains(&&namespace)))
            .collect();
        view["status"]["snapshotCount"] = json!(own_snapshots.len());
        view["status"]["snapshots"] = json!(own_snapshots);
    } else if view["status"]["outage"].is_object() {
        view["status"]["outage"]["message"] = json!("no agent can read it at present");
    }
    Some(view)
}
