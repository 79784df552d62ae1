//! ③ Datasets that are prefetched before their pods start.

use crate::field::{FieldErrors, Path};
use crate::kinds::Dataset;
use crate::kinds::dataload::LoadTier;

/// The Dataset label that enables this: `disk`, or `page-cache` to also load it into the node's memory.
pub const LABEL: &str = "fluvial.io/load-first";

/// The tier that the dataset must be loaded into before its pods start, if any.
#[must_use]
pub fn tier(dataset: &Dataset) -> Option<LoadTier> {
    match dataset.metadata.labels.get(LABEL)?.as_str() {
        "disk" => Some(LoadTier::Disk),
        "page-cache" => Some(LoadTier::PageCache),
        _ => None,
    }
}

/// Rejects an unknown label value.
pub(crate) fn validate(dataset: &Dataset, errors: &mut FieldErrors) {
    if let Some(said) = dataset.metadata.labels.get(LABEL).filter(|_| tier(dataset).is_none()) {
        errors.invalid(&Path::root("metadata").key("labels").key(LABEL), said, "must be disk or page-cache");
    }
}
