//! ⑧ Gives all copies of a version the same root, although a store that makes a copy by itself finds no digests.
//!
//! Routes, rules and kept versions compare the root of a copy with that of its version. So when a copy with more digests arrives, the
//! version and its other copies take that root. Where an area has files under the old one, or the newcomer has fewer digests, the
//! newcomer takes the version's root instead.

use super::record::{Found, is_held};
use crate::kinds::{DatasetStatus, Home};
use crate::report;

/// What else is known of the pass that has made a manifest.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pass<'a> {
    pub(crate) operation: &'a str,
    /// The root that it was told to copy.
    pub(crate) source_root: Option<&'a str>,
    /// It has replaced a file with other contents of the same size and time.
    pub(crate) has_rewrites: bool,
}

/// The manifest by which a complete copy is recorded.
pub(crate) fn share_root(status: &mut DatasetStatus, found: &Found<'_>, pass: Pass<'_>) -> report::Version {
    let manifest = found.manifest;
    let same = pass.source_root.and_then(|root| status.version_of(root)).or_else(|| {
        let listed = status.version_listed_as(found.listed_as?);
        // A version that no copy has is from a scan, which has seen the rewritten file first.
        let listed = listed.filter(|version| !pass.has_rewrites || !(version.digested || is_held(status, version)));
        // The root without any digest is also that of every other version with the same listing.
        let is_bare = found.listed_as == Some(manifest.root.as_str());
        if is_bare { listed } else { status.version_of(&manifest.root).or(listed) }
    });
    let Some(version) = same.filter(|version| version.root != manifest.root) else { return manifest.clone() };
    let is_held = is_held(status, version);
    if manifest.digested && (version.digested || !is_held) {
        return manifest.clone();
    }
    let (number, old) = (version.number, version.root.clone());
    let depends_on_old = |home: &Home| {
        let is_busy = home.keeping.pass.as_deref().is_some_and(|other| other != pass.operation);
        home.kept.contains(&old) || home.keeping.written_for.contains(&old) || (home.root == old && is_busy)
    };
    let is_better = !version.digested && (manifest.digested || !is_held);
    let names_another = status.versions.iter().any(|other| other.number != number && other.has_root(&manifest.root));
    if !is_better || names_another || status.homes.iter().any(depends_on_old) {
        return report::Version { root: old, totals: manifest.totals, digested: version.digested };
    }
    for version in status.versions.iter_mut().filter(|version| version.number == number) {
        version.aliases.retain(|alias| *alias != manifest.root);
        version.aliases.push(std::mem::replace(&mut version.root, manifest.root.clone()));
        (version.digested, version.lacks_manifest) = (manifest.digested, false);
    }
    for home in status.homes.iter_mut().filter(|home| home.root == old) {
        home.root.clone_from(&manifest.root);
    }
    if status.root.as_ref() == Some(&old) {
        (status.root, status.digested) = (Some(manifest.root.clone()), manifest.digested);
    }
    manifest.clone()
}
