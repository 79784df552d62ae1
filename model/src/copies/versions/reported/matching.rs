//! Which datasets an input or output of a reported run belongs to.
//!
//! Anyone may give a dataset any table's name, and nothing proves it. So the reporter chooses whose names count, by the
//! job's namespace.
//!
//! Invariant: a table's name makes a dataset an output only of jobs in the dataset's namespace.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::storage::address::Address;
use percent_encoding::percent_decode_str;
use serde::Deserialize;

use super::Place;

/// A row of the catalog's table `addresses`: a source, a copy or a table's name of a dataset.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub struct Holder {
    pub namespace: String,
    pub dataset: String,
    /// The version that a copy holds.
    pub version: Option<u64>,
    address: String,
    account: Option<String>,
}

/// The holders that may contain a run's inputs, or its outputs.
#[derive(Debug)]
pub struct Holders<'a> {
    job_namespace: &'a str,
    is_input: bool,
    by_key: BTreeMap<String, BTreeSet<Holder>>,
}

/// The addresses of a place, in the order in which they are tried: locations, names of tables, and DuckDB's files.
/// Spark escapes a space in a path and Airflow does not, so each comes both as given and decoded.
fn addresses(place: &Place) -> Vec<[Address; 2]> {
    let both = |uri: &str| [Address::new(uri, ""), Address::new(&percent_decode_str(uri).decode_utf8_lossy(), "")];
    let uris = place.uris();
    let mut addresses = Vec::from_iter(uris.iter().copied().map(both));
    addresses.sort_by_key(|[given, _]| !given.is_storage);
    let database_paths = uris.iter().filter_map(|uri| uri.strip_prefix("duckdb:///"));
    addresses.extend(database_paths.map(|path| both(&format!("file:///{path}"))));
    addresses
}

/// The keys to look up for a place. Its holders are among those whose address is a prefix of one of them.
pub fn keys(place: &Place) -> BTreeSet<String> {
    addresses(place).into_iter().flatten().map(|address| address.key).collect()
}

/// The name that a dataset needs in order to match a place. `None` if the place is only a location in a store.
pub fn table_name(place: &Place) -> Option<String> {
    let name = place.uris().into_iter().map(|uri| Address::new(uri, "")).find(|address| !address.is_storage)?;
    Some(name.key.trim_end_matches('/').to_owned())
}

impl<'a> Holders<'a> {
    pub fn new(job_namespace: &'a str, is_input: bool) -> Self {
        Self { job_namespace, is_input, by_key: BTreeMap::new() }
    }

    pub fn add(&mut self, rows: Vec<Holder>) {
        for holder in rows {
            self.by_key.entry(holder.address.clone()).or_default().insert(holder);
        }
    }

    /// The innermost holders around the first address of `place` that has any.
    pub fn of(&self, place: &Place) -> Vec<&Holder> {
        for spellings in addresses(place) {
            let found =
                spellings.iter().filter_map(|address| self.innermost(address).or_else(|| self.foreign(address)));
            let depth = |holders: &Vec<&Holder>| holders.first().map(|holder| holder.address.matches('/').count());
            // Of two that are equally deep, this takes the last, which is then the spelling as given.
            if let Some(holders) = found.rev().max_by_key(depth) {
                return holders;
            }
        }
        Vec::new()
    }

    fn innermost(&self, address: &Address) -> Option<Vec<&Holder>> {
        let fits = |holder: &&Holder| match (&address.account, &holder.account) {
            (Some(reported), Some(registered)) => reported == registered,
            _ => address.is_storage || holder.namespace == self.job_namespace,
        };
        let levels = address.enclosing_keys().filter_map(|key| self.by_key.get(key));
        levels.map(|holders| Vec::from_iter(holders.iter().filter(fits))).find(|holders| !holders.is_empty())
    }

    /// The holders of a table that a job reads from another team. They need its exact name, and must all be in one
    /// namespace.
    fn foreign(&self, address: &Address) -> Option<Vec<&Holder>> {
        let holders = self.by_key.get(&address.key).filter(|_| self.is_input && !address.is_storage)?;
        (holders.first()?.namespace == holders.last()?.namespace).then(|| holders.iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::EventDataset;
    use super::*;

    /// The datasets that an input or output of a job in the namespace `team` belongs to.
    fn found(is_input: bool, namespace: &str, name: &str, symlinks: Value) -> String {
        let registered = [
            ("team/lake", "s3://lake"),
            ("team/trips", "s3://lake/trips"),
            ("team/spaced", "file:///data/new data"),
            ("team/escaped", "file:///data/a%20b"),
            ("team/azure", "abfss://one@acct.dfs.core.windows.net/trips"),
            ("other/azure", "abfss://one@other.dfs.core.windows.net/trips"),
            ("team/warehouse", "file:///warehouse"),
            ("team/orders", "snowflake://org/shop.public.orders"),
            ("team/exported", "duckdb:///warehouse/shop.duckdb/shop.main.exported"),
            ("team/relative", "duckdb://shop.duckdb"),
            ("other/orders", "snowflake://org/shop.public.orders"),
            ("other/prices", "snowflake://org/shop.public.prices"),
            ("other/disputed", "snowflake://org/shop.public.disputed"),
            ("third/disputed", "snowflake://org/shop.public.disputed"),
            ("third/everything", "snowflake://org"),
        ];
        let holder = |(name, uri): (&str, &str)| {
            let (namespace, dataset) = name.split_once('/').unwrap();
            let Address { key, account, .. } = Address::new(uri, "");
            Holder { namespace: namespace.into(), dataset: dataset.into(), version: None, address: key, account }
        };
        let mut holders = Holders::new("team", is_input);
        holders.add(registered.map(holder).into());
        let facets = json!({ "symlinks": { "identifiers": symlinks } });
        let named: EventDataset =
            serde_json::from_value(json!({ "namespace": namespace, "name": name, "facets": facets })).unwrap();
        let names = holders.of(&named.place()).into_iter().map(|one| format!("{}/{}", one.namespace, one.dataset));
        Vec::from_iter(names).join(" ")
    }

    #[test]
    fn a_location_belongs_to_the_innermost_source_however_it_is_spelt() {
        for (namespace, name, expected) in [
            ("s3n://lake/", "/trips/day=1/", "team/trips"),
            ("s3a://lake", "trips-2", "team/lake"),
            ("gs://lake", "trips", ""),
            ("file", "/data/old/../new%20data/a", "team/spaced"),
            ("file://host", "/data/a%20b", "team/escaped"),
            ("wasbs://one@acct.blob.core.windows.net", "trips/a", "team/azure"),
            ("abfss://one@third.dfs.core.windows.net", "trips", ""),
            ("azblob://one", "trips", "other/azure team/azure"),
            ("duckdb:///warehouse/shop.duckdb", "shop.main.orders", "team/warehouse"),
            ("duckdb:///warehouse/shop.duckdb", "shop.main.exported", "team/exported"),
            ("duckdb://shop.duckdb", "shop.main.orders", "team/relative"),
        ] {
            assert_eq!(found(false, namespace, name, Value::Null), expected, "{namespace} {name}");
        }
    }

    #[test]
    fn a_name_in_another_namespace_captures_no_output_and_no_disputed_input() {
        for (table, input, output) in [
            ("SHOP.PUBLIC.ORDERS", "team/orders", "team/orders"),
            ("shop.public.prices", "other/prices", ""),
            ("shop.public.disputed", "", ""),
            ("shop.public.unnamed", "", ""),
        ] {
            let sides = [true, false].map(|is_input| found(is_input, "snowflake://org", table, Value::Null));
            assert_eq!(sides, [input, output], "{table}");
        }
    }

    #[test]
    fn symlinks_are_tried_and_a_location_comes_before_a_name() {
        let orders = ["snowflake://org", "shop.public.orders"];
        for ([namespace, name], [link_namespace, link_name], kind, expected) in [
            (orders, ["s3://lake", "trips"], "LOCATION", "team/trips"),
            (["s3://lake", "trips"], orders, "TABLE", "team/trips"),
            (["s3://elsewhere", "trips"], orders, "TABLE", "team/orders"),
            (["s3://elsewhere", "trips"], ["s3://lake/warehouse", "default.trips"], "TABLE", ""),
        ] {
            let symlinks = json!([{ "namespace": link_namespace, "name": link_name, "type": kind }]);
            assert_eq!(found(false, namespace, name, symlinks), expected, "{namespace} {link_namespace}");
        }
    }
}
