//! ① Refuses objects that use a cluster, Storage, repository or folder that their namespace is not granted. Also
//! refuses what only administrators may set: the cloud and region of a location, and the labels that grants select by.
//!
//! Invariant: only what a write adds is checked, so an object that has lost its grant can still be paused and
//! corrected.
//!
//! Deliberately absent: a transaction precondition on the grants. If a grant is narrowed just after an object was
//! admitted, the planner stops the object's work.

use fluvial_kinds::grants::{self, declared_sites, is_exempt_value, labels_of};
use fluvial_kinds::kinds::core::Namespace;
use fluvial_kinds::kinds::data::backuprepository::BackupRepository;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::meta::TRUSTED;
use fluvial_kinds::resource::KindInfo;
use fluvial_raft::store::Consistency;
use serde_json::Value;

use super::common::{AdmissionError, Origin, is};
use crate::grants::{load, load_all};
use crate::objects::Objects;
use crate::stored;

/// The message that refuses `cloud` and `region` from a user who is not an administrator.
pub const DECLARED_SITE: &str =
    "only administrators declare the cloud or region of a location, which decide its prices";

/// Lists the clusters, Storages, repositories and folders for which `object` needs a grant and `old` did not.
///
/// An administrator's object is exempt from grants and needs none. An object that loses this exemption needs all its
/// grants anew.
pub fn added_needs(info: &KindInfo, object: &Value, old: Option<&Value>) -> Vec<grants::Need> {
    if is_exempt_value(object) {
        return Vec::new();
    }
    let mut needs = grants::needs(info.kind, object);
    if let Some(old) = old.filter(|old| !is_exempt_value(old)) {
        let old_needs = grants::needs(info.kind, old);
        needs.retain(|need| old_needs.binary_search(need).is_err());
    }
    needs
}

/// Whether a write declares a location's cloud or region, or moves a declaration to another location.
pub fn declares_site(object: &Value, old: Option<&Value>) -> bool {
    let old_sites = old.map(|old| declared_sites(&old["spec"])).unwrap_or_default();
    declared_sites(&object["spec"]).iter().any(|site| !old_sites.contains(site))
}

/// Refuses a write that starts to use a cluster, Storage, repository or folder without a grant for its namespace.
///
/// Also refuses a non-administrator's write of a cloud or region, or of a label that grants select by.
pub(crate) async fn check(
    objects: &Objects,
    info: &KindInfo,
    object: &Value,
    old: Option<&Value>,
    origin: Origin<'_>,
) -> Result<(), AdmissionError> {
    let is_unprivileged = matches!(origin, Origin::Request { is_administrator: false, .. } | Origin::Cluster(_));

    // Grants select objects of these kinds by their labels, so the labels are what must be checked.
    let is_selected_by_labels =
        is::<Namespace>(info) || is::<Cluster>(info) || is::<Storage>(info) || is::<BackupRepository>(info);
    if is_unprivileged && is_selected_by_labels {
        return check_labels(objects, info, object, old).await;
    }
    let mut needs = added_needs(info, object, old);
    // A cluster may register a new object only in a namespace that is granted that cluster.
    if let (Origin::Cluster(cluster), None) = (origin, old) {
        let own_cluster = grants::Need::Cluster(cluster.to_owned());
        if !needs.contains(&own_cluster) {
            needs.push(own_cluster);
        }
    }
    let user_declares_site = is_unprivileged && declares_site(object, old);
    if needs.is_empty() && !user_declares_site {
        return Ok(());
    }
    let grants = load(objects).await?;
    let namespace = stored::meta(object, "namespace");
    let grants = grants.binding(namespace, object["metadata"]["annotations"][TRUSTED].as_str());
    let grant_check = match origin {
        // A member cluster can register objects in any namespace, so its error must not reveal what the namespace may
        // use instead. Only `admit` adds that hint.
        Origin::Cluster(_) => grants.check(namespace, &needs),
        _ => grants.admit(namespace, &needs),
    };
    grant_check.map_err(|message| AdmissionError::NotGranted { message })?;
    Box::pin(super::registered::check(objects, info, object, &needs)).await?;
    if user_declares_site && !grants.is_open_to(namespace) {
        return Err(AdmissionError::Forbidden { message: format!("{DECLARED_SITE}: leave out `cloud` and `region`") });
    }
    Ok(())
}

/// Refuses a change to a label by which an AccessGrant selects objects of this kind.
async fn check_labels(
    objects: &Objects,
    info: &KindInfo,
    object: &Value,
    old: Option<&Value>,
) -> Result<(), AdmissionError> {
    let labels = |object: &Value| labels_of(object.to_string().as_bytes());
    let old_labels = old.map(labels).unwrap_or_default();
    let new_labels = labels(object);
    if old_labels == new_labels {
        return Ok(());
    }
    let grants = load_all(objects, Consistency::Linearizable).await?;
    let Some(key) = grants.changed_label(info.kind, &old_labels, &new_labels) else { return Ok(()) };
    let message =
        format!("an AccessGrant selects {} by the label {key}, so only administrators change it", info.plural);
    Err(AdmissionError::Forbidden { message })
}
