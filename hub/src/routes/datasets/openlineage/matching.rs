//! Looks up the datasets of a run's inputs and outputs in the catalog's table `addresses`.
//!
//! Invariant: the number of statements follows from the bytes of the locations, and not from their depth.

use std::collections::BTreeSet;

use fluvial_base::helpers::quoting::{shell_word, sql_literal};
use fluvial_hub_core::status::ApiError;
use fluvial_model::copies::versions::reported::matching::{Holder, Holders, keys, table_name};
use fluvial_model::copies::versions::reported::{Place, Run};
use serde_json::Value;

use super::{Match, Report};

/// A statement takes no further key once its keys have this many bytes. The catalog allows 64 KiB of SQL.
const KEY_BYTES_AT_ONCE: usize = 40 << 10;

impl Report<'_> {
    /// Finds the datasets that each of a run's inputs, or each of its outputs, belongs to. Only an input may lie in a
    /// copy. Adds a warning if an output is a table whose name no dataset has.
    pub(super) async fn find<'r>(
        &mut self,
        run: &'r Run,
        is_input: bool,
    ) -> Result<Vec<(&'r Place, Vec<Match>)>, ApiError> {
        let places = distinct(if is_input { &run.inputs } else { &run.outputs });
        let mut holders = Holders::new(&run.job_namespace, is_input);
        let mut remaining = places.as_slice();
        while let Some(sql) = next_statement(&mut remaining, is_input) {
            holders.add(self.state.catalog.rows(&sql, &self.filter).await?);
        }
        let found = Vec::from_iter(places.into_iter().map(|place| (place, matches_of(place, &holders))));
        if !is_input {
            let unmatched = found.iter().filter(|(_, matches)| matches.is_empty());
            let name = unmatched.map(|(place, _)| *place).find_map(table_name);
            self.recorded.warnings.extend(name.map(|name| how_to_name(&name, &run.job_namespace)));
        }
        Ok(found)
    }
}

/// Leaves out a location that another event of the run has repeated with its symlinks.
fn distinct(places: &BTreeSet<Place>) -> Vec<&Place> {
    let linked = places.iter().filter(|place| matches!(place, Place::Linked { .. }));
    let linked_uris: BTreeSet<String> = linked.map(Place::to_string).collect();
    places.iter().filter(|place| !matches!(place, Place::Location(uri) if linked_uris.contains(uri))).collect()
}

/// Takes places from the front of `places`, and returns the statement that selects their holders. `None` if no place
/// that needs a search is left.
fn next_statement(places: &mut &[&Place], is_input: bool) -> Option<String> {
    let mut literals = Vec::new();
    let mut bytes = 0;
    while let Some((place, rest)) = places.split_first() {
        // No address has a control character, so the text from the first of them on cannot take part in a match.
        let to_json = |key: String| Value::from(key.split(char::is_control).next().unwrap_or_default()).to_string();
        let of_place = Vec::from_iter(keys(place).into_iter().map(to_json));
        bytes += of_place.iter().map(|literal| sql_literal(literal).len()).sum::<usize>();
        if bytes > KEY_BYTES_AT_ONCE && !literals.is_empty() {
            break;
        }
        literals.extend(of_place);
        *places = rest;
    }
    // Each key is cut only to the lengths that addresses have, so its own depth costs nothing.
    let wanted = sql_literal(&format!("[{}]", literals.join(",")));
    let without_copies = if is_input { "" } else { " and kind != 'copy'" };
    (!literals.is_empty()).then(|| {
        format!(
            "select namespace, dataset, address, account, version from addresses where address in (\
             select substr(w.value, 1, l.n) from json_each({wanted}) w \
             cross join (select distinct length(address) as n from addresses) l \
             where substr(w.value, l.n, 1) = '/'){without_copies}"
        )
    })
}

fn matches_of(place: &Place, holders: &Holders<'_>) -> Vec<Match> {
    if let Place::Dataset { namespace, name, version } = place {
        return vec![Match { namespace: namespace.clone(), name: name.clone(), version: version.clone() }];
    }
    let to_match = |holder: &Holder| Match {
        namespace: holder.namespace.clone(),
        name: holder.dataset.clone(),
        version: holder.version.map(|number| number.to_string()),
    };
    holders.of(place).into_iter().map(to_match).collect()
}

fn how_to_name(table: &str, job_namespace: &str) -> String {
    format!(
        "no dataset in the job's namespace {job_namespace:?} has the name of the output {table}: run `fluvial dataset \
         annotate DATASET --table-name {}`, and set OPENLINEAGE_NAMESPACE to that dataset's namespace",
        shell_word(table)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_statements_does_not_depend_on_the_depth_of_paths() {
        let counts = ["a/", "aa"].map(|level| {
            let location = |number| Place::Location(format!("s3a://lake/{number}/{}end", level.repeat(100)));
            let places = Vec::from_iter((0..1000).map(location));
            let borrowed = Vec::from_iter(&places);
            let mut remaining = borrowed.as_slice();
            std::iter::from_fn(|| next_statement(&mut remaining, true)).count()
        });
        assert_eq!(counts, [6, 6]);
    }
}
