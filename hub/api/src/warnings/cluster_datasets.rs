//! ① Warns of the datasets that are deleted from the hub together with the cluster that registered them.

use fluvial_hub_core::access::{Verb, dataset_target};
use fluvial_hub_core::registrations::Registrar;
use http::Extensions;

use crate::request::checks::allowed;
use crate::state::ApiState;

/// The maximum number of datasets that are named, because clients limit the size of headers.
const MAX_NAMED: usize = 20;

/// Builds the warning that lists the datasets that the hub deletes together with `cluster`, or `None` if there are
/// none.
///
/// Call this before the removal begins. Datasets that the caller may not list are only counted.
pub(crate) async fn removal_warning(state: &ApiState, extensions: &Extensions, cluster: &str) -> Option<String> {
    let registrar = Registrar { objects: &state.objects, clock: &state.clock, cluster };
    let deleted = match registrar.deleted_with_cluster().await {
        Ok(deleted) if deleted.is_empty() => return None,
        Ok(deleted) => deleted,
        Err(error) => return Some(format!("the Datasets of cluster {cluster} could not be listed: {error}")),
    };
    let may_list = |namespace: &str| allowed(extensions, Verb::List, dataset_target(namespace, "", ""), None).is_ok();
    let visible = deleted.iter().filter(|(namespace, _)| may_list(namespace)).take(MAX_NAMED);
    let mut names: Vec<String> = visible.map(|(namespace, name)| format!("{namespace}/{name}")).collect();
    if names.len() < deleted.len() {
        names.push(format!("{} not shown", deleted.len() - names.len()));
    }
    Some(format!(
        "the hub forgets the Datasets of cluster {cluster} that have no copy, no tag and no cache elsewhere, with their \
         history; their files stay: {}",
        names.join(", ")
    ))
}
