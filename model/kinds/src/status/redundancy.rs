//! ⑧ Decides which of a dataset's copies count, and whether the dataset is at risk. The SQL catalog uses this, and so
//! do `fluvial status`, the web page and the metrics, which query the catalog.
//!
//! Invariants: one place counts as one copy, even under several names; a place counts only while it has no outage and
//! is not damaged.

use jiff::Timestamp;

use crate::kinds::data::dataset::history::Version;
use crate::kinds::data::dataset::{CopyState, Dataset, DatasetCopy, DatasetStatus, scanned};
use crate::uri::Uri;

/// The maximum number of tags that a risk message names.
const NAMED_TAGS: usize = 5;

/// How many copies and sources hold a dataset, and whether that is enough.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Redundancy {
    /// The number of places from which the current version can be read: `copies`, plus the source if it is readable and
    /// has that version.
    pub places: u32,
    pub copies: u32,
    /// The number of copies that a CopyRule asks for.
    pub wanted: Option<u32>,
    /// Why the dataset is at risk: a rule is not met, or a loss has left the current version or a tagged version in at
    /// most one place.
    pub risk: Option<String>,
    pub tags_at_risk: Vec<String>,
}

/// Orders the versions of a dataset from the past to the present.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Recency {
    is_current: bool,
    /// When the sources last had the version, according to the history.
    last_seen: Timestamp,
    number: u64,
}

impl DatasetStatus {
    /// A sort key that orders versions from the past to the present. The current version is always last.
    pub fn recency(&self, version: &Version) -> Recency {
        let last_seen = version.replaced_time.map_or(version.time, |replaced| replaced.max(version.time));
        Recency { is_current: version.number == self.version, last_seen, number: version.number }
    }

    /// Why the sources cannot be read, if that is known.
    pub fn source_problem(&self) -> Option<&str> {
        let failed_scan = || {
            self.conditions.iter().find(|condition| {
                condition.kind == scanned::CONDITION && condition.reason == scanned::SOURCE_UNREADABLE
            })
        };
        match &self.source_outage {
            Some(outage) => Some(outage.message.as_str()),
            None => failed_scan().map(|condition| condition.message.as_str()),
        }
    }

    /// The path of a lost file of a version, if every copy that has the version is known to have lost one.
    pub fn lost_file_of(&self, version: &Version) -> Option<&String> {
        let holders = self.homes.iter().filter(|copy| copy.has_files_of(version));
        let paths = holders.map(|copy| version.roots().find_map(|root| copy.keeping.damaged.get(root)));
        // One undamaged copy contributes a `None`, which makes the whole result `None`.
        paths.collect::<Option<Vec<_>>>()?.pop()
    }

    /// A message that lists the restore points of rules which no copy can restore in full, because each has lost a
    /// file. `None` if there are none.
    pub fn broken_restore_points(&self) -> Option<String> {
        let broken: Vec<_> = self
            .versions
            .iter()
            .filter(|version| version.is_protected())
            .filter_map(|version| Some((version.number, self.lost_file_of(version)?)))
            .collect();
        let &(_, path) = broken.first()?;
        let numbers = broken.iter().map(|(number, _)| number.to_string());
        Some(format!(
            "no copy has all files of the restore point of version {}, such as {path:?}: its other files can be read until \
             it expires",
            Vec::from_iter(numbers).join(", ")
        ))
    }

    /// Whether a copy's own files are the current version, and the copy can be read.
    pub fn has_current(&self, copy: &DatasetCopy) -> bool {
        let is_current = self
            .current_version()
            .map_or(self.root.as_ref() == Some(&copy.root), |version| version.has_root(&copy.root));
        is_current && copy.state == CopyState::Ready && copy.outage.is_none()
    }
}

impl Dataset {
    /// Whether the files may have content types, metadata and tags, which only copies in buckets keep.
    pub fn has_object_attributes(&self) -> bool {
        self.readable_sources().into_iter().any(|(_, uri)| uri.is_object_store())
    }

    /// Whether a copy may lack the content types, metadata and tags of the source's objects.
    pub fn lacks_attributes_in(&self, copy: &DatasetCopy) -> bool {
        let is_in_bucket = Uri::parse(&copy.uri).is_ok_and(|uri| uri.is_object_store());
        self.has_object_attributes() && (copy.keeping.lacks_attributes || !is_in_bucket)
    }

    /// The dataset's copies, except any that is its source or is being removed. A directory that several Storages name
    /// is listed once.
    pub fn distinct_copies(&self) -> Vec<&DatasetCopy> {
        let mut homes: Vec<&DatasetCopy> = self.status.iter().flat_map(|status| &status.homes).collect();
        homes.retain(|copy| copy.state != CopyState::Removing && !self.has_source_in(copy));
        let places: Vec<_> = homes.iter().map(|copy| copy.place()).collect();
        let is_first = |index: usize| places[index].is_none() || !places[..index].contains(&places[index]);
        homes.into_iter().enumerate().filter(|(index, _)| is_first(*index)).map(|(_, copy)| copy).collect()
    }

    /// The copies that could replace a lost source, each with its version, best first.
    ///
    /// Later versions come first. Among equal versions, healthy copies come first, then those with the objects'
    /// attributes, and then those that keep the most versions. A copy whose pass was interrupted is included, because
    /// it may still have all files or get them from another copy.
    pub fn successors(&self) -> Vec<(&DatasetCopy, &Version)> {
        let Some(status) = &self.status else { return Vec::new() };
        let is_usable =
            |copy: &&DatasetCopy| copy.outage.is_none() && (copy.claim.conflict.is_none() || copy.claim.caught_up);
        // The files that a failed pass leaves behind are not a version, but the copy may have kept the previous
        // version.
        let latest_version_in = |copy: &DatasetCopy| {
            let kept_versions =
                status.versions.iter().filter(|version| copy.has_files_of(version) && !version.is_displaced());
            status.version_of(&copy.root).or_else(|| kept_versions.max_by_key(|version| status.recency(version)))
        };
        let usable_copies = self.distinct_copies().into_iter().filter(is_usable);
        let mut candidates: Vec<_> = usable_copies.filter_map(|copy| Some((copy, latest_version_in(copy)?))).collect();
        candidates.sort_by_key(|(copy, version)| {
            // A healthy copy is Ready, and no sync pass is updating it.
            let is_healthy = copy.state == CopyState::Ready && copy.keeping.pass.is_none();
            std::cmp::Reverse((status.recency(version), is_healthy, !self.lacks_attributes_in(copy), copy.kept.len()))
        });
        candidates
    }

    /// A message about the first tagged version that only a cache has. A CopyRule does not copy out of a cache, so a
    /// user has to.
    pub fn tag_only_in_cache(&self) -> Option<String> {
        let status = self.status.as_ref()?;
        let version_in_source = self.version_in_source(status);
        let is_only_cached = |version: &&Version| {
            !version.tags.is_empty()
                && !version.cached_in.is_empty()
                && !version.lost
                && version_in_source != Some(version.number)
                && !status.homes.iter().any(|copy| copy.supplies(version))
        };
        let number = status.versions.iter().find(is_only_cached)?.number;
        let name = &self.metadata.name;
        Some(format!("only a cache has version {number}: run `fluvial sync {name}@{number} --to STORAGE`"))
    }

    /// The number of the version at the sources, if they can be read.
    fn version_in_source(&self, status: &DatasetStatus) -> Option<u64> {
        let is_source_sound = !self.sources().is_empty() && status.source_problem().is_none();
        is_source_sound.then(|| status.version_at_sources().map_or(status.version, |version| version.number))
    }

    /// Counts the copies and sources that hold the current version, and decides whether the dataset or any of its tags
    /// is at risk.
    pub fn redundancy(&self) -> Redundancy {
        let Some(status) = self.status.as_ref().filter(|status| status.root.is_some()) else {
            // The dataset has no version yet, so only an unmet CopyRule is a risk.
            let wanted_copies = self.status.as_ref().and_then(|status| status.protection.as_ref()?.wanted());
            return Redundancy {
                wanted: wanted_copies,
                risk: self.status.as_ref().and_then(unmet_rule),
                ..Redundancy::default()
            };
        };

        // Count the readable copies of the current version. `places` also includes the source.
        let all_copies = self.distinct_copies();
        let version_in_source = self.version_in_source(status);
        let has_current = |copy: &&&DatasetCopy| {
            status.has_current(copy) || status.current_version().is_some_and(|version| copy.supplies(version))
        };
        let current_copies = count(all_copies.iter().filter(has_current));
        let places = current_copies + u32::from(version_in_source == Some(status.version));
        let wanted_copies = status.protection.as_ref().and_then(|protection| protection.wanted());
        let tags_at_risk = self.tags_at_risk(status, &all_copies, version_in_source, wanted_copies);

        // With a CopyRule, an unreadable source or an unmet rule is a risk. Without one, losses matter only when at
        // most one holder is left.
        let source_loss = status.source_problem().map(|why| format!("its source cannot be read ({why})"));
        let losses =
            || source_loss.iter().cloned().chain(all_copies.iter().filter_map(|copy| loss(copy))).collect::<Vec<_>>();
        let mut reasons = match wanted_copies {
            Some(_) => source_loss.iter().cloned().chain(unmet_rule(status)).collect(),
            None if places <= 1 => losses(),
            None => Vec::new(),
        };
        if !reasons.is_empty() && places <= 1 {
            let is_cached =
                status.current_version().is_some_and(|version| !version.cached_in.is_empty() && !version.lost);
            let what_remains = match places {
                0 if is_cached => "only a cache",
                0 => "no copy",
                _ => "only one copy",
            };
            reasons.insert(0, format!("{what_remains} of version {} can be read", status.version));
        }
        // With a rule, the rule's own message names the broken restore points, so they are not repeated here.
        if wanted_copies.is_none() {
            reasons.extend(status.broken_restore_points());
        }
        if !tags_at_risk.is_empty() {
            let ellipsis = if tags_at_risk.len() > NAMED_TAGS { ", …" } else { "" };
            let tag_list = tags_at_risk[..tags_at_risk.len().min(NAMED_TAGS)].join(", ");
            reasons.push(format!("too few copies keep the tags {tag_list}{ellipsis}"));
            // A rule's own message has this advice.
            if wanted_copies.is_none() {
                reasons.extend(self.tag_only_in_cache());
            }
        }
        Redundancy {
            places,
            copies: current_copies,
            wanted: wanted_copies,
            risk: (!reasons.is_empty()).then(|| reasons.join("; ")),
            tags_at_risk,
        }
    }

    /// The tags of the versions that are at risk: no copy or source has them, they have fewer copies than a CopyRule
    /// wants, or there is no rule and a loss has left only one holder.
    ///
    /// `copies` are the distinct copies, and `version_in_source` is the number of the version at the sources, if they
    /// can be read.
    fn tags_at_risk(
        &self,
        status: &DatasetStatus,
        copies: &[&DatasetCopy],
        version_in_source: Option<u64>,
        wanted_copies: Option<u32>,
    ) -> Vec<String> {
        // A copy that has become the source still keeps the earlier versions whose files were set aside in it.
        let is_in_source = |version: &Version| {
            let keeps_in_source =
                |copy: &DatasetCopy| copy.root != version.root && copy.supplies(version) && self.has_source_in(copy);
            version_in_source == Some(version.number) || status.homes.iter().any(keeps_in_source)
        };
        let is_at_risk = |version: &&Version| {
            let usable_copies = count(copies.iter().filter(|copy| copy.supplies(version)));
            let recorded_copies =
                count(copies.iter().filter(|copy| copy.root == version.root || copy.kept.contains(&version.root)));
            let holders = usable_copies + u32::from(is_in_source(version));
            let is_too_few = match wanted_copies {
                Some(wanted_copies) => usable_copies < wanted_copies,
                None => usable_copies < recorded_copies && holders == 1,
            };
            holders == 0 || is_too_few
        };
        let tagged_versions = status.versions.iter().filter(|version| !version.tags.is_empty());
        tagged_versions.filter(is_at_risk).flat_map(|version| version.tags.clone()).collect()
    }
}

fn count<T>(items: impl Iterator<Item = T>) -> u32 {
    u32::try_from(items.count()).unwrap_or(u32::MAX)
}

/// A message about the first CopyRule that is not met for the dataset, if there is one.
fn unmet_rule(status: &DatasetStatus) -> Option<String> {
    let mut rules =
        status.protection.iter().flat_map(|protection| &protection.rules).filter(|state| !state.rule.is_empty());
    rules.find_map(|state| Some(format!("rule {} is not met: {}", state.rule, state.problem.as_ref()?)))
}

/// A message that names a copy which is damaged or has an outage; `None` for any other copy.
fn loss(copy: &DatasetCopy) -> Option<String> {
    let state = copy.state_name();
    (copy.outage.is_some() || copy.state == CopyState::Damaged)
        .then(|| format!("the copy in {} is {}", copy.storage, state.to_lowercase()))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::resource::Resource as _;

    fn home(storage: &str, more: &Value) -> Value {
        let mut home = json!({
            "storage": storage, "cluster": "a", "uri": format!("s3://{storage}/d"), "root": "two", "bytes": 1, "files": 1,
            "state": "Ready", "verifiedTime": "2026-01-01T00:00:00Z", "mirror": true,
        });
        more.as_object().unwrap().iter().for_each(|(key, value)| home[key] = value.clone());
        home
    }

    fn judged(source: &str, source_outage: &Value, tags: &[&str], homes: &[Value]) -> Redundancy {
        let versions =
            json!([{ "number": 1, "root": "one", "tags": tags }, { "number": 2, "root": "two", "listing": "two" }]);
        let status = json!({
            "root": "two", "scannedRoot": "two", "version": 2, "versions": versions, "homes": homes, "sourceAbsence": source_outage,
        });
        let dataset = json!({ "spec": { "mounts": [{ "mountPoint": source, "path": "/" }] }, "status": status });
        Dataset::from_value(&dataset).unwrap().redundancy()
    }

    // Promise: protection/at-risk
    #[test]
    fn only_a_loss_that_leaves_one_place_or_none_is_a_risk() {
        let gone = json!({ "reason": "Unreachable", "message": "no answer", "since": "2026-01-02T00:00:00Z" });
        let sound = json!({});
        let absent = json!({ "absence": gone });
        let shown = |found: Redundancy| (found.places, found.risk.unwrap_or_default());
        let of = |source_outage: &Value, homes: &[Value]| shown(judged("s3://raw/d", source_outage, &[], homes));
        assert_eq!(of(&Value::Null, &[]), (1, String::new()));
        assert_eq!(of(&Value::Null, &[home("one", &absent), home("two", &sound)]), (2, String::new()));
        let one_left = "only one copy of version 2 can be read; the copy in one is unreachable";
        assert_eq!(of(&Value::Null, &[home("one", &absent)]), (1, one_left.to_owned()));
        assert_eq!(
            of(&gone, &[]),
            (0, "no copy of version 2 can be read; its source cannot be read (no answer)".into())
        );
    }

    #[test]
    fn the_risk_of_a_tag_that_only_a_cache_has_names_the_sync_of_its_version() {
        let versions = json!([
            { "number": 1, "root": "one", "tags": ["t1"], "cachedIn": ["a"] },
            { "number": 2, "root": "two", "listing": "two" },
        ]);
        let status = json!({ "root": "two", "scannedRoot": "two", "version": 2, "versions": versions });
        let spec = json!({ "mounts": [{ "mountPoint": "s3://raw/d", "path": "/" }] });
        let dataset = json!({ "metadata": { "name": "d" }, "spec": spec, "status": status });
        assert_eq!(
            Dataset::from_value(&dataset).unwrap().redundancy().risk.unwrap(),
            "too few copies keep the tags t1; only a cache has version 1: run `fluvial sync d@1 --to STORAGE`"
        );
    }

    // Promise: protection/at-risk
    #[test]
    fn one_place_is_one_copy() {
        let alias = home("other", &json!({ "uri": "s3://one/d" }));
        assert_eq!(judged("s3://raw/d", &Value::Null, &[], &[home("one", &json!({})), alias]).places, 2);
        assert_eq!(judged("s3://one/d", &Value::Null, &[], &[home("one", &json!({}))]).places, 1);
    }

    // Promise: protection/at-risk
    #[test]
    fn a_tag_is_at_risk_when_its_keepers_are_lost() {
        let gone = json!({ "reason": "Missing", "message": "", "since": "2026-01-02T00:00:00Z" });
        let keeps = json!({ "kept": ["one"] });
        let lost = json!({ "kept": ["one"], "absence": gone });
        let at_risk = |homes: &[Value]| judged("s3://raw/d", &Value::Null, &["v1"], homes).tags_at_risk;
        assert_eq!(at_risk(&[home("one", &keeps)]), [""; 0]);
        assert_eq!(at_risk(&[home("one", &lost), home("two", &json!({}))]), ["v1"]);
        assert_eq!(at_risk(&[home("one", &lost), home("two", &keeps)]), ["v1"]);
        assert_eq!(at_risk(&[home("one", &lost), home("two", &keeps), home("six", &keeps)]), [""; 0]);
    }
}
