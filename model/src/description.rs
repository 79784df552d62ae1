//! ④ The description of a copy: what a fleet needs to adopt it from its Storage. [`crate::adoption`] does that.
//!
//! Invariants: a description has no secret and refers to none; one that is read back is untrusted until [`Description::checked`]
//! has passed it, which removes again whatever would not have been written.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::claim::Claim;
use crate::kinds::dataset::annotations::{EVERY, KEEP_VERSIONS, KEEP_VERSIONS_FOR, LOAD_FIRST, SOURCE_CLUSTERS};
use crate::kinds::dataset::history::{Rollback, Version};
use crate::kinds::dataset::{Cutover, MAX_MOUNTS};
use crate::kinds::{Dataset, DatasetSpec, DatasetStatus, Home, HomeState, Mount};
use crate::manifest::{RelativePath, Root, Totals, short_hash};
use crate::names::{NameRule, printable};
use crate::report::Inventory;
use crate::uri::{Uri, redacted};
use crate::versions::requests::new_tag_problem;
use crate::{cutover, dialect, kept};

/// The options of a source that say where it is and how it is listed. None of them signs in.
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
const ANNOTATIONS: [&str; 4] = [EVERY, KEEP_VERSIONS, KEEP_VERSIONS_FOR, SOURCE_CLUSTERS];
/// Labels with this prefix are the hub's, and some of them give rights.
const OWN_LABELS: &str = "fluvial.io/";
/// More than the tagged and the untagged versions of any history.
const MAX_VERSIONS: usize = 4000;
/// The highest number that every JSON reader takes exactly.
const MAX_NUMBER: u64 = 1 << 53;

/// A dataset and one of its copies.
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
    /// The sources had keys or other options that are left out.
    pub lacks_options: bool,
    /// The cluster of the folders and claims among the sources.
    pub source_cluster: Option<String>,
    /// Without its Storage's name and keys. It is to this copy if [`DescribedCopy::is_source`].
    pub cutover: Option<Cutover>,
    /// The cluster that reads the cutover's mirror, if that is a folder.
    pub cutover_cluster: Option<String>,
    pub versions: Vec<Version>,
    pub next_version: u64,
    pub rewrites: Option<u32>,
    pub rollback: Option<Rollback>,
    pub copy: DescribedCopy,
}

/// What a description says of its copy. The fields are those of [`Home`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DescribedCopy {
    /// Its path in the Storage.
    pub path: String,
    /// The name of its directory for kept files.
    pub area: String,
    pub operation: String,
    pub mirror: bool,
    pub rule: String,
    pub state: HomeState,
    pub root: String,
    pub files: u64,
    pub bytes: u64,
    pub verified_time: Timestamp,
    /// Without `root` if the copy is Ready.
    pub kept: Vec<String>,
    pub damaged: BTreeMap<String, String>,
    pub is_source: bool,
    pub excluded_as_source: Option<Vec<String>>,
    /// The counter of its claim. A claim that has changed files at a higher one is of a later pass.
    pub counter: u64,
}

/// What an agent has found of one copy in a Storage.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FoundCopy {
    /// Its path in the Storage, or that of its description if nothing tells.
    pub path: String,
    pub claim: Option<Claim>,
    /// Or why it cannot be adopted.
    pub contents: Result<Box<Contents>, String>,
}

/// A description whose manifests are complete, and how the copy's files compare with them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Contents {
    pub description: Description,
    /// Why later entries of the description could not be read.
    pub warning: Option<String>,
    /// The first file of the copy's manifest that is not listed, or has another size.
    pub differing: Option<String>,
    pub inventory: Inventory,
}

/// The next copies of a survey.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SurveyPage {
    pub copies: Vec<FoundCopy>,
    pub is_last: bool,
}

/// A source without anything that signs in. Every field is named, so that a new one is not described unnoticed.
fn without_secrets(mount: &Mount) -> Mount {
    let uri = Uri::parse(&mount.mount_point).ok();
    let mut options = dialect::options(uri.as_ref().map_or("", Uri::scheme), &mount.options);
    options.retain(|key, value| OPTIONS.contains(&key.as_str()) && !value.contains(['@', '?', '#']));
    Mount {
        // A URI that Fluvial reads has no password or query. Another engine's may.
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

fn sources_of(spec: &DatasetSpec) -> Vec<Mount> {
    spec.mounts.iter().map(|mount| without_secrets(&spec.with_shared_options(mount))).collect()
}

fn require(holds: bool, problem: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(problem()) }
}

fn check_root(root: &str) -> Result<(), String> {
    let is_canonical = root.parse::<Root>().is_ok_and(|parsed| parsed.to_string() == root);
    require(is_canonical, || format!("\"{}\" is not the root of a manifest", printable(root)))
}

impl Description {
    /// The description of the copy at `path` of its Storage. It has only the versions that are tagged or in the copy, until
    /// the caller adds the rest of the history.
    pub(crate) fn of(dataset: &Dataset, status: &DatasetStatus, home: &Home, path: &str, now: Timestamp) -> Self {
        let (meta, spec, active) = (&dataset.metadata, &dataset.spec, dataset.cutover());
        let sources = sources_of(spec);
        let lacks_options = spec.mounts.iter().zip(&sources).any(|(mount, described)| {
            let mount = spec.with_shared_options(mount);
            !mount.encrypt_options.is_empty() || mount.options.len() > described.options.len()
        });
        let reader = active.map_or(&status.source_cluster, |cutover| &cutover.previous_cluster);
        let reader = status.source_folders.first().map(|folder| folder.cluster.clone()).or_else(|| reader.clone());
        let is_described = |it: &&Version| !it.tags.is_empty() || it.root == home.root || home.kept.contains(&it.root);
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
            source_cluster: reader.filter(|_| spec.readable_mounts().iter().any(|(_, uri)| uri.is_local())),
            cutover: active.cloned(),
            cutover_cluster: active
                .filter(|cutover| cutover.source.mount_point.starts_with("file://"))
                .and_then(|_| status.source_cluster.clone()),
            versions: status.versions.iter().filter(is_described).cloned().collect(),
            next_version: status.next_version,
            rewrites: status.rewrites,
            rollback: status.rollback.clone(),
            copy: DescribedCopy {
                path: path.to_owned(),
                area: kept::area_name(home),
                operation: home.operation.clone(),
                mirror: home.mirror,
                rule: home.rule.clone(),
                state: home.state,
                root: home.root.clone(),
                files: home.files,
                bytes: home.bytes,
                verified_time: home.verified_time,
                // A pass begins by keeping a tagged version, also if it then changes nothing.
                kept: home.kept.iter().filter(|root| !home.is_ready_with(root)).cloned().collect(),
                damaged: home.keeping.damaged.clone(),
                is_source: active.is_some_and(|it| cutover::is_mirror(it, home)),
                excluded_as_source: home.keeping.excluded_as_source.clone(),
                counter: home.claim.counter,
            },
        };
        description.remove_privileges();
        description
    }

    /// Removes what signs in, names a Secret or a Storage, or gives a right.
    fn remove_privileges(&mut self) {
        self.labels.retain(|key, _| !key.starts_with(OWN_LABELS) || key == LOAD_FIRST);
        self.annotations.retain(|key, _| ANNOTATIONS.contains(&key.as_str()));
        self.sources = self.sources.iter().map(without_secrets).collect();
        if let Some(cutover) = &mut self.cutover {
            cutover.source = without_secrets(&cutover.source);
            (cutover.storage, cutover.replaces) = Default::default();
            (cutover.previous_cluster, cutover.old_sources) = (None, None);
        }
    }

    /// Changes when the description has to be written again: not by a scan, nor by a pass that changes nothing.
    pub(crate) fn fingerprint(&self, changed_at: u64) -> String {
        let versions: Vec<_> = self.versions.iter().map(|it| (it.number, &it.root, &it.tags)).collect();
        let copy = DescribedCopy { verified_time: Timestamp::UNIX_EPOCH, counter: changed_at, ..self.copy.clone() };
        let settings = (&self.labels, &self.annotations, &self.access_modes, &self.sources, &self.source_cluster);
        let all = serde_json::json!([settings, self.cutover, self.cutover_cluster, self.rollback, versions, copy]);
        short_hash(&all.to_string(), 16)
    }

    /// The manifests that are stored with it, the copy's own first.
    #[must_use]
    pub fn roots(&self) -> Vec<String> {
        let DescribedCopy { root, kept, .. } = &self.copy;
        std::iter::once(root).chain(kept.iter().filter(|it| *it != root)).cloned().collect()
    }

    /// Whether a dataset's spec has the sources that are described.
    pub(crate) fn has_sources_of(&self, spec: &DatasetSpec) -> bool {
        let locations = |mounts| DatasetSpec { mounts, ..DatasetSpec::default() }.locations();
        locations(sources_of(spec)) == locations(self.sources.clone())
    }

    /// Checks a description that was read from a Storage. The dataset's spec and labels are left to admission.
    ///
    /// # Errors
    /// The first value that no hub would have written.
    pub fn checked(mut self) -> Result<Self, String> {
        let clusters = self.source_cluster.iter().chain(&self.cutover_cluster);
        let names = [
            ("namespace", NameRule::Dns1123Label, &self.namespace),
            ("dataset name", NameRule::Dns1035Label, &self.name),
        ];
        let rule = Some(&self.copy.rule).filter(|rule| !rule.is_empty());
        let others = clusters.map(|name| ("cluster", NameRule::Dns1123Subdomain, name));
        for (what, rule, name) in
            names.into_iter().chain(others).chain(rule.map(|name| ("rule", NameRule::Dns1123Subdomain, name)))
        {
            rule.problem(name).map_or(Ok(()), |why| Err(format!("the {what} \"{}\" {why}", printable(name))))?;
        }
        let is_id = |id: &String| id.len() <= 128 && id.chars().all(|c| c.is_ascii_graphic());
        let has_uids = !self.uids.is_empty() && self.uids.iter().all(|uid| !uid.is_empty() && is_id(uid));
        require(has_uids && is_id(&self.copy.operation), || {
            "a uid is missing, or is not up to 128 letters, digits and signs".to_owned()
        })?;
        require(self.sources.len() <= MAX_MOUNTS, || format!("it has more than {MAX_MOUNTS} sources"))?;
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

    fn check_history(&self) -> Result<(), String> {
        require(self.versions.len() <= MAX_VERSIONS, || format!("it has more than {MAX_VERSIONS} versions"))?;
        require(self.next_version <= MAX_NUMBER, || format!("the version number {} is too high", self.next_version))?;
        let (mut last, mut roots, mut tags) = (0, BTreeSet::new(), BTreeSet::new());
        for version in &self.versions {
            let number = version.number;
            require(last < number && number <= MAX_NUMBER, || format!("the version number {number} is out of order"))?;
            last = number;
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
        let is_known = |rollback: &Rollback| self.versions.iter().any(|it| it.number == rollback.version);
        require(self.rollback.as_ref().is_none_or(is_known), || "it is rolled back to an unknown version".to_owned())
    }

    fn check_copy(&self) -> Result<(), String> {
        let DescribedCopy { path, area, state, is_source, mirror, kept, .. } = &self.copy;
        let is_inside = RelativePath::parse(path).is_ok_and(|parsed| {
            !parsed.is_root() && parsed.as_str() == path && parsed.components().all(|name| name != kept::DIRECTORY)
        });
        require(is_inside, || format!("\"{}\" is not a path that a copy may have", printable(path)))?;
        require(area.len() == 16 && area.bytes().all(|byte| byte.is_ascii_hexdigit()), || {
            format!("\"{}\" is not the name of a directory of kept files", printable(area))
        })?;
        require(*state != HomeState::Removing, || "the copy was being removed".to_owned())?;
        require(!is_source || (*mirror && self.cutover.is_some()), || "it is a source without a cutover".to_owned())?;
        require(kept.len() <= MAX_VERSIONS, || format!("it keeps more than {MAX_VERSIONS} versions"))?;
        self.roots().iter().try_for_each(|root| check_root(root))
    }

    /// Checks what the description says of a manifest against the manifest itself.
    ///
    /// # Errors
    /// If they differ.
    pub fn check_totals(&self, root: &str, totals: Totals) -> Result<(), String> {
        let versions = self.versions.iter().filter(|it| it.root == root).map(|it| (it.files, it.bytes));
        let own = (self.copy.root == root).then_some((self.copy.files, self.copy.bytes));
        match versions.chain(own).find(|said| *said != (totals.files, totals.bytes)) {
            Some((files, bytes)) => Err(format!(
                "manifest {root:.12} has {} files of {} bytes, not {files} of {bytes}",
                totals.files, totals.bytes
            )),
            None => Ok(()),
        }
    }

    /// Whether it is of the copy that a claim is for. A claim that was taken over may be another dataset's.
    #[must_use]
    pub fn matches(&self, claim: &Claim) -> bool {
        self.namespace == claim.namespace && (self.name == claim.dataset || self.copy.operation == claim.copy)
    }
}
