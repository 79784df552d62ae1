//! ① Dataset: what the data is, where it came from, and where its copies of record are.

pub mod annotations;
pub mod changes;
mod contents_state;
mod copies;
mod cutover;
mod description;
pub mod history;
pub mod models;
mod mount_validation;
mod node_shares;
mod outside;
mod protection;
pub mod reference;
mod scan_state;
pub mod scanned;
mod status;
mod synced_claim;
pub mod table_names;
mod untracked;

use std::collections::BTreeMap;

use fluvial_base::cache::DatasetKey;
use fluvial_base::storage::place::{Place, is_within};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

pub use self::contents_state::ContentsState;
pub use self::copies::{
    ClaimStatus, ClaimWrite, CopyAccount, CopyState, DatasetCopy, KeepStatus, Maintenance, MaintenanceFailure, Removal,
    SOURCE_IS_MIRROR, WriteHold,
};
pub use self::cutover::{Cutover, LeftOutEntries, OldSources, Patterns};
pub use self::description::{DescriptionEntry, DescriptionFailure, DescriptionStatus, DescriptionWrite};
use self::history::{Version, VersionId};
use self::mount_validation::validate_mount;
pub use self::node_shares::{NodeShare, NodeShares};
pub use self::outside::OutsidePlace;
pub use self::protection::{Blocked, CopyTask, Peak, Protection, RuleState};
pub use self::scan_state::{ScanPhase, ScanState};
pub use self::status::{BoundRuntime, DatasetPhase, DatasetStatus, EngineStatus, FALLBACK, HcfsStatus, QUEUE_READABLE};
pub use self::synced_claim::SyncedClaim;
pub use self::untracked::UntrackedCopy;
use crate::decoding::field::{FieldErrors, Path};
use crate::kinds::engines::runtime::RunAs;
use crate::kinds::parts::embedded::{NodeSelector, Toleration};
use crate::kinds::parts::source::{
    EncryptOption, Mount, server, validate_encrypt_options, validate_options, without_engine_options,
};
use crate::resource::{AGE, KindInfo, PrinterColumn, Resource, common_methods, object};
use crate::uri::{Uri, UriError};

/// Maximum mounts per dataset.
pub const MAX_MOUNTS: usize = 64;

object!(
    /// A dataset: a tree of files with sources, copies and caches.
    Dataset,
    DatasetSpec,
    DatasetStatus
);

/// The desired state. Fields that only Kubernetes members act on are stored unchanged.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DatasetSpec {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mounts: Vec<Mount>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub shared_options: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shared_encrypt_options: Vec<EncryptOption>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub access_modes: Vec<String>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(extend("enum" = ["Exclusive", "", "Shared"]))]
    pub placement: String,
    pub node_affinity: Option<CacheableNodes>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tolerations: Vec<Toleration>,
    pub data_restore_location: Option<DataRestoreLocation>,
    pub owner: Option<RunAs>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub runtimes: Vec<BoundRuntime>,
}

/// The nodes that may cache a dataset.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct CacheableNodes {
    pub required: Option<NodeSelector>,
}

/// Where Fluid's backup of a dataset's metadata is.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DataRestoreLocation {
    /// `local://DIR` or `pvc://CLAIM/DIR`.
    pub path: Option<String>,
    /// The node that has the directory, if `path` is `local://DIR`.
    pub node_name: Option<String>,
}

impl Dataset {
    /// The key by which assignments name the dataset.
    pub fn work_key(&self) -> DatasetKey {
        let meta = &self.metadata;
        DatasetKey { namespace: meta.namespace.clone(), name: meta.name.clone(), uid: meta.uid.clone() }
    }

    /// The identifier by which other objects refer to a version of this dataset.
    pub fn version_id(&self, version: &Version) -> VersionId {
        let dataset = self.metadata.name.clone();
        let uid = self.metadata.uid.clone();
        VersionId { dataset, uid, version: version.number, root: version.root.clone(), ..VersionId::default() }
    }

    /// The cutover that is in force, if any. Changing the sources in the spec ends a cutover.
    pub fn cutover(&self) -> Option<&Cutover> {
        self.status.as_ref()?.cutover.as_deref().filter(|cutover| cutover.replaces == self.spec.locations())
    }

    /// The sources that are read: `spec.mounts`, or the mirror after a cutover. Use [`Self::readable_sources`] to get
    /// the mirror with the spec's patterns.
    pub fn sources(&self) -> &[Mount] {
        self.cutover().map_or(&self.spec.mounts, |cutover| std::slice::from_ref(&cutover.source))
    }

    /// Whether one of the dataset's sources is known to lie inside this copy. Such a copy is never written or removed.
    pub fn has_source_in(&self, dataset_copy: &DatasetCopy) -> bool {
        // After a cutover, the only source is the mirror.
        if let Some(cutover) = self.cutover() {
            return cutover.storage == dataset_copy.storage
                && crate::uri::contains(&dataset_copy.uri, &cutover.source.mount_point);
        }

        // An agent may have found that symbolic links lead a source folder into the copy.
        let mut folders = self.status.iter().flat_map(|status| &status.source_folders);
        if folders.any(|folder| !folder.in_copy.is_empty() && folder.in_copy == dataset_copy.uri) {
            return true;
        }

        // Otherwise compare addresses: each is a URI together with its cluster for a folder, or its server for a
        // bucket.
        let source_cluster =
            self.status.as_ref().and_then(|status| status.source_cluster.as_ref()).unwrap_or(&dataset_copy.cluster);
        let place_of_source = |(mount, uri): &(Mount, Uri)| {
            let uri_text = uri.to_string();
            let options = &mount.options;
            let secret_options = &mount.encrypt_options;
            Place::new(
                &uri_text,
                &if uri.is_folder() { source_cluster.clone() } else { server(&uri_text, options, secret_options) },
            )
        };
        let sources = self.spec.readable_mounts();
        let Some(copy_place) = dataset_copy.place() else { return false };
        // Copies from earlier releases have no server recorded yet, so only their paths are compared.
        let is_inside_copy = |source: Place| {
            copy_place.contains(&source) || (copy_place.server.is_empty() && copy_place.contains_path(&source))
        };
        sources.iter().filter_map(place_of_source).any(is_inside_copy)
    }

    /// Like [`DatasetSpec::readable_mounts`], but after a cutover it returns the mirror. The mirror gets the spec's
    /// patterns but not its options, with which a user could send the Storage's credentials to another server.
    pub fn readable_sources(&self) -> Vec<(Mount, Uri)> {
        let Some(cutover) = self.cutover() else { return self.spec.readable_mounts() };
        let source = cutover.filtered_source(&self.spec.mounts);
        Uri::parse(&source.mount_point).map(|uri| (source, uri)).into_iter().collect()
    }
}

impl Resource for Dataset {
    const INFO: KindInfo = KindInfo {
        kind: "Dataset",
        plural: "datasets",
        singular: "dataset",
        short_names: &["dataset"],
        columns: &[
            PrinterColumn { name: "Ufs Total Size", kind: "string", pointer: "/status/ufsTotal", priority: 0 },
            PrinterColumn { name: "Cached", kind: "string", pointer: "/status/cacheStates/cached", priority: 0 },
            PrinterColumn {
                name: "Cache Capacity",
                kind: "string",
                pointer: "/status/cacheStates/cacheCapacity",
                priority: 0,
            },
            PrinterColumn {
                name: "Cached Percentage",
                kind: "string",
                pointer: "/status/cacheStates/cachedPercentage",
                priority: 0,
            },
            PrinterColumn { name: "Phase", kind: "string", pointer: "/status/phase", priority: 0 },
            PrinterColumn { name: "HCFS URL", kind: "string", pointer: "/status/hcfs/endpoint", priority: 10 },
            PrinterColumn { name: "TOTAL FILES", kind: "string", pointer: "/status/fileNum", priority: 11 },
            PrinterColumn {
                name: "CACHE HIT RATIO",
                kind: "string",
                pointer: "/status/cacheStates/cacheHitRatio",
                priority: 10,
            },
            AGE,
            PrinterColumn { name: "Root", kind: "string", pointer: "/status/root", priority: 11 },
        ],
        ..KindInfo::FLUID
    };

    common_methods!();

    fn validate(&self, old: Option<&Self>, errors: &mut FieldErrors) {
        annotations::validate_rescan(&self.metadata, errors);
        annotations::validate_history(&self.metadata, errors);
        annotations::validate_price(&self.metadata, errors);
        annotations::validate_read_contents(&self.metadata, errors);
        annotations::validate_load_first(&self.metadata, errors);
        models::validate(&self.metadata, errors);
        table_names::validate(&self.metadata, errors);
        crate::usage::validate_annotation(&self.metadata, errors);
        let spec_path = Path::root("spec");
        let mounts_path = spec_path.key("mounts");
        errors.check_length(&mounts_path, self.spec.mounts.len(), MAX_MOUNTS);
        if !matches!(self.spec.placement.as_str(), "" | "Exclusive" | "Shared") {
            errors.invalid(&spec_path.key("placement"), &self.spec.placement, "must be Exclusive or Shared");
        }

        // Check the options, and each mount by itself.
        let is_stored = |key: &String, value: &String| old.is_some_and(|old| old.spec.has_option(key, value));
        validate_options(
            &without_engine_options(&self.spec.shared_options, &self.spec.mounts, is_stored),
            &[],
            &spec_path,
            errors,
        );
        validate_encrypt_options(&self.spec.shared_encrypt_options, &spec_path.key("sharedEncryptOptions"), errors);
        for (i, mount) in self.spec.mounts.iter().enumerate() {
            validate_mount(mount, &mounts_path.index(i), errors);
            let options = without_engine_options(&mount.options, std::slice::from_ref(mount), is_stored);
            validate_options(&options, &mount.encrypt_options, &mounts_path.index(i), errors);
        }

        // After a cutover, the patterns of all mounts are merged into one filter, which must be valid too.
        let old_with_other_mounts = old.filter(|old| old.spec.mounts != self.spec.mounts && errors.is_empty());
        if let Some(cutover) =
            old_with_other_mounts.and_then(Self::cutover).filter(|cutover| cutover.replaces == self.spec.locations())
            && let Err(error) = cutover.filtered_source(&self.spec.mounts).filter().compile()
        {
            errors.push(&mounts_path, format!("the patterns of all sources and of the cutover together: {error}"));
        }

        // No two mounts may overlap in the dataset's tree.
        for (i, mount) in self.spec.mounts.iter().enumerate() {
            let collides =
                self.spec.mounts.iter().take(i).any(|other| paths_collide(mount.tree_path(), other.tree_path()));
            if collides {
                errors.invalid(
                    &mounts_path.index(i).key("path"),
                    &format!("/{}", mount.tree_path()),
                    "is the same as, inside or above another mount's path; only a mount at / may have others inside it",
                );
            }
        }
    }
}

/// Whether two paths are equal, or one lies below the other.
fn paths_collide(a: &str, b: &str) -> bool {
    is_within(a, b) || is_within(b, a)
}

impl DatasetSpec {
    /// Whether any mount, or the shared options, set `key` to `value`.
    fn has_option(&self, key: &String, value: &String) -> bool {
        let mut all = self.mounts.iter().map(|mount| &mount.options).chain([&self.shared_options]);
        all.any(|options| options.get(key) == Some(value))
    }

    /// Each source as `URI=PATH`.
    pub fn locations(&self) -> Vec<String> {
        self.mounts.iter().map(|mount| format!("{}={}", mount.mount_point, mount.tree_path())).collect()
    }

    /// The error for the first mount that Fluvial cannot read, such as one with another engine's scheme.
    pub fn unsupported_mount(&self) -> Option<UriError> {
        self.mounts.iter().find_map(|mount| Uri::parse(&mount.mount_point).err())
    }

    /// A mount with the shared options filled in.
    pub fn with_shared_options(&self, mount: &Mount) -> Mount {
        let mut mount = mount.clone();
        for (key, value) in &self.shared_options {
            mount.options.entry(key.clone()).or_insert_with(|| value.clone());
        }
        for option in &self.shared_encrypt_options {
            if !mount.encrypt_options.iter().any(|own| own.name == option.name) {
                mount.encrypt_options.push(option.clone());
            }
        }
        mount
    }

    /// The mounts whose locations this release reads, with the shared options filled in.
    pub fn readable_mounts(&self) -> Vec<(Mount, Uri)> {
        self.mounts
            .iter()
            .filter_map(|mount| Uri::parse(&mount.mount_point).ok().map(|uri| (self.with_shared_options(mount), uri)))
            .collect()
    }
}

#[cfg(test)]
mod tests;
