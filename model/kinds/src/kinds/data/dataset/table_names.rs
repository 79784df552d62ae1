//! ① The names that a dataset's data has in warehouses, by which OpenLineage events find it.

use fluvial_base::storage::address::Address;

use crate::decoding::field::{FieldErrors, Path};
use crate::meta::ObjectMeta;
use crate::uri::redacted;

/// The annotation with the names, separated by commas. Each is OpenLineage's namespace, a slash, and its name.
pub const TABLE_NAMES: &str = "fluvial.io/table-names";
const MAX_NAMES: usize = 100;
const MAX_NAME_BYTES: usize = 1024;

/// The names in [`TABLE_NAMES`].
pub fn of(metadata: &ObjectMeta) -> impl Iterator<Item = &str> {
    let names = metadata.annotations.get(TABLE_NAMES).into_iter().flat_map(|names| names.split(','));
    names.map(str::trim).filter(|name| !name.is_empty())
}

/// Reports invalid names in [`TABLE_NAMES`], or too many.
pub(crate) fn validate(metadata: &ObjectMeta, errors: &mut FieldErrors) {
    let at = Path::root("metadata").key("annotations").key(TABLE_NAMES);
    errors.check_length(&at, of(metadata).count(), MAX_NAMES);
    for name in of(metadata).take(MAX_NAMES) {
        if let Some(problem) = problem(name) {
            errors.invalid(&at, &redacted(name), problem);
        }
    }
}

fn problem(name: &str) -> Option<&'static str> {
    if redacted(name) != name {
        Some("must have no login or query")
    } else if Address::new(name, "").is_storage {
        Some("is a location in a store, not a table's name; events find a dataset by its sources anyway")
    } else if !name.trim_end_matches('/').contains('/') || name.contains(char::is_control) {
        Some("must be a warehouse and its table, such as postgres://db:5432/shop.public.orders")
    } else {
        (name.len() > MAX_NAME_BYTES).then_some("must have at most 1024 bytes")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_has_a_warehouse_and_no_secret() {
        for name in ["snowflake://org-acct/SHOP.PUBLIC.ORDERS", "bigquery/project.shop.orders", "duckdb://shop.duckdb"]
        {
            assert_eq!(problem(name), None, "{name}");
        }
        for name in ["shop.orders", "postgres://", "postgres://ann:secret@db/orders", "s3a://lake/orders", "a/\n"] {
            assert!(problem(name).is_some(), "{name}");
        }
    }
}
