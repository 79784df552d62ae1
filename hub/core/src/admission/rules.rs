//! ① Checks whether a new or changed CopyRule weakens the protection of its datasets.
//!
//! A rule may shorten the retention of existing restore points only by setting `keep` explicitly. A manifest may
//! omit that field without intending to shorten anything.

use std::collections::BTreeMap;

use fluvial_kinds::decoding::field::{FieldErrors, Path};
use fluvial_kinds::kinds::data::copyrule::{CopyRule, CopyRuleSpec};
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::resource::{KindInfo, Resource as _};
use fluvial_raft::store::Consistency;
use futures::future::BoxFuture;
use serde_json::Value;

use super::common::{AdmissionError, is};
use crate::objects::{Objects, visit_all};

/// The existing restore points that would expire sooner under the new rule.
#[derive(Default)]
struct Shortened {
    points: u64,
    /// The longest time for which one of them is kept now.
    keep_seconds: u32,
}

/// Warns if a new or changed CopyRule drops datasets or copies, or lets existing restore points expire sooner. Other
/// kinds always pass.
///
/// # Errors
/// If the rule would shorten the life of restore points without stating its `keep`, or a store error.
pub fn check<'a>(
    objects: &'a Objects,
    info: &'a KindInfo,
    object: &'a Value,
    old: Option<&'a Value>,
) -> BoxFuture<'a, Result<Vec<String>, AdmissionError>> {
    Box::pin(async move {
        if !is::<CopyRule>(info) || old.is_some_and(|old| old["spec"] == object["spec"]) {
            return Ok(Vec::new());
        }
        let rule = CopyRule::from_value(object)?;
        let old = old.map(CopyRule::from_value).transpose()?.map(|old| old.spec);

        // Warn about the datasets and copies that the rule no longer names.
        let mut warnings = Vec::from_iter(old.as_ref().and_then(|old| deselection(&rule, old)));
        let old_paths = old.iter().flat_map(|old| &old.storages.paths);
        for (storage, path) in old_paths.filter(|(storage, path)| rule.spec.storages.paths.get(*storage) != Some(*path))
        {
            warnings.push(format!(
                "rule {} no longer names the copy at {path} in Storage {storage}, which stays but may not be updated; to \
                 keep it current, give all targets in one command",
                rule.metadata.name
            ));
        }

        // Restore points may expire sooner only if the rule sets `keep` explicitly.
        let Shortened { points, keep_seconds } = shortened(objects, &rule, old.as_ref()).await?;
        if points == 0 {
            return Ok(warnings);
        }
        let old_keep = duration_text(keep_seconds);
        let new_keep = duration_text(rule.spec.keep_seconds());
        let effect = format!("existing restore points ({points}) expire after {new_keep} instead of {old_keep}");
        if rule.spec.keep.is_none() {
            let mut errors = FieldErrors::default();
            let advice = format!("give --keep {old_keep} to keep them, or --keep {new_keep} to accept that");
            errors.push(&Path::root("spec").key("keep"), format!("is not set, so {effect}: {advice}"));
            return Err(AdmissionError::Invalid(errors));
        }
        warnings.push(effect);
        Ok(warnings)
    })
}

/// Formats a duration in the largest unit that divides it exactly, such as `7d` or `90m`.
fn duration_text(seconds: u32) -> String {
    let units = [(86_400, 'd'), (3600, 'h'), (60, 'm')];
    let (length, unit) = units.into_iter().find(|(length, _)| seconds.is_multiple_of(*length)).unwrap_or((1, 's'));
    format!("{}{unit}", seconds / length)
}

/// Returns a warning if the new rule no longer names some datasets, or has replaced or removed its selector.
fn deselection(rule: &CopyRule, old: &CopyRuleSpec) -> Option<String> {
    let new_selection = &rule.spec.datasets;
    let mut dropped_datasets: Vec<String> =
        old.datasets.names.iter().filter(|name| !new_selection.names.contains(name)).cloned().collect();
    if old.datasets.selector != new_selection.selector {
        dropped_datasets.extend(old.datasets.selector.iter().map(|selector| format!("the labels {selector}")));
    }
    let first_dropped = dropped_datasets.first()?;
    let more =
        if dropped_datasets.len() > 1 { format!(" and {} more", dropped_datasets.len() - 1) } else { String::new() };
    Some(format!(
        "rule {} no longer names {first_dropped}{more}; it updates only the copies of the datasets that it selects now",
        rule.metadata.name
    ))
}

/// Counts the restore points that would expire sooner under `rule`, leaving out those that another rule still keeps
/// long enough.
async fn shortened(
    objects: &Objects,
    rule: &CopyRule,
    old: Option<&CopyRuleSpec>,
) -> Result<Shortened, AdmissionError> {
    let namespace = &rule.metadata.namespace;
    let keep_seconds = rule.spec.keep_seconds();
    // A restore point is kept for the longest `keep` among its dataset's rules. Group the points by those other rules,
    // which may still keep them.
    let mut groups = BTreeMap::<Vec<String>, Shortened>::new();
    let mut count_points = |dataset: Dataset| {
        let status = dataset.status.unwrap_or_default();
        let rules = status.protection.iter().flat_map(|protection| &protection.rules).map(|state| &state.rule);
        let other_rules: Vec<String> =
            rules.filter(|other| !other.is_empty() && **other != rule.metadata.name).cloned().collect();
        let points =
            status.versions.iter().filter_map(|version| version.restore_point.filter(|point| point.kept_for.is_rule()));
        for point in points.filter(|point| point.superseded_time.is_some() && point.keep_seconds > keep_seconds) {
            let group = groups.entry(other_rules.clone()).or_default();
            group.points += 1;
            group.keep_seconds = group.keep_seconds.max(point.keep_seconds);
        }
    };
    // A namespace may have a million datasets, so list them only if the rule's `keep` becomes shorter.
    if rule.spec.datasets.selector.is_some() && old.is_some_and(|old| old.keep_seconds() > keep_seconds) {
        visit_all(&*objects.store, &Dataset::INFO.namespace_prefix(namespace), Consistency::Stale, |page| {
            let datasets = page.iter().filter_map(|kv| Some(objects.decode::<Dataset>(kv).ok()?.object));
            datasets.filter(|dataset| rule.spec.datasets.includes(&dataset.metadata)).for_each(&mut count_points);
        })
        .await?;
    } else {
        for name in &rule.spec.datasets.names {
            if let Some(stored_dataset) = objects.get::<Dataset>(namespace, name, Consistency::Stale).await? {
                count_points(stored_dataset.object);
            }
        }
    }

    // Sum up the groups that no other rule keeps for at least as long as before.
    let mut total = Shortened::default();
    for (other_rules, group) in groups {
        let mut is_kept_by_other_rule = false;
        for name in other_rules {
            let other = objects.get::<CopyRule>(namespace, &name, Consistency::Stale).await?;
            is_kept_by_other_rule |= other.is_some_and(|other| other.object.spec.keep_seconds() >= group.keep_seconds);
        }
        if !is_kept_by_other_rule {
            total.points += group.points;
            total.keep_seconds = total.keep_seconds.max(group.keep_seconds);
        }
    }
    Ok(total)
}
