//! ⑧ Gives all copies of a version the same root, even though a server-side copy yields a manifest without digests.
//!
//! Routes, rules and kept versions compare the root of a copy with the root of its version. So when a new copy has more
//! digests, the version and its other copies take the new root. The new copy takes the version's root instead if it has
//! fewer digests, or if an area has files under the old root.

use fluvial_kinds::kinds::data::dataset::{DatasetCopy, DatasetStatus};

use super::record::is_held;
use crate::copies::versions::Found;
use crate::protocol::report;

/// Facts about the pass that has produced a manifest.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pass<'a> {
    pub(crate) operation: &'a str,
    /// The root that the pass was asked to copy.
    pub(crate) source_root: Option<&'a str>,
    /// Whether the pass has replaced a file by one with other contents but the same size and time.
    pub(crate) has_rewrites: bool,
}

/// Returns the manifest under which a complete copy is to be recorded. May change the root of the version and of its
/// other copies to match.
pub(crate) fn share_root(status: &mut DatasetStatus, observation: &Found<'_>, pass: Pass<'_>) -> report::Version {
    let manifest = observation.manifest;
    // Find the version that was copied: by the root that the pass was asked for, or else by the manifest.
    let copied_version = pass.source_root.and_then(|root| status.version_of(root)).or_else(|| {
        let listed_version = status.version_listed_as(observation.listed_as?);
        // If the pass has rewritten a file without changing its size and time, an equal listing may belong to the old
        // contents. The listed version then counts only if it has no digests and no copy has it: such a version comes
        // from a scan that already saw the rewritten file.
        let listed_version =
            listed_version.filter(|version| !pass.has_rewrites || !(version.digested || is_held(status, version)));
        // A root without any digest is shared by all versions with the same listing, so it cannot identify a version by
        // itself.
        let has_no_digests = observation.listed_as == Some(manifest.root.as_str());
        if has_no_digests { listed_version } else { status.version_of(&manifest.root).or(listed_version) }
    });

    // The manifest is recorded unchanged if no root needs to be reconciled with it. That is also so if it has all
    // digests, unless a copy holds the version under a root that lacks some.
    let Some(version) = copied_version.filter(|version| version.root != manifest.root) else { return manifest.clone() };
    let is_held = is_held(status, version);
    if manifest.digested && (version.digested || !is_held) {
        return manifest.clone();
    }

    // The copy takes the version's old root if the new one is no better, names another version, or would break a copy
    // that depends on the old one.
    let number = version.number;
    let old_root = version.root.clone();
    let depends_on_old_root = |copy: &DatasetCopy| {
        let is_busy = copy.keeping.pass.as_deref().is_some_and(|other| other != pass.operation);
        copy.kept.contains(&old_root)
            || copy.keeping.written_for.contains(&old_root)
            || (copy.root == old_root && is_busy)
    };
    let is_new_root_better = !version.digested && (manifest.digested || !is_held);
    let names_another_version =
        status.versions.iter().any(|other| other.number != number && other.has_root(&manifest.root));
    if !is_new_root_better || names_another_version || status.homes.iter().any(depends_on_old_root) {
        return report::Version { root: old_root, totals: manifest.totals, digested: version.digested };
    }
    // The new root wins: the version, its copies and the dataset take it, and the old root stays as an alias.
    for version in status.versions.iter_mut().filter(|version| version.number == number) {
        version.aliases.retain(|alias| *alias != manifest.root);
        version.aliases.push(std::mem::replace(&mut version.root, manifest.root.clone()));
        version.digested = manifest.digested;
        version.lacks_manifest = false;
    }
    for copy in status.homes.iter_mut().filter(|copy| copy.root == old_root) {
        copy.root.clone_from(&manifest.root);
    }
    if status.root.as_ref() == Some(&old_root) {
        status.root = Some(manifest.root.clone());
        status.digested = manifest.digested;
    }
    manifest.clone()
}
