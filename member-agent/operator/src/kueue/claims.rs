//! ⑤ Finds the dataset behind a Workload's claim, and what has to be loaded of it.

use std::collections::HashMap;
use std::time::Duration;

use fluvial_kinds::kinds::data::dataset::reference::split_reference;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetPhase};
use fluvial_kinds::kinds::operations::dataload::DataLoadSpec;
use fluvial_kinds::kinds::operations::datamigrate::DatasetRef;
use fluvial_model::datasets::dataset_controller::caching::writes::{self, WriteAccess};
use fluvial_model::engines::holds_objects;
use fluvial_model::fleet::kueue::admission::{self, Demand, Finding};
use fluvial_model::fleet::kueue::workload::Claim;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::api::Api;
use tokio::time::Instant;

use crate::agent::NamespacedName;
use crate::context::{Context, read};
use crate::controllers::shared::{refers_to, version_of};
use crate::dataset::{self, SOURCE_UNREADABLE};
use crate::error::Error;
use crate::informer::reference;

/// How long the API server's answer about a claim is reused.
const LOOKUP_TTL: Duration = Duration::from_secs(5);
/// The reasons for which a Dataset stays unbound until a user creates or changes another object.
const NEEDS_USER: [&str; 4] = ["NoRuntime", "ScanFailed", "NotShared", "VersionNotPlaced"];

/// What a claim needs before its pods start.
pub(super) enum Need {
    /// The claim does not belong to a dataset.
    Nothing,
    /// The outcome is known without a load: no load would help, or none is possible.
    Known(Finding),
    Files(Box<Files>),
}

/// Files that must be in the cache.
pub(super) struct Files {
    pub load: DataLoadSpec,
    /// Whether the cache's last report shows that the load would fetch nothing.
    pub are_cached: bool,
    /// The cache space that the files need, if that is known.
    pub demand: Option<Demand>,
}

/// What a claim is bound to.
#[derive(Clone)]
enum Volume {
    NoClaim,
    Other,
    /// A volume of our driver: its handle and access modes.
    Dataset(String, Vec<String>),
}

/// A short-lived cache of what each claim is bound to, for claims that no Dataset owns.
#[derive(Default)]
pub(super) struct Claims(HashMap<NamespacedName, (Volume, Instant)>);

fn local_dataset(context: &Context, (namespace, name): &NamespacedName) -> Result<Option<Dataset>, Error> {
    context.datasets.get(&reference(&context.kind, namespace, name)).map(|object| read(&object)).transpose()
}

/// Why pods cannot read a Dataset through its claim, or `None` if they can.
fn obstacle(dataset: &Dataset) -> Option<Finding> {
    let status = dataset.status.clone().unwrap_or_default();
    let reason = dataset::reason(&status);
    if status.phase == DatasetPhase::Bound || (reason == SOURCE_UNREADABLE && dataset::has_cache(&status)) {
        return None;
    }
    let Some(ready) = status.conditions.iter().find(|condition| condition.reason == reason) else {
        return Some(Finding::Waiting("the Dataset is not Bound yet".to_owned(), 0));
    };
    let message = format!("the Dataset is not Bound: {reason}: {}", ready.message);
    let needs_user = status.phase == DatasetPhase::Failed || NEEDS_USER.contains(&reason);
    Some(if needs_user { Finding::Missing(message) } else { Finding::Waiting(message, 0) })
}

/// Decides what must be loaded of the Dataset `source`, or of one of its versions, for a claim with these access modes.
async fn need_of(
    context: &Context,
    source: NamespacedName,
    version: Option<&str>,
    claim: &Claim,
    modes: &[String],
) -> Need {
    let (namespace, name) = source;
    let states = context.dataset_states();
    // Find the dataset's cache, and the requested version in it.
    let hub_key = context.hub_name_of(&namespace, &name).map(|hub_name| (namespace.clone(), hub_name));
    let assignment = hub_key.as_ref().and_then(|hub_key| {
        let state = states.get(hub_key)?;
        Some((hub_key, state, state.cache.as_ref()?))
    });
    let Some((hub_key, state, cache)) = assignment else {
        return Need::Known(Finding::Waiting("the hub has not assigned its cache yet".to_owned(), 0));
    };
    let version = match version.map(|version| context.placed_version(hub_key, version)).transpose() {
        Ok(version) => version,
        Err((_, message)) => return Need::Known(Finding::Missing(message)),
    };
    // Nothing must be loaded for a writable mount, or for an engine that stores objects instead of files.
    let nothing_to_load = |why: &str| Need::Known(Finding::Done(why.to_owned()));
    let is_writable =
        writes::access(modes) != WriteAccess::None && !cache.write_targets.is_empty() && version.is_none();
    let paths = if is_writable { &claim.read_only_paths } else { &claim.paths };
    if paths.is_empty() {
        return nothing_to_load("mounted for writing, which bypasses the cache");
    }
    if cache.external.as_ref().is_some_and(|external| holds_objects(&external.engine)) {
        return nothing_to_load("its engine has no files to load");
    }
    let report = state.cache_report.as_ref();
    let root = version.as_ref().map_or(&cache.root, |version| &version.root);
    // A path that the version lacks needs a load even if the version is cached, because the load scans for it.
    let sub_paths: Vec<String> = paths.iter().filter(|path| !path.is_empty()).cloned().collect();
    let missing_paths = if sub_paths.is_empty() || cache.external.is_some() {
        Some(Vec::new())
    } else {
        context.agent.missing_paths(root, sub_paths).await
    };
    let are_cached = missing_paths.as_ref().is_some_and(Vec::is_empty)
        && report.is_some_and(|report| admission::is_cached(cache, version.as_ref(), report, state.workers));
    let target = admission::targets(paths, &missing_paths.unwrap_or_default());
    // Work out the space needed only for a whole version in the native cache. The size of a subset is not known in
    // advance, and an external engine does not use the native cache's space.
    let is_whole_version = target.is_empty() && cache.external.is_none() && cache.paths.is_empty();
    let demand = report.and_then(|report| report.of_root(root)).filter(|_| is_whole_version).map(|version_report| {
        Demand { root: root.clone(), bytes: version_report.total_bytes, workers: state.worker_capacities.clone() }
    });
    let load = DataLoadSpec {
        dataset: DatasetRef { name, namespace, ..DatasetRef::default() },
        version: version.map(|version| version.number.to_string()).unwrap_or_default(),
        target,
        ..DataLoadSpec::default()
    };
    Need::Files(Box::new(Files { load, are_cached, demand }))
}

/// Asks the API server what a claim is bound to. An unbound claim counts as not belonging to a dataset.
async fn look_up(context: &Context, (namespace, name): &NamespacedName) -> Result<Volume, Error> {
    let claims = Api::<PersistentVolumeClaim>::namespaced(context.client.clone(), namespace);
    let Some(claim) = claims.get_opt(name).await.map_err(Error::api("look up the claim"))? else {
        return Ok(Volume::NoClaim);
    };
    let Some(volume) = claim.spec.and_then(|spec| spec.volume_name).filter(|name| !name.is_empty()) else {
        return Ok(Volume::Other);
    };
    let volumes = Api::<PersistentVolume>::all(context.client.clone());
    let volume = volumes.get_opt(&volume).await.map_err(Error::api("look up the claim's volume"))?;
    let spec = volume.and_then(|volume| volume.spec).unwrap_or_default();
    let ours = spec.csi.filter(|csi| csi.driver == context.driver);
    Ok(ours.map_or(Volume::Other, |csi| Volume::Dataset(csi.volume_handle, spec.access_modes.unwrap_or_default())))
}

impl Claims {
    pub(super) fn expire(&mut self) {
        self.0.retain(|_, (_, at)| at.elapsed() < LOOKUP_TTL);
    }

    /// What a claim is bound to, from a recent lookup or else from the API server.
    async fn volume(&mut self, context: &Context, name: &NamespacedName) -> Result<Volume, Error> {
        if let Some((volume, _)) = self.0.get(name) {
            return Ok(volume.clone());
        }
        let volume = look_up(context, name).await?;
        self.0.insert(name.clone(), (volume.clone(), Instant::now()));
        Ok(volume)
    }

    /// Decides what a Workload's claim needs before its pods start. The claim may belong to a Dataset, to a reference
    /// Dataset, or to a static volume of Fluvial's driver.
    pub(super) async fn need(&mut self, context: &Context, name: NamespacedName, claim: &Claim) -> Result<Need, Error> {
        let report_missing = |message: String| Ok(Need::Known(Finding::Missing(message)));
        let namesake_dataset = local_dataset(context, &name)?;
        // If no Dataset serves this claim, its volume decides whether it belongs to a dataset.
        if !context.has_claim(&name.0, &name.1) {
            match self.volume(context, &name).await? {
                Volume::Other => return Ok(Need::Nothing),
                Volume::Dataset(handle, modes) if namesake_dataset.is_none() => {
                    // This is a static volume, whose handle is `NAMESPACE/NAME[@VERSION][#...]` with the hub's name.
                    // Find the cluster's Dataset for that name.
                    let dataset = handle.split('#').next().unwrap_or_default();
                    let (dataset, version) = split_reference(dataset);
                    let (namespace, hub_name) = dataset.split_once('/').unwrap_or_default();
                    let hub_key = (namespace.to_owned(), hub_name.to_owned());
                    let source = context.called().remove(&hub_key).unwrap_or(hub_key);
                    if local_dataset(context, &source)?.is_none() {
                        return report_missing(format!(
                            "its volume names the dataset {dataset}, which has no Dataset in this cluster"
                        ));
                    }
                    return Ok(need_of(context, source, version, claim, &modes).await);
                }
                Volume::Dataset(..) | Volume::NoClaim => {}
            }
        }
        let Some(namesake_dataset) = namesake_dataset else {
            return report_missing(
                "there is no Dataset or claim of this name: create one, or a Placement on the hub".to_owned(),
            );
        };
        Ok(match (obstacle(&namesake_dataset), refers_to(&namesake_dataset)) {
            (Some(obstacle), _) => Need::Known(obstacle),
            (None, Some(Err((_, message)))) => Need::Known(Finding::Missing(message)),
            (None, Some(Ok(source))) if context.source_of(&name.0, &name.1).as_ref() == Some(&source) => {
                need_of(context, source, version_of(&namesake_dataset), claim, &namesake_dataset.spec.access_modes)
                    .await
            }
            // The reference's status may describe an earlier spec, so it is not known yet whether the source is shared
            // with it.
            (None, Some(Ok(_))) => Need::Known(Finding::Waiting("the Dataset is being reconciled".to_owned(), 0)),
            (None, None) => need_of(context, name, None, claim, &namesake_dataset.spec.access_modes).await,
        })
    }
}
