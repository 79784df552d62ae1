//! ④ The description of a copy: the record in its Storage from which a fleet can adopt the copy
//! ([`crate::datasets::adoption`]).
//!
//! Invariants: a description contains no secret and refers to none; a description that is read from a Storage is
//! untrusted until it has passed [`Description::checked`], which also removes whatever a hub would not have written.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::copies::claim::{Claim, DIRECTORY};
use fluvial_base::helpers::text::printable;
use fluvial_base::manifest::Totals;
use fluvial_base::manifest::hash::{Root, short_hash};
use fluvial_base::manifest::path::RelativePath;
use fluvial_kinds::decoding::names::NameRule;
use fluvial_kinds::kinds::data::dataset::annotations::{
    EVERY, KEEP_VERSIONS, KEEP_VERSIONS_FOR, LOAD_FIRST, SOURCE_CLUSTERS,
};
use fluvial_kinds::kinds::data::dataset::history::{Rollback, Version};
use fluvial_kinds::kinds::data::dataset::models::MODEL;
use fluvial_kinds::kinds::data::dataset::{
    CopyState, Cutover, Dataset, DatasetCopy, DatasetSpec, DatasetStatus, MAX_MOUNTS,
};
use fluvial_kinds::kinds::parts::source::Mount;
use fluvial_kinds::sources::dialect;
use fluvial_kinds::uri::{Uri, redacted};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::copies::versions::requests::new_tag_problem;
use crate::copies::{cutover, kept};
use crate::protocol::report::Inventory;

/// The options of a source that are written to a description. They say where the source is and how it is listed, and
/// none is a credential.
const OPTIONS: [&str; 11] = [
    "account_name",
    "addressing_style",
    "allow_anonymous",
    "enable_virtual_host_style",
    "endpoint",
    "force_path_style",
    "host_key",
    "metadata",
    "path_style",
    "region",
    "skip_unsupported",
];
const ANNOTATIONS: [&str; 5] = [EVERY, KEEP_VERSIONS, KEEP_VERSIONS_FOR, MODEL, SOURCE_CLUSTERS];
/// Labels with this prefix are reserved for the hub, and some of them grant rights.
const OWN_LABELS: &str = "fluvial.io/";
/// The prefix of the placeholder URI that replaces a source's private address. A hash of the address follows it.
const WITHHELD: &str = "file:///.fluvial-withheld/";
/// The most versions that a description may list. No real history has this many.
const MAX_VERSIONS: usize = 4000;
/// The highest integer that every JSON parser represents exactly.
const MAX_NUMBER: u64 = 1 << 53;

/// The description of a dataset and of one of its copies.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Description {
    pub time: Timestamp,
    pub namespace: String,
    pub name: String,
    /// The dataset's uid, then those that it had before it was renamed or adopted.
    pub uids: Vec<String>,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    pub access_modes: Vec<String>,
    pub sources: Vec<Mount>,
    /// Whether the sources had credentials or other options that the description leaves out.
    pub lacks_options: bool,
    /// The cluster that has the folders and PersistentVolumeClaims among the sources.
    pub source_cluster: Option<String>,
    /// The cutover in force, without its Storage's name and credentials. If [`DescribedCopy::is_source`] is set, the
    /// cutover has made this copy the dataset's source.
    pub cutover: Option<Cutover>,
    /// The cluster that reads the cutover's mirror, if that is a folder.
    pub cutover_cluster: Option<String>,
    pub versions: Vec<Version>,
    pub next_version: u64,
    pub rewrites: Option<u32>,
    pub rollback: Option<Rollback>,
    pub copy: DescribedCopy,
}

/// The part of a description that is about the copy. The fields correspond to those of [`DatasetCopy`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DescribedCopy {
    /// The copy's path in the Storage.
    pub path: String,
    /// The name of the copy's directory for kept files.
    pub area: String,
    pub operation: String,
    pub mirror: bool,
    pub rule: String,
    pub state: CopyState,
    pub root: String,
    pub files: u64,
    pub bytes: u64,
    pub verified_time: Timestamp,
    /// The roots of the kept versions. If the copy is Ready, its own `root` is not listed.
    pub kept: Vec<String>,
    pub damaged: BTreeMap<String, String>,
    pub is_source: bool,
    pub excluded_as_source: Option<Vec<String>>,
    /// The claim's counter when the description was written. If the claim's `changed_at` is higher, a later pass has
    /// changed the copy.
    pub counter: u64,
}

/// What an agent has found of one copy in a Storage.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FoundCopy {
    /// The copy's path in the Storage. If that is unknown, the path of its description.
    pub path: String,
    pub claim: Option<Claim>,
    /// The copy's description and the state of its files, or why the copy cannot be adopted.
    pub contents: Result<Box<Contents>, String>,
}

/// A description whose manifests are complete, and how the copy's files compare with them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Contents {
    pub description: Description,
    /// Why later entries of the description could not be read.
    pub warning: Option<String>,
    /// The first file in the copy's manifest that is missing from the Storage or has another size.
    pub differing: Option<String>,
    pub inventory: Inventory,
}

/// One page of the copies that an agent has found in a Storage.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct InventoryPage {
    pub copies: Vec<FoundCopy>,
    pub is_last: bool,
}

/// A source without its credentials. Every field is named, so that a new field cannot get into descriptions unnoticed.
fn without_secrets(mount: &Mount) -> Mount {
    let uri = Uri::parse(&mount.mount_point).ok();
    let mut options = dialect::options(uri.as_ref().map_or("", Uri::scheme), &mount.options);
    // A value with one of these characters may be a URL that has credentials in its user part, query or fragment.
    options.retain(|key, value| OPTIONS.contains(&key.as_str()) && !value.contains(['@', '?', '#']));
    Mount {
        // A URI that Fluvial can parse has no password or query. The URI of an external engine may have them, and is
        // redacted.
        mount_point: if uri.is_some() { mount.mount_point.clone() } else { redacted(&mount.mount_point) },
        name: mount.name.clone(),
        path: mount.path.clone(),
        options,
        encrypt_options: Vec::new(),
        read_only: mount.read_only,
        shared: mount.shared,
        include: mount.include.clone(),
        exclude: mount.exclude.clone(),
        follow_links: mount.follow_links,
        cloud: mount.cloud.clone(),
        region: mount.region.clone(),
    }
}

/// Replaces the address of a folder or an SSH server with a hashed placeholder, because the address would reveal local
/// paths or a user name.
fn withhold_address(mount: &mut Mount) {
    let address = &mount.mount_point;
    let is_private = Uri::parse(address).is_ok_and(|uri| uri.is_folder() || uri.scheme() == "sftp");
    if is_private && !address.starts_with(WITHHELD) {
        mount.mount_point = format!("{WITHHELD}{}", short_hash(address, 16));
        mount.options.retain(|key, _| key == "skip_unsupported");
    }
}

/// A spec's sources as a description lists them: with the shared options applied, and without credentials.
fn sources_of(spec: &DatasetSpec) -> Vec<Mount> {
    spec.mounts.iter().map(|mount| without_secrets(&spec.with_shared_options(mount))).collect()
}

fn require(holds: bool, problem: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(problem()) }
}

/// Checks that `root` is the root hash of a manifest, in its canonical spelling.
fn check_root(root: &str) -> Result<(), String> {
    let is_canonical = root.parse::<Root>().is_ok_and(|parsed| parsed.to_string() == root);
    require(is_canonical, || format!("\"{}\" is not the root of a manifest", printable(root)))
}

impl Description {
    /// The description of the copy at `path` in its Storage. It lists only the versions that are tagged or in the copy,
    /// and the caller adds the rest of the history.
    pub(crate) fn of(
        dataset: &Dataset,
        status: &DatasetStatus,
        copy: &DatasetCopy,
        path: &str,
        now: Timestamp,
    ) -> Self {
        let meta = &dataset.metadata;
        let spec = &dataset.spec;
        let active_cutover = dataset.cutover();
        let sources = sources_of(spec);
        let lacks_options = spec.mounts.iter().zip(&sources).any(|(mount, described_source)| {
            let mount = spec.with_shared_options(mount);
            !mount.encrypt_options.is_empty() || mount.options.len() > described_source.options.len()
        });
        // The cluster of the spec's sources is the one in which a source folder was found. Failing that, it is the
        // cluster that reads the sources, or read them before the cutover.
        let reading_cluster = active_cutover.map_or(&status.source_cluster, |cutover| &cutover.previous_cluster);
        let source_cluster =
            status.source_folders.first().map(|folder| folder.cluster.clone()).or_else(|| reading_cluster.clone());
        let is_described = |version: &&Version| {
            !version.tags.is_empty() || version.root == copy.root || copy.kept.contains(&version.root)
        };
        let has_local_source = spec.readable_mounts().iter().any(|(_, uri)| uri.is_local());
        let is_cut_over_to_folder =
            active_cutover.is_some_and(|cutover| cutover.source.mount_point.starts_with("file://"));
        let mut description = Self {
            time: now,
            namespace: meta.namespace.clone(),
            name: meta.name.clone(),
            uids: std::iter::once(&meta.uid).chain(&status.earlier_uids).cloned().collect(),
            labels: meta.labels.clone(),
            annotations: meta.annotations.clone(),
            access_modes: spec.access_modes.clone(),
            sources,
            lacks_options,
            source_cluster: if has_local_source { source_cluster } else { None },
            cutover: active_cutover.cloned(),
            cutover_cluster: if is_cut_over_to_folder { status.source_cluster.clone() } else { None },
            versions: status.versions.iter().filter(is_described).cloned().collect(),
            next_version: status.next_version,
            rewrites: status.rewrites,
            rollback: status.rollback.clone(),
            copy: DescribedCopy {
                path: path.to_owned(),
                area: kept::area_name(copy),
                operation: copy.operation.clone(),
                mirror: copy.mirror,
                rule: copy.rule.clone(),
                state: copy.state,
                root: copy.root.clone(),
                files: copy.files,
                bytes: copy.bytes,
                verified_time: copy.verified_time,
                // The root of a Ready copy is left out. If its version is tagged, a pass adds that root to `kept` when
                // it starts, so the description would change even with a pass that changes no file.
                kept: copy.kept.iter().filter(|root| !copy.is_ready_with(root)).cloned().collect(),
                damaged: copy.keeping.damaged.clone(),
                is_source: active_cutover.is_some_and(|cutover| cutover::is_mirror(cutover, copy)),
                excluded_as_source: copy.keeping.excluded_as_source.clone(),
                counter: copy.claim.counter,
            },
        };
        description.remove_privileges();
        description
    }

    /// Removes local paths and the names of users, for a Storage that may be public.
    pub(crate) fn withhold_private_names(&mut self) {
        self.sources.iter_mut().for_each(withhold_address);
        self.cutover.iter_mut().for_each(|cutover| withhold_address(&mut cutover.source));
        for job in self.versions.iter_mut().flat_map(|version| &mut version.made_by) {
            job.creator.clear();
            job.other_inputs.clear();
        }
    }

    /// Whether the address of any source has been replaced with a placeholder, to keep it private.
    pub(crate) fn withholds_sources(&self) -> bool {
        self.sources.iter().any(|source| source.mount_point.starts_with(WITHHELD))
    }

    /// Removes credentials, references to Secrets and Storages, and the labels and annotations that grant rights.
    fn remove_privileges(&mut self) {
        self.labels.retain(|key, _| !key.starts_with(OWN_LABELS) || key == LOAD_FIRST);
        self.annotations.retain(|key, _| ANNOTATIONS.contains(&key.as_str()));
        self.sources = self.sources.iter().map(without_secrets).collect();
        if let Some(cutover) = &mut self.cutover {
            cutover.source = without_secrets(&cutover.source);
            (cutover.storage, cutover.replaces) = Default::default();
            cutover.previous_cluster = None;
            cutover.old_sources = None;
        }
    }

    /// A hash that changes when the description must be written again. Scans, and passes that change no file, do not
    /// affect it. `changed_at` is the claim's counter at the copy's last change.
    pub(crate) fn fingerprint(&self, changed_at: u64) -> String {
        let versions: Vec<_> =
            self.versions.iter().map(|version| (version.number, &version.root, &version.tags)).collect();
        let copy = DescribedCopy { verified_time: Timestamp::UNIX_EPOCH, counter: changed_at, ..self.copy.clone() };
        let settings = (&self.labels, &self.annotations, &self.access_modes, &self.sources, &self.source_cluster);
        let hashed_fields =
            serde_json::json!([settings, self.cutover, self.cutover_cluster, self.rollback, versions, copy]);
        let restore_points =
            self.versions.iter().filter_map(|version| Some((version.number, version.restore_point?.keep_seconds)));
        let restore_points: String = restore_points.map(|point| format!("{point:?}")).collect();
        short_hash(&format!("{hashed_fields}{restore_points}"), 16)
    }

    /// The roots of the manifests that are stored with the description, starting with the copy's own.
    pub fn roots(&self) -> Vec<String> {
        let DescribedCopy { root, kept, .. } = &self.copy;
        std::iter::once(root).chain(kept.iter().filter(|kept| *kept != root)).cloned().collect()
    }

    /// Whether a dataset's spec has the sources that are described.
    pub(crate) fn has_sources_of(&self, spec: &DatasetSpec) -> bool {
        let locations = |mut mounts: Vec<Mount>| {
            mounts.iter_mut().for_each(withhold_address);
            DatasetSpec { mounts, ..DatasetSpec::default() }.locations()
        };
        locations(sources_of(spec)) == locations(self.sources.clone())
    }

    /// Checks a description that was read from a Storage. The dataset's spec and labels are left to admission.
    ///
    /// # Errors
    /// A message about the first value that no hub would have written.
    pub fn checked(self) -> Result<Self, String> {
        let path = &self.copy.path;
        let is_valid_path = RelativePath::parse(path).is_ok_and(|parsed| {
            !parsed.is_root() && parsed.as_str() == path && parsed.components().all(|name| name != DIRECTORY)
        });
        require(is_valid_path, || format!("\"{}\" is not a path that a copy may have", printable(path)))?;
        self.checked_except_path()
    }

    /// As [`Self::checked`], for a reader that knows where the copy is. The copy may then fill its Storage.
    pub fn checked_except_path(mut self) -> Result<Self, String> {
        // Check the names of the namespace, the dataset, the clusters and the rule.
        let clusters = self.source_cluster.iter().chain(&self.cutover_cluster);
        let names = [
            ("namespace", NameRule::Dns1123Label, &self.namespace),
            ("dataset name", NameRule::Dns1035Label, &self.name),
        ];
        let copy_rule = Some(&self.copy.rule).filter(|rule| !rule.is_empty());
        let cluster_names = clusters.map(|name| ("cluster", NameRule::Dns1123Subdomain, name));
        let rule_name = copy_rule.map(|name| ("rule", NameRule::Dns1123Subdomain, name));
        for (what, name_rule, name) in names.into_iter().chain(cluster_names).chain(rule_name) {
            if let Some(why) = name_rule.problem(name) {
                return Err(format!("the {what} \"{}\" {why}", printable(name)));
            }
        }

        // Check the uids and the number of sources.
        let is_id = |id: &String| id.len() <= 128 && id.chars().all(|c| c.is_ascii_graphic());
        let has_uids = !self.uids.is_empty() && self.uids.iter().all(|uid| !uid.is_empty() && is_id(uid));
        require(has_uids && is_id(&self.copy.operation), || {
            "a uid is missing, or is not up to 128 letters, digits and signs".to_owned()
        })?;
        require(self.sources.len() <= MAX_MOUNTS, || format!("it has more than {MAX_MOUNTS} sources"))?;

        // Drop whatever could grant rights, then check the cutover, the versions and the copy.
        self.remove_privileges();
        if let Some(cutover) = &self.cutover {
            Uri::parse(&cutover.source.mount_point).map_err(|error| format!("the copy of its cutover: {error}"))?;
            let filter = cutover.filtered_source(&self.sources).filter();
            filter.compile().map_err(|error| format!("the patterns of its cutover: {error}"))?;
        }
        self.check_history()?;
        self.check_copy()?;
        Ok(self)
    }

    /// Checks that the version numbers increase, that each root and tag is valid and names one version, and that a
    /// rollback names a listed version.
    fn check_history(&self) -> Result<(), String> {
        require(self.versions.len() <= MAX_VERSIONS, || format!("it has more than {MAX_VERSIONS} versions"))?;
        require(self.next_version <= MAX_NUMBER, || format!("the version number {} is too high", self.next_version))?;
        let mut last_number = 0;
        let mut roots = BTreeSet::new();
        let mut tags = BTreeSet::new();
        for version in &self.versions {
            let number = version.number;
            require(last_number < number && number <= MAX_NUMBER, || {
                format!("the version number {number} is out of order")
            })?;
            last_number = number;
            for root in version.roots() {
                check_root(root)?;
                require(roots.insert(root), || format!("two versions have the root {root}"))?;
            }
            for tag in &version.tags {
                require(new_tag_problem(tag).is_none() && tags.insert(tag), || {
                    format!("\"{}\" is not a valid tag, or names two versions", printable(tag))
                })?;
            }
        }
        let is_known = |rollback: &Rollback| self.versions.iter().any(|version| version.number == rollback.version);
        require(self.rollback.as_ref().is_none_or(is_known), || "it is rolled back to an unknown version".to_owned())
    }

    /// Checks the part of the description that is about the copy: its directory of kept files, its state and its roots.
    fn check_copy(&self) -> Result<(), String> {
        let DescribedCopy { area: kept_directory, state, is_source, mirror, kept, .. } = &self.copy;
        // The hub names this directory with a hash of 16 hex digits.
        require(kept_directory.len() == 16 && kept_directory.bytes().all(|byte| byte.is_ascii_hexdigit()), || {
            format!("\"{}\" is not the name of a directory of kept files", printable(kept_directory))
        })?;
        require(*state != CopyState::Removing, || "the copy was being removed".to_owned())?;
        require(!is_source || (*mirror && self.cutover.is_some()), || "it is a source without a cutover".to_owned())?;
        require(kept.len() <= MAX_VERSIONS, || format!("it keeps more than {MAX_VERSIONS} versions"))?;
        self.roots().iter().try_for_each(|root| check_root(root))
    }

    /// Checks the file and byte counts that the description states for a manifest against the manifest's actual totals.
    pub fn check_totals(&self, root: &str, totals: Totals) -> Result<(), String> {
        let versions =
            self.versions.iter().filter(|version| version.root == root).map(|version| (version.files, version.bytes));
        let own = (self.copy.root == root).then_some((self.copy.files, self.copy.bytes));
        match versions.chain(own).find(|stated| *stated != (totals.files, totals.bytes)) {
            Some((files, bytes)) => Err(format!(
                "manifest {root:.12} has {} files of {} bytes, not {files} of {bytes}",
                totals.files, totals.bytes
            )),
            None => Ok(()),
        }
    }

    /// Whether this description and a claim are for the same copy. After a take-over, the claim may belong to another
    /// dataset.
    pub fn matches(&self, claim: &Claim) -> bool {
        self.namespace == claim.namespace && (self.name == claim.dataset || self.copy.operation == claim.copy)
    }
}
