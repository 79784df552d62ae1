//! ① Marks the objects that an administrator wrote as trusted. Trusted objects need no AccessGrant, and their programs
//! need no IdentityGrant.
//!
//! An object loses the mark when anybody else changes the clusters, folders or Storages that it uses. What a job or a
//! flow runs cannot be changed, so only its creator matters. An engine also takes options from the Dataset and from
//! Secrets, so a runtime loses the mark when anybody else changes the runtime, its Dataset or one of those Secrets.
//!
//! The mark is set at the write, so that the planner need not evaluate roles.

use fluvial_base::store::{Compare, Op, Txn};
use fluvial_hub_core::access::{Verb, object_target};
use fluvial_hub_core::admission::is;
use fluvial_hub_core::objects::{Objects, visit_all};
use fluvial_hub_core::status::ApiError;
use fluvial_hub_core::stored;
use fluvial_kinds::grants::{changes_places, names_places};
use fluvial_kinds::kinds::KINDS;
use fluvial_kinds::kinds::core::Secret;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::identity::identitygrant::IdentityGrant;
use fluvial_kinds::meta::TRUSTED;
use fluvial_kinds::resource::{KindInfo, Resource as _};
use fluvial_raft::store::Consistency;
use http::Extensions;
use serde_json::Value;

use super::creator::annotate;
use crate::request::checks::allowed;

/// The fields of a Dataset that say what an engine mounts, and how.
const ENGINE_INPUTS: [&str; 4] = ["mounts", "sharedOptions", "sharedEncryptOptions", "accessModes"];

/// Whether the caller is an administrator, which means that they may create IdentityGrants.
pub fn is_administrator(extensions: &Extensions) -> bool {
    allowed(extensions, Verb::Create, object_target(&IdentityGrant::INFO, "", ""), None).is_ok()
}

fn is_runtime(info: &KindInfo) -> bool {
    info.kind.ends_with("Runtime")
}

/// Sets the annotation that says whether an object is trusted. `old` is the object that it replaces, if any.
///
/// A new object is trusted if an administrator creates it. It loses that trust when anybody else changes the clusters,
/// folders or Storages that it uses, or the spec of a runtime.
pub(crate) fn record(info: &KindInfo, extensions: &Extensions, object: &mut Value, old: Option<&Value>) {
    match old {
        None => {
            let mark = names_places(info.kind).then(|| is_administrator(extensions).to_string());
            annotate(object, TRUSTED, mark.as_deref());
        }
        Some(old) if names_places(info.kind) && !is_administrator(extensions) => {
            if (is_runtime(info) && old["spec"] != object["spec"]) || changes_places(info.kind, old, object) {
                annotate(object, TRUSTED, Some("false"));
            }
        }
        Some(_) => {}
    }
}

/// Adds writes to `txn` that mark runtimes as no longer trusted, if a non-administrator's write of a Dataset or a
/// Secret would reconfigure their engines.
pub async fn withdraw(
    objects: &Objects,
    extensions: &Extensions,
    info: &KindInfo,
    (object, old): (&Value, Option<&Value>),
    txn: &mut Txn,
) -> Result<(), ApiError> {
    let engine_inputs_differ =
        |old: &Value| ENGINE_INPUTS.iter().any(|field| old["spec"][field] != object["spec"][field]);
    let changes_dataset = is::<Dataset>(info) && old.is_none_or(engine_inputs_differ);
    let changes_secret = is::<Secret>(info) && old.is_none_or(|old| old["data"] != object["data"]);
    if !(changes_dataset || changes_secret) || is_administrator(extensions) {
        return Ok(());
    }
    let namespace = stored::meta(object, "namespace");
    let name = stored::meta(object, "name");
    // A linearizable read makes sure that this replica has every runtime that was created before the request.
    objects.store.get(&info.key(namespace, name), Consistency::Linearizable).await?;
    for kind in KINDS.iter().filter(|kind| is_runtime(&kind.info)) {
        // A Dataset configures only the runtime of the same name. A Secret may configure any runtime in its namespace.
        let runtimes = if changes_dataset {
            Vec::from_iter(objects.store.get(&kind.info.key(namespace, name), Consistency::Stale).await?)
        } else {
            let prefix = kind.info.namespace_prefix(namespace);
            let mut namespace_runtimes = Vec::new();
            visit_all(&*objects.store, &prefix, Consistency::Stale, |page| namespace_runtimes.extend(page)).await?;
            namespace_runtimes
        };
        for kv in runtimes {
            let mut runtime = stored::decode(objects, kind, &kv, kv.mod_revision)?;
            if runtime["metadata"]["annotations"][TRUSTED] == "true"
                && (changes_dataset || takes_secret(objects, &runtime, name).await?)
            {
                annotate(&mut runtime, TRUSTED, Some("false"));
                txn.ops.push(Op::Put { key: kv.key.clone(), value: stored::encode(objects, kind, &kv.key, &runtime)? });
                txn.compares.push(Compare::UnchangedSince { key: kv.key, revision: kv.mod_revision });
            }
        }
    }
    Ok(())
}

/// Whether the Dataset of a runtime reads one of its options from the Secret named `secret`.
async fn takes_secret(objects: &Objects, runtime: &Value, secret: &str) -> Result<bool, ApiError> {
    let namespace = stored::meta(runtime, "namespace");
    let name = stored::meta(runtime, "name");
    let Some(dataset) = objects.get::<Dataset>(namespace, name, Consistency::Stale).await? else { return Ok(false) };
    let spec = &dataset.object.spec;
    let mut options = spec.mounts.iter().flat_map(|mount| &mount.encrypt_options).chain(&spec.shared_encrypt_options);
    Ok(options.any(|option| option.value_from.secret_key_ref.name == secret))
}
