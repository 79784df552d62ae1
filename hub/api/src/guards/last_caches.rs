//! ① Refuses or warns about a change that would drop the only cache that still has a version's files: the edit of a
//! Placement, or the deletion of a Placement, dataset, namespace or cluster.
//!
//! A deletion with `allowLoss=false`, as the command line sends it, is refused. Any other deletion gets a warning, so that
//! controllers and `kubectl` can still delete what they have made.

use std::collections::BTreeSet;

use fluvial_base::store::KeyValue;
use fluvial_hub_core::admission;
use fluvial_hub_core::objects::visit_all;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::{Cluster, Dataset, Namespace, Placement};
use fluvial_kinds::last_caches;
use fluvial_kinds::resource::{KindInfo, Resource as _};
use fluvial_raft::Consistency;
use serde_json::Value;

use crate::request::options::Options;
use crate::state::ApiState;

/// The maximum number of versions that a message names, because clients limit the size of headers.
const MAX_NAMED: usize = 10;

/// What a change to one object would do to the versions whose files exist only in caches.
#[derive(Default)]
struct Affected {
    lost: Vec<String>,
    /// The versions that would stay in their caches, and so are not lost.
    kept: Vec<String>,
}

impl Affected {
    /// Finds the versions whose last copy is in a Placement's cache. They count as kept if the cache would hold them
    /// after the Placement is gone, and otherwise as lost.
    async fn of_placement(
        state: &ApiState,
        placement: &Placement,
        leaving_too: &BTreeSet<String>,
    ) -> Result<Self, ApiError> {
        let mut affected = Self::default();
        if placement.spec.version.is_empty() {
            return Ok(affected);
        }
        visit_datasets(state, &Dataset::INFO.key(&placement.metadata.namespace, ""), |dataset| {
            let Some(status) = &dataset.status else { return };
            let Some(version) = last_caches::of_placement(status, &placement.metadata.uid, leaving_too) else { return };
            let is_kept = last_caches::outlives_placement(status, version);
            let list = if is_kept { &mut affected.kept } else { &mut affected.lost };
            list.push(last_caches::name(dataset, version));
        })
        .await?;
        Ok(affected)
    }

    /// The versions that are lost by removing `cluster`.
    async fn of_cluster(state: &ApiState, cluster: &str, leaving_too: &BTreeSet<String>) -> Result<Self, ApiError> {
        let mut lost = Vec::new();
        visit_datasets(state, &Dataset::INFO.prefix(), |dataset| {
            for version in
                dataset.status.iter().flat_map(|status| last_caches::of_cluster(status, cluster, leaving_too))
            {
                lost.push(format!("{}/{}", dataset.metadata.namespace, last_caches::name(dataset, version)));
            }
        })
        .await?;
        Ok(Self { lost, kept: Vec::new() })
    }

    /// The versions that are lost by deleting all datasets of a namespace, or only the dataset `name`.
    async fn of_datasets(state: &ApiState, namespace: &str, name: Option<&str>) -> Result<Self, ApiError> {
        let mut lost = Vec::new();
        visit_datasets(state, &Dataset::INFO.key(namespace, name.unwrap_or_default()), |dataset| {
            if name.is_none_or(|name| name == dataset.metadata.name) {
                let versions = dataset.status.iter().flat_map(|status| &status.versions);
                lost.extend(
                    versions.filter(|version| version.only_cached).map(|version| last_caches::name(dataset, version)),
                );
            }
        })
        .await?;
        Ok(Self { lost, kept: Vec::new() })
    }

    /// The warning that caches keep the last copies of some versions, or `None` if they keep none.
    fn kept_warning(&self) -> Option<String> {
        (!self.kept.is_empty()).then(|| {
            format!(
                "the cache keeps the last copy of {}: it stays until it is synced to a Storage, loses its tags, or its \
                 dataset is deleted",
                list(&self.kept)
            )
        })
    }
}

/// Calls `visit` with the datasets under a key prefix. Skips those whose stored JSON lacks `onlyCached`, the mark of a
/// version that exists only in caches.
async fn visit_datasets(
    state: &ApiState,
    prefix: &str,
    mut visit: impl FnMut(&Dataset) + Send,
) -> Result<(), ApiError> {
    // Search the JSON text first, because decoding every dataset of a large fleet would take seconds.
    let is_candidate =
        |item: &&KeyValue| std::str::from_utf8(&item.value).is_ok_and(|json| json.contains("onlyCached"));
    let page = |page: Vec<KeyValue>| {
        let datasets = page.iter().filter(is_candidate).filter_map(|item| state.objects.decode::<Dataset>(item).ok());
        datasets.for_each(|stored| visit(&stored.object));
    };
    visit_all(&*state.objects.store, prefix, Consistency::Stale, page).await?;
    Ok(())
}

/// Joins the first `MAX_NAMED` names with commas, and counts the rest.
fn list(names: &[String]) -> String {
    let named = names[..names.len().min(MAX_NAMED)].join(", ");
    if names.len() > MAX_NAMED { format!("{named} and {} more", names.len() - MAX_NAMED) } else { named }
}

/// Checks whether deleting a cluster, namespace, dataset or Placement would drop the last copy of a version, and
/// returns warnings about such versions. Call this before deleting anything.
///
/// `leaving_too` has the other objects that the same request deletes: the names of clusters, or the uids of Placements.
///
/// # Errors
/// If a version would be lost, and the request forbids that.
pub(crate) async fn check_deletion(
    state: &ApiState,
    info: &KindInfo,
    namespace: &str,
    name: &str,
    leaving_too: &BTreeSet<String>,
    options: &Options,
) -> Result<Vec<String>, ApiError> {
    let affected = if admission::is::<Cluster>(info) {
        Affected::of_cluster(state, name, leaving_too).await?
    } else if admission::is::<Namespace>(info) {
        Affected::of_datasets(state, name, None).await?
    } else if admission::is::<Dataset>(info) {
        Affected::of_datasets(state, namespace, Some(name)).await?
    } else if admission::is::<Placement>(info)
        && let Some(placement) = state.objects.get::<Placement>(namespace, name, Consistency::Stale).await?
    {
        Affected::of_placement(state, &placement.object, leaving_too).await?
    } else {
        return Ok(Vec::new());
    };
    if affected.lost.is_empty() {
        return Ok(affected.kept_warning().into_iter().collect());
    }
    let kind = info.singular;
    let lost_versions = list(&affected.lost);
    if options.text("allowLoss").is_some() && !options.flag("allowLoss")? {
        let message = format!(
            "a cache has the last copy of {lost_versions}, which would go with the {kind} \"{name}\": sync what you \
             need to a Storage, or give it up with --allow-loss"
        );
        return Err(ApiError::NotNow { message });
    }
    Ok(affected
        .kept_warning()
        .into_iter()
        .chain([format!("the last copy of {lost_versions} was in a cache, and goes with the {kind}")])
        .collect())
}

/// Checks that editing a Placement from `old` to `new` loses no version. Returns a warning if its cache must keep a
/// version's last copy. Other kinds always pass.
///
/// # Errors
/// If the edit would drop a version's last copy.
pub(crate) async fn check_edit(
    state: &ApiState,
    info: &KindInfo,
    old: &Value,
    new: &Value,
) -> Result<Option<String>, ApiError> {
    if !admission::is::<Placement>(info) {
        return Ok(None);
    }
    let (Ok(old), Ok(new)) = (Placement::from_value(old), Placement::from_value(new)) else { return Ok(None) };
    if !last_caches::may_release(&old.spec, &new.spec) {
        return Ok(None);
    }
    let affected = Affected::of_placement(state, &old, &BTreeSet::new()).await?;
    if affected.lost.is_empty() {
        return Ok(affected.kept_warning());
    }
    let name = &old.metadata.name;
    let message = format!(
        "this change would drop the last copy of {}, which placement \"{name}\" has in its cache: tag it or sync it to a \
         Storage, or give it up with `fluvial delete placement {name} --allow-loss`",
        list(&affected.lost)
    );
    Err(ApiError::NotNow { message })
}
