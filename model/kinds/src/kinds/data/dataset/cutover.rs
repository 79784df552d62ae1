//! ⑧ The record of a cutover: which of the mirror's files belong to the dataset, and what its previous sources were.

use fluvial_base::copies::file_report::{FileReason, Summary};
use fluvial_base::storage::source_filter::{SourceFilter, literal_path, literal_pattern};
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::kinds::parts::source::Mount;

/// A mirror that has become the dataset's source.
///
/// The cutover is recorded in the status, which only the hub writes, for two reasons: it refers to the Storage's
/// Secrets, and applying the Dataset's manifest again must not undo it.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Cutover {
    pub storage: String,
    /// The mirror, with the options and Secrets of its Storage. Each pattern in `exclude` is one path that does not
    /// belong to the dataset.
    pub source: Mount,
    /// The sources in the spec at the time of the cutover, each as `URI=PATH`.
    pub replaces: Vec<String>,
    /// The cluster that read those sources.
    pub previous_cluster: Option<String>,
    #[schemars(with = "crate::decoding::schema::Time")]
    pub time: Timestamp,
    pub old_sources: Option<OldSources>,
}

/// The state of the spec's sources at the time of the cutover.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct OldSources {
    /// The manifest root of the files that were cut over, or copied by a later repair. `files` is their number.
    pub root: String,
    pub files: u64,
    /// How many of those files had left the old sources at the last repair, which accepts their removal.
    #[serde(skip_serializing_if = "fluvial_base::helpers::defaults::is_default")]
    pub removed: u64,
    /// Whether a repair has looked for late writes, so that `root` may differ from what was cut over.
    #[serde(rename = "repaired", skip_serializing_if = "std::ops::Not::not")]
    pub is_repaired: bool,
    /// Whether a sync has begun to write the new source's files to the old sources. No repair is possible then.
    #[serde(rename = "syncedBack", skip_serializing_if = "std::ops::Not::not")]
    pub is_synced_back: bool,
    /// The URIs of the copies that were the source between two cutovers. They are not checked for late writes.
    #[serde(rename = "formerSources", skip_serializing_if = "Vec::is_empty")]
    pub former_sources: Vec<String>,
    /// The cluster whose agent made the last pass.
    pub executor: String,
    /// The patterns that each source had.
    pub patterns: Vec<Patterns>,
    /// The entries that the cutover was allowed to leave out. Earlier releases recorded none.
    #[serde(rename = "leftOut", skip_serializing_if = "LeftOutEntries::is_empty")]
    pub left_out: LeftOutEntries,
}

/// Identifies the entries of a source that no copy has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LeftOutEntries {
    pub count: u64,
    /// A hash of the entries. It is empty if there are none, or if an earlier release stored the cutover.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub hash: String,
}

impl LeftOutEntries {
    /// The count and hash of the entries that a report lists as unsupported.
    pub fn of(report: &Summary) -> Self {
        Self { count: report.count(FileReason::Unsupported), hash: report.unsupported_hash.clone() }
    }

    pub const fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Whether `found` is empty or has the same entries as this record. Without both hashes, only the counts are
    /// compared.
    pub fn covers(&self, found: &Self) -> bool {
        let lacks_hash = self.hash.is_empty() || found.hash.is_empty();
        found.is_empty() || (found.count == self.count && (lacks_hash || found.hash == self.hash))
    }
}

/// The `include` and `exclude` of a source.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Patterns {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub include: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub exclude: Vec<String>,
}

impl Cutover {
    /// The paths in the mirror that do not belong to the dataset, whatever its spec says.
    pub fn excluded_paths(&self) -> impl Iterator<Item = String> {
        self.source.exclude.iter().map(|pattern| literal_path(pattern))
    }

    /// The mirror as a source, with the include and exclude patterns of `mounts`. The cutover's own exclusions come
    /// last, so that no `!` pattern overrides them. `followLinks` is dropped, because the mirror already has the files
    /// that the links led to, and a new link could lead anywhere.
    pub fn filtered_source(&self, mounts: &[Mount]) -> Mount {
        let SourceFilter { include, mut exclude, .. } = merged_filter(mounts);
        exclude.extend(self.source.exclude.iter().cloned());
        Mount { include, exclude, ..self.source.clone() }
    }
}

/// Merges the filters of several sources into one filter for the mirror, in which each source's files are at that
/// source's path. Patterns follow `.gitignore`, where `!` makes an exception.
fn merged_filter(mounts: &[Mount]) -> SourceFilter {
    // Start from the filter of the source at `/`, if there is one.
    let (root_mounts, nested_mounts): (Vec<&Mount>, Vec<&Mount>) =
        mounts.iter().partition(|mount| mount.tree_path().is_empty());
    let mut filter = root_mounts.first().map(|mount| mount.filter()).unwrap_or_default();
    let root_has_excludes = !filter.exclude.is_empty();
    let any_has_includes = mounts.iter().any(|mount| !mount.include.is_empty());
    // Once any source has `include` patterns, a source without them needs a pattern that includes all its files.
    if any_has_includes && !root_mounts.is_empty() && filter.include.is_empty() {
        filter.include.push("/*".to_owned());
    }

    // Add the patterns of each other source, moved below its directory.
    for mount in nested_mounts {
        let path = mount.tree_path();
        let directory = literal_pattern(mount.tree_path());
        if root_has_excludes {
            // The exclusions of the source at `/` must not apply to the other sources mounted inside it, so add
            // exceptions for those.
            let ancestors = path.match_indices('/').map(|(end, _)| literal_pattern(&path[..end]));
            filter.exclude.extend(ancestors.chain([directory.clone()]).map(|directory| format!("!{directory}/")));
            filter.exclude.push(format!("!{directory}/**"));
        }
        filter.exclude.extend(mount.exclude.iter().map(|pattern| moved_below(pattern, &directory)));
        if !mount.include.is_empty() {
            if !root_mounts.is_empty() {
                // Cancel the inclusions of the source at `/` here, so that only this source's own apply.
                filter.include.push(format!("!{directory}/"));
            }
            filter.include.extend(mount.include.iter().map(|pattern| moved_below(pattern, &directory)));
        } else if any_has_includes {
            filter.include.extend([format!("{directory}/"), format!("{directory}/**")]);
        }
    }
    filter
}

/// Rewrites a pattern for the top of a source, so that it matches the same files below `directory`.
fn moved_below(pattern: &str, directory: &str) -> String {
    let (negation, glob) = pattern.strip_prefix('!').map_or(("", pattern), |glob| ("!", glob));
    // As in `.gitignore`, a pattern without a leading or inner slash matches at any depth.
    let depth = if glob.trim_end().trim_end_matches('/').contains('/') { "" } else { "**/" };
    format!("{negation}{directory}/{depth}{}", glob.trim_start_matches('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mount(path: &str, include: &str, exclude: &str) -> Mount {
        let words = |text: &str| text.split_whitespace().map(str::to_owned).collect();
        Mount { path: path.into(), include: words(include), exclude: words(exclude), ..Mount::default() }
    }

    #[test]
    fn the_merged_filter_takes_of_each_source_what_its_own_did() {
        let files = ["a.tmp", "keep.tmp", "a.csv", "raw/a.csv", "x/raw/a.csv", "x/a.tmp", "x/y/z"];
        for mounts in [
            vec![mount("/", "*.csv", "/raw/")],
            vec![mount("/one", "", "*.tmp !keep.tmp"), mount("/t[w]o", "/raw/ x/y", "")],
            vec![mount("/in/side", "", "raw/"), mount("/", "*.csv *.tmp", "*.tmp side")],
            vec![mount("/", "", ""), mount("/in", "*.csv", "/raw")],
        ] {
            let merged = merged_filter(&mounts).compile().unwrap();
            for (mount, file) in mounts.iter().flat_map(|mount| files.map(|file| (mount, file))) {
                let path = format!("{}/{file}", mount.tree_path());
                let expected = mount.filter().compile().unwrap().skips(file, false);
                assert_eq!(merged.skips(path.trim_start_matches('/'), false), expected, "{path} of {mounts:?}");
            }
        }
    }
}
