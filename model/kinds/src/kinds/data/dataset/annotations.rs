//! ① Dataset settings and requests that are given as annotations or labels: scans, the history, the sources' price,
//! emptying caches, and prefetching before pods start.

use jiff::SignedDuration;

use crate::decoding::field::{FieldErrors, Path};
use crate::display::parse_duration;
use crate::kinds::engines::cachetiers::LoadTier;
use crate::meta::ObjectMeta;

/// Changing this annotation to any new value triggers a scan.
pub const REQUESTED: &str = "fluvial.io/rescan-requested";
/// A new value of this annotation makes an agent read the files that have no digest.
pub const DIGESTS_REQUESTED: &str = "fluvial.io/digests-requested";
/// `true` or `false`: whether agents read the dataset's tables and README after a scan.
pub const READ_CONTENTS: &str = "fluvial.io/read-contents";
/// A new value of this Dataset annotation empties the caches of its external engines.
pub const FREE_REQUESTED: &str = "fluvial.io/free-requested";
/// A new value of this Dataset annotation makes its caches verify their files.
pub const VERIFY_CACHES_REQUESTED: &str = "fluvial.io/verify-caches-requested";
/// The annotation with the interval for periodic scans, such as `10m` or `1h 30m`.
pub const EVERY: &str = "fluvial.io/rescan-every";
/// The annotation that lists the clusters which can see the dataset's folders, separated by commas. Without it, a
/// folder is read only by the cluster that first listed it.
pub const SOURCE_CLUSTERS: &str = "fluvial.io/source-clusters";
/// The minimum interval between scans.
pub const MIN_INTERVAL: SignedDuration = SignedDuration::from_secs(5);
/// The maximum interval for periodic scans.
pub const MAX_INTERVAL: SignedDuration = SignedDuration::from_hours(366 * 24);

/// Reports an invalid interval in the annotation `fluvial.io/rescan-every`.
pub(crate) fn validate_rescan(metadata: &ObjectMeta, errors: &mut FieldErrors) {
    let Some(text) = metadata.annotations.get(EVERY) else { return };
    if every(metadata).is_none() {
        let at = Path::root("metadata").key("annotations").key(EVERY);
        errors.invalid(&at, text, "must be a duration from 5s to 366 days, such as 10m or 1h 30m");
    }
}

pub(crate) fn validate_read_contents(metadata: &ObjectMeta, errors: &mut FieldErrors) {
    if let Some(text) = metadata.annotations.get(READ_CONTENTS).filter(|text| text.parse::<bool>().is_err()) {
        errors.invalid(&Path::root("metadata").key("annotations").key(READ_CONTENTS), text, "must be true or false");
    }
}

/// The interval for periodic scans, if set and valid.
pub fn every(metadata: &ObjectMeta) -> Option<SignedDuration> {
    let every = parse_duration(metadata.annotations.get(EVERY)?)?;
    (MIN_INTERVAL..=MAX_INTERVAL).contains(&every).then_some(every)
}

/// The clusters that [`SOURCE_CLUSTERS`] names.
pub fn source_clusters(metadata: &ObjectMeta) -> impl Iterator<Item = &str> {
    let names = metadata.annotations.get(SOURCE_CLUSTERS).into_iter().flat_map(|names| names.split(','));
    names.map(str::trim).filter(|name| !name.is_empty())
}

/// The annotation with the number of untagged versions that the history keeps.
pub const KEEP_VERSIONS: &str = "fluvial.io/keep-versions";
/// The annotation with how long the history keeps untagged versions after they were replaced, such as `30d`.
pub const KEEP_VERSIONS_FOR: &str = "fluvial.io/keep-versions-for";

/// The value of [`KEEP_VERSIONS`], if set and valid.
pub fn keep_versions(metadata: &ObjectMeta) -> Option<usize> {
    metadata.annotations.get(KEEP_VERSIONS)?.trim().parse().ok().filter(|count| (1..=1000).contains(count))
}

/// The value of [`KEEP_VERSIONS_FOR`], if set and valid.
pub fn keep_versions_for(metadata: &ObjectMeta) -> Option<SignedDuration> {
    parse_duration(metadata.annotations.get(KEEP_VERSIONS_FOR)?)
}

/// Reports invalid values of the annotations that limit how many untagged versions are kept, and for how long.
pub(crate) fn validate_history(metadata: &ObjectMeta, errors: &mut FieldErrors) {
    for (key, is_valid, expected) in [
        (KEEP_VERSIONS, keep_versions(metadata).is_some(), "must be a number from 1 to 1000"),
        (KEEP_VERSIONS_FOR, keep_versions_for(metadata).is_some(), "must be a duration, such as 12h or 30d"),
    ] {
        if !is_valid && let Some(text) = metadata.annotations.get(key) {
            errors.invalid(&Path::root("metadata").key("annotations").key(key), text, expected);
        }
    }
}

/// The annotation with the price of keeping a GB in the dataset's sources for a month.
pub const PRICE_PER_GB_MONTH: &str = "fluvial.io/price-per-gb-month";

/// The value of [`PRICE_PER_GB_MONTH`], if set and valid.
pub(crate) fn price_per_gb_month(metadata: &ObjectMeta) -> Option<f64> {
    let price: f64 = metadata.annotations.get(PRICE_PER_GB_MONTH)?.trim().parse().ok()?;
    (price.is_finite() && price >= 0.0).then_some(price)
}

/// Reports an invalid value of [`PRICE_PER_GB_MONTH`].
pub(crate) fn validate_price(metadata: &ObjectMeta, errors: &mut FieldErrors) {
    if let Some(text) = metadata.annotations.get(PRICE_PER_GB_MONTH)
        && price_per_gb_month(metadata).is_none()
    {
        let at = Path::root("metadata").key("annotations").key(PRICE_PER_GB_MONTH);
        errors.invalid(&at, text, "must be a number that is not negative, such as 0.023");
    }
}

/// The label that prefetches a Dataset before its pods start: `disk`, or `page-cache` to also load the data into the
/// node's memory.
pub const LOAD_FIRST: &str = "fluvial.io/load-first";

/// The tier that the dataset must be loaded into before its pods start, if any.
pub fn load_first(metadata: &ObjectMeta) -> Option<LoadTier> {
    match metadata.labels.get(LOAD_FIRST)?.as_str() {
        "disk" => Some(LoadTier::Disk),
        "page-cache" => Some(LoadTier::PageCache),
        _ => None,
    }
}

/// Reports an unknown value of the label `fluvial.io/load-first`.
pub(crate) fn validate_load_first(metadata: &ObjectMeta, errors: &mut FieldErrors) {
    if let Some(value) = metadata.labels.get(LOAD_FIRST)
        && load_first(metadata).is_none()
    {
        errors.invalid(&Path::root("metadata").key("labels").key(LOAD_FIRST), value, "must be disk or page-cache");
    }
}
