//! ① Whether a Dataset's sources fit its runtimes, whichever engines the clusters have enabled.

use fluvial_kinds::kinds::data::dataset::Dataset;

use super::definition::{Definition, Sources};
use super::runtime::{Runtime, definition};
use super::work::EngineMount;
use crate::endpoint::mount_endpoints;

/// Why a runtime's engine cannot mount a dataset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mismatch {
    pub message: String,
    /// Whether nothing else can serve the dataset either.
    pub is_fatal: bool,
}

/// Describes the consequence when a dataset's engine is not used, for the reason `why`.
pub fn fallback(dataset: &Dataset, why: &str) -> String {
    if dataset.spec.mounts.is_empty() {
        format!("the runtime is not used, because {why}")
    } else if dataset.spec.unsupported_mount().is_some() {
        format!("{why}; the native cache cannot read these mounts")
    } else {
        format!("the native cache is used, because {why}")
    }
}

impl Definition {
    /// Checks that the engine can mount a dataset's own sources.
    ///
    /// # Errors
    /// The reason why the engine cannot mount them.
    pub fn check_dataset(&self, dataset: &Dataset) -> Result<(), String> {
        let mounts = match self.sources {
            Sources::Native(_) if dataset.spec.unsupported_mount().is_none() => {
                let endpoints = mount_endpoints(dataset);
                endpoints.iter().map(|endpoint| EngineMount::native(endpoint, true)).collect()
            }
            _ => EngineMount::of(dataset),
        };
        self.check(&mounts)
    }
}

/// Why a runtime's engine cannot mount the dataset; `None` if it can, or if the runtime asks for no external engine.
/// `stored_runtimes` are those of `dataset`.
pub fn mismatch(dataset: &Dataset, runtime: &Runtime, stored_runtimes: &[Runtime]) -> Option<Mismatch> {
    let engine_of = |runtime: &Runtime| definition(runtime.engine.as_deref()?);
    let engine = engine_of(runtime)?;
    let why = engine.check_dataset(dataset).err()?;
    let is_unreadable = dataset.spec.unsupported_mount().is_some();
    let has_other_engine =
        stored_runtimes.iter().filter_map(engine_of).any(|other| other.check_dataset(dataset).is_ok())
            || dataset
                .spec
                .runtimes
                .iter()
                .any(|spec_runtime| spec_runtime.engine.is_some() || spec_runtime.served_by_fluid == Some(true));
    let has_copy = dataset.status.as_ref().is_some_and(|status| !status.homes.is_empty());
    // The mismatch is fatal only if nothing else can serve the dataset. A runtime that serves copies in just one
    // cluster is accepted, because it may be created before the runtime that reads the sources in another cluster.
    let serves_copies = matches!(engine.sources, Sources::Native(_));
    let may_be_served = has_other_engine || has_copy || (serves_copies && runtime.cluster.is_some());
    let is_fatal = is_unreadable && !may_be_served;
    let text = if is_fatal {
        format!("{}: change them, or first create a runtime that can mount them", fallback(dataset, &why))
    } else if is_unreadable && serves_copies {
        format!("it serves only copies in a Storage, because {why}")
    } else {
        fallback(dataset, &why)
    };
    Some(Mismatch { message: format!("{} {}: {text}", runtime.kind, runtime.name), is_fatal })
}
