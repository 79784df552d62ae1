//! ① Limits a restore to the snapshots of the namespaces in which its creator may create restores. The limit is needed
//! because all namespaces share the repositories.
//!
//! The API cannot check the snapshot itself: only an agent can tell which namespace a snapshot id belongs to, and a
//! flow fills in its steps later. The allowed namespaces are therefore recorded in an annotation, which steps and runs
//! inherit. A creator who may restore in all namespaces gets no annotation.
//!
//! Invariant: clients cannot set, change or remove the annotation.

use std::collections::BTreeSet;

use fluvial_hub_core::access::{Verb, authorize, object_target};
use fluvial_hub_core::path::Target;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::operations::dataflow::DataFlow;
use fluvial_kinds::kinds::operations::datarestore::DataRestore;
use fluvial_kinds::meta::RESTORE_SCOPE;
use fluvial_kinds::resource::Resource as _;
use http::Extensions;
use serde_json::Value;

use super::creator::annotate;
use crate::request::checks::caller;

/// Annotates a new restore, or a new flow with a restore step, with the namespaces whose snapshots it may read.
///
/// # Errors
/// 403 if a `fromDataset` names a namespace in which the caller may not restore.
pub(crate) fn record(extensions: &Extensions, target: &Target, object: &mut Value) -> Result<(), ApiError> {
    let restore_info = &DataRestore::INFO;
    let kind = target.kind.info.kind;
    let own_namespace = target.namespace_text();
    let restores: Vec<&Value> = if kind == DataFlow::INFO.kind {
        let steps = object["spec"]["steps"].as_array().into_iter().flatten();
        steps.filter(|step| step["kind"] == restore_info.kind).collect()
    } else if kind == restore_info.kind {
        vec![&*object]
    } else {
        Vec::new()
    };
    if restores.is_empty() {
        return Ok(());
    }
    let (caller, rights) = caller(extensions);
    let may_restore_in =
        |namespace: &str| authorize(&rights, &caller, Verb::Create, object_target(restore_info, namespace, ""));

    // The object's own namespace is always allowed. Each other namespace that a `fromDataset` names needs the right to
    // restore there. One with a `${…}` reference is not known yet, and is not added.
    let mut namespaces = BTreeSet::from([own_namespace]);
    for (namespace, _) in restores.iter().filter_map(|restore| restore["spec"]["fromDataset"].as_str()?.split_once('/'))
    {
        if !namespace.contains("${") && namespaces.insert(namespace) {
            may_restore_in(namespace).map_err(|denied| ApiError::Forbidden {
                subject: None,
                message: format!("restoring the snapshots of another namespace is forbidden: {denied}"),
            })?;
        }
    }
    // The empty namespace stands for all. A caller who may restore in all namespaces gets no limit.
    let scope = may_restore_in("").is_err().then(|| Vec::from_iter(namespaces).join(","));
    annotate(object, RESTORE_SCOPE, scope.as_deref());
    Ok(())
}
