//! ② The table by which the inputs and outputs of reported runs are matched to datasets.

use std::collections::BTreeMap;

use fluvial_base::storage::address::Address;
use fluvial_base::table::{Row, Rows};

use super::declare::table;
use crate::kinds::data::dataset::{Dataset, DatasetStatus, table_names};
use crate::kinds::parts::source::server;
use crate::meta::ObjectMeta;
use crate::uri::redacted;

table! {
    ADDRESSES = "addresses", "The locations and table names by which OpenLineage events find each dataset.",
    rows: [Rows::DATASET],
    indexes: [[namespace, dataset], [address]],
    fn address_row(meta: &ObjectMeta, address: &Address, kind: &str, version: Option<u64>) {
        namespace: Text "The dataset's namespace." = &meta.namespace;
        dataset: Text "The dataset's name." = &meta.name;
        kind: Text "`source`, `copy` or `table`." = kind;
        address: Text "The URI or name, in one spelling for each place, and with a final slash." = &address.key;
        account: Text "The storage account of an Azure container, if that is known." = address.account.as_ref();
        version: Integer "The version that a copy holds." = version;
    }
}

pub(super) fn of_dataset(dataset: &Dataset, status: &DatasetStatus) -> Vec<Row> {
    let address = |uri: &str, server: &str| Address::new(&redacted(uri), server);
    // A later entry replaces an earlier one, so a copy that has become the source counts as the source.
    let mut entries = BTreeMap::new();
    for copy in &status.homes {
        let version = status.version_of(&copy.root).map(|version| version.number);
        entries.insert(address(&copy.uri, &copy.server), ("copy", version));
    }
    entries.extend(table_names::of(&dataset.metadata).map(|name| (address(name, ""), ("table", None))));
    for source in dataset.sources() {
        let uri = &source.mount_point;
        entries.insert(address(uri, &server(uri, &source.options, &source.encrypt_options)), ("source", None));
    }
    entries.iter().map(|(address, &(kind, version))| address_row(&dataset.metadata, address, kind, version)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_source_has_the_account_of_its_options() {
        let source = json!({ "mountPoint": "azblob://one/trips", "options": { "account_name": "acct" } });
        let dataset: Dataset = serde_json::from_value(json!({ "spec": { "mounts": [source] } })).unwrap();
        let reported = Address::new("wasbs://one@acct.blob.core.windows.net/trips", "");
        let expected = address_row(&dataset.metadata, &reported, "source", None);
        assert_eq!(of_dataset(&dataset, &DatasetStatus::default()), [expected]);
    }
}
