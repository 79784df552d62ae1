//! ③ Finds tagged versions that were never synced to a copy, but whose files the copy has anyway because the dataset
//! has only grown since.
//!
//! An agent finds this out by comparing manifests, without any request to the Storage.

use fluvial_kinds::kinds::data::dataset::history::Version;
use fluvial_kinds::kinds::data::dataset::{CopyState, Dataset, DatasetCopy, DatasetStatus};

use crate::copies::{kept, versions};
use crate::protocol::report::{self, Inventory};

/// The roots of the tagged versions whose files a copy may have, and that an agent should now compare with it.
pub(crate) fn due(dataset: &Dataset, status: &DatasetStatus, copy: &DatasetCopy) -> Vec<String> {
    if copy.state != CopyState::Ready || dataset.has_source_in(copy) {
        return Vec::new();
    }
    let tagged = status.versions.iter().filter(|version| !version.tags.is_empty());
    let candidates = tagged.filter(|version| versions::may_have_files_of(status, copy, version));
    candidates.map(|version| version.root.clone()).collect()
}

/// Records which of the `candidates`, the roots of tagged versions, an agent has found in a copy. `covered` lists those
/// whose files are all there, each with a manifest that has digests.
pub(crate) fn record(
    versions: &mut [Version],
    copy: &mut DatasetCopy,
    candidates: &[String],
    covered: &[(String, report::Version)],
) {
    for candidate in candidates {
        let manifest = covered.iter().find(|(root, _)| root == candidate).map(|(_, manifest)| manifest);
        // The manifest is not used if its root already belongs to another version, because a root must name one version
        // only.
        let is_free = |root: &str| versions.iter().all(|version| version.root == *candidate || !version.has_root(root));
        let Some(manifest) = manifest.filter(|manifest| is_free(&manifest.root)) else {
            copy.keeping.lacking.entry(candidate.clone()).or_default().push(copy.root.clone());
            continue;
        };
        // The manifest with digests becomes the version's main root, and the copy keeps the version under that root.
        for version in versions.iter_mut().filter(|version| version.root == *candidate && version.root != manifest.root)
        {
            version.aliases.retain(|alias| *alias != manifest.root);
            version.aliases.push(std::mem::replace(&mut version.root, manifest.root.clone()));
            version.digested = true;
        }
        kept::record(copy, &Inventory { bytes: copy.kept_bytes, versions: vec![(manifest.root.clone(), None)] });
    }
    // Forget the failed searches for versions that are no longer tagged.
    copy.keeping
        .lacking
        .retain(|root, _| versions.iter().any(|version| version.root == *root && !version.tags.is_empty()));
}
