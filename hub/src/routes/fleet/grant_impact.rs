//! Reports what would stop working if an AccessGrant were deleted. The analysis reads every object that can need a
//! grant.

use axum::Json;
use axum::extract::{Path, RawQuery, State};
use axum::http::Extensions;
use fluvial_base::store::ASSIGNMENTS;
use fluvial_hub_api::allowed;
use fluvial_hub_api::request::options::Options;
use fluvial_hub_core::access::{Verb, dataset_target};
use fluvial_hub_core::grants::load_all;
use fluvial_hub_core::objects::{Objects, visit_all};
use fluvial_hub_core::status::{ApiError, Subject};
use fluvial_hub_core::stored::meta;
use fluvial_kinds::grants::{Need, is_exempt_value, names_places, option_path};
use fluvial_kinds::kinds::KINDS;
use fluvial_kinds::kinds::data::backuprepository::BackupRepository;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::identity::accessgrant::AccessGrant;
use fluvial_kinds::resource::Resource as _;
use fluvial_model::tenancy::grant_impact::ImpactAnalysis;
use fluvial_raft::store::Consistency;
use serde_json::{Value, json};

use crate::routes::state::RoutesState;

/// The mount options that name a path and are often kept in Secrets. The analysis decrypts Secrets only for these
/// options.
const SECRET_PATHS: [&str; 3] = ["metaurl", "bucket", "ca_file"];

/// `GET accessgrants/NAME/impact?stale=`: lists what would stop working if the AccessGrant were deleted.
///
/// With `stale`, this hub answers from its own replica and needs no majority. The response names objects only in the
/// namespaces whose datasets the caller may list.
pub(crate) async fn show(
    State(state): State<RoutesState>,
    Path(name): Path<String>,
    RawQuery(query): RawQuery,
    extensions: Extensions,
) -> Result<Json<Value>, ApiError> {
    let objects = &state.objects;
    let is_stale = Options::parse(query.as_deref())?.flag("stale")?;
    let grants = load_all(objects, if is_stale { Consistency::Stale } else { Consistency::Linearizable }).await?;
    if !grants.specs.contains_key(&name) {
        return Err(ApiError::NotFound(Subject::new(&AccessGrant::INFO, &name)));
    }

    // Feed the analysis every object that can name a cluster, folder or Storage, and every assignment.
    let storages = objects.all::<Storage>(Consistency::Stale).await?;
    let repositories = objects.all::<BackupRepository>(Consistency::Stale).await?;
    let mut analysis = ImpactAnalysis::new(grants, &name, storages, repositories);
    for kind in KINDS {
        if names_places(kind.info.kind) {
            add_objects(objects, kind.info.kind, &kind.info.prefix(), &mut analysis).await?;
        }
    }
    visit_all(&*objects.store, ASSIGNMENTS, Consistency::Stale, |page| {
        page.iter().for_each(|kv| analysis.add_assignment(&kv.key));
    })
    .await?;

    // Hide the names of objects in the namespaces whose datasets the caller may not list.
    let mut items = analysis.finish();
    for item in &mut items {
        if allowed(&extensions, Verb::List, dataset_target(&item.namespace, "", ""), None).is_err() {
            item.objects.clear();
        }
    }
    Ok(Json(json!({ "items": items })))
}

/// Adds all objects of one kind to the analysis, with the folders that their options name through Secrets.
async fn add_objects(
    objects: &Objects,
    kind: &str,
    prefix: &str,
    analysis: &mut ImpactAnalysis,
) -> Result<(), ApiError> {
    let mut in_secrets = Vec::new();
    visit_all(&*objects.store, prefix, Consistency::Stale, |page| {
        for kv in page {
            let object: Value = serde_json::from_slice(&kv.value).unwrap_or_default();
            analysis.add_object(kind, &object);
            if !is_exempt_value(&object) {
                in_secrets.extend(secret_paths(&object));
            }
        }
    })
    .await?;
    for [namespace, name, option, secret, key] in in_secrets {
        let value = objects.secret_value(&namespace, &secret, &key).await?.unwrap_or_default();
        if let Some(path) = option_path(&option, value.trim()).filter(|path| path.starts_with('/')) {
            analysis.add(&namespace, kind, &name, Need::Folder { cluster: None, path: path.to_owned() });
        }
    }
    Ok(())
}

/// Finds the options in [`SECRET_PATHS`] that a dataset takes from Secrets. Each result holds the dataset's namespace
/// and name, the option's name, and the Secret's name and key.
fn secret_paths(object: &Value) -> Vec<[String; 5]> {
    let of_mounts = object["spec"]["mounts"].as_array().into_iter().flatten().map(|mount| &mount["encryptOptions"]);
    let options = of_mounts.chain([&object["spec"]["sharedEncryptOptions"]]).filter_map(Value::as_array).flatten();
    let found = options.filter_map(|option| {
        let name = option["name"].as_str().filter(|name| SECRET_PATHS.contains(name))?;
        let secret = &option["valueFrom"]["secretKeyRef"];
        Some([meta(object, "namespace"), meta(object, "name"), name, secret["name"].as_str()?, secret["key"].as_str()?])
    });
    found.map(|texts| texts.map(str::to_owned)).collect()
}
