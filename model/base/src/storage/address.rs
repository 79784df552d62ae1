//! Addresses: the one spelling of a location or a table's name, by which the catalog finds its dataset.
//!
//! An address is coarser than a [`Place`]. Programs that report lineage name a bucket without its server, so the server
//! is no part of it.

use crate::storage::backends::{self, AZURE_DOMAIN, Backend};
use crate::storage::place::{Place, StoreKind};

/// The servers whose names have a port in OpenLineage: the scheme, other spellings of it, and the default port. Hive is
/// absent, because its names have the port of either the server or the metastore.
const SERVERS: &[(&str, &[&str], u16)] = &[
    ("cassandra", &[], 9042),
    ("crate", &[], 4200),
    ("db2", &[], 50000),
    ("kafka", &[], 9092),
    ("milvus", &[], 19530),
    ("mssql", &["sqlserver"], 1433),
    ("mysql", &["mariadb"], 3306),
    ("oceanbase", &[], 2881),
    ("oracle", &[], 1521),
    ("postgres", &["postgresql"], 5432),
    ("redshift", &[], 5439),
    ("teradata", &[], 1025),
    ("trino", &[], 8080),
];

/// A URI or a table's name, without the differences that do not matter.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    /// It ends with a slash, so one address contains another if its key is a prefix of the other's.
    pub key: String,
    /// The storage account of an Azure container, if it is known.
    pub account: Option<String>,
    /// Whether it lies in a store that Fluvial reads. Otherwise it is only a name, such as that of a warehouse's table.
    pub is_storage: bool,
}

impl Address {
    /// Normalises a URI whose login is absent or masked. `server` is the one that its options select, or empty.
    pub fn new(uri: &str, server: &str) -> Self {
        let uri = uri.replacen("://…@", "://", 1);
        let Some((backend, rest)) = uri.split_once("://").and_then(|(scheme, rest)| Some((backend(scheme)?, rest)))
        else {
            // Warehouses fold names to upper or to lower case, and their clients may quote them.
            let name = uri.trim_end_matches('/').replace(['"', '`'], "").to_lowercase();
            let key = server_key(&name).unwrap_or_else(|| format!("{name}/"));
            return Self { key, account: None, is_storage: false };
        };
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let place = Place::new(&format!("{}://{authority}", backend.scheme), server);
        let account = place.as_ref().and_then(|place| place.server.strip_suffix(AZURE_DOMAIN)).map(str::to_owned);
        let top = match place {
            Some(place) if place.kind == StoreKind::Sftp => place.server,
            Some(place) => place.bucket,
            None => authority.to_ascii_lowercase(),
        };
        Self { key: format!("{}://{top}/{}", backend.scheme, directory(path)), account, is_storage: true }
    }

    /// The keys of this address and of all that contain it, from the innermost to the outermost.
    pub fn enclosing_keys(&self) -> impl Iterator<Item = &str> {
        self.key.rmatch_indices('/').map(|(slash, _)| &self.key[..=slash])
    }
}

/// The key of a lower-case name in one of [`SERVERS`], with OpenLineage's scheme and with a port.
fn server_key(name: &str) -> Option<String> {
    let (given, rest) = name.split_once("://")?;
    let (scheme, _, port) = SERVERS.iter().find(|(scheme, others, _)| *scheme == given || others.contains(&given))?;
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    // An IPv6 address has colons of its own, and ends with a bracket.
    let has_port = authority.contains(':') && !authority.ends_with(']');
    let added_port = if has_port { String::new() } else { format!(":{port}") };
    Some(format!("{scheme}://{authority}{added_port}{path}/"))
}

/// The backend that a scheme stands for, in Fluvial or in Hadoop. All schemes of one store give the same backend.
fn backend(scheme: &str) -> Option<&'static Backend> {
    let scheme = scheme.to_ascii_lowercase();
    let has_scheme = |backend: &&Backend| backend.store.is_some_and(|store| store.engine_schemes.contains(&&*scheme));
    backends::ALL.iter().find(has_scheme).or_else(|| backends::find(&scheme))
}

/// Resolves `.`, `..` and repeated slashes in a path, and ends each name that remains with a slash.
fn directory(path: &str) -> String {
    let mut names = Vec::new();
    for name in path.split('/') {
        match name {
            "" | "." => {}
            ".." => _ = names.pop(),
            name => names.push(name),
        }
    }
    names.into_iter().flat_map(|name| [name, "/"]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_spellings_of_a_place_have_one_key() {
        for (key, spellings) in [
            ("s3://lake/Trips/", "s3://lake/Trips s3a://lake/Trips/ S3N://lake//Trips minio://…@lake/a/../Trips/."),
            ("s3://lake/", "s3://lake s3://lake/ s3://lake/../.."),
            ("gs://lake/trips/", "gs://lake/trips gcs://lake/trips"),
            ("cos://lake/", "cos://lake cosn://lake"),
            ("azblob://one/a/", "az://one/a abfss://one@x.dfs.core.windows.net/a wasb://one@x.blob.core.windows.net/a"),
            ("file:///data/", "file:///data local:///data/ file://localhost/data"),
            ("file:///", "file:///"),
            ("sftp://host/srv/", "sftp://ann@Host:22/srv sftp://host/srv"),
            ("https://example.org/Set/", "https://Example.org/Set https://example.org/Set/"),
            ("postgres://db:5432/a.b/", "postgres://db/a.b postgresql://db/a.b PostgreSQL://…@DB:5432/a.b/"),
            ("postgres://db:5433/a.b/", "postgres://db:5433/a.b postgresql://db:5433/a.b"),
            ("postgres://[::1]:5432/", "postgres://[::1] postgresql://[::1]:5432/"),
            ("mysql://db:3306/a.b/", "mysql://db/a.b mysql://db:3306/a.b mariadb://db/a.b"),
            ("mssql://db:1433/a.b/", "mssql://db/a.b sqlserver://db:1433/a.b"),
            ("snowflake://org/shop.orders/", r#"snowflake://ORG/SHOP.ORDERS snowflake://…@org/"shop"."orders""#),
        ] {
            for spelling in spellings.split(' ') {
                assert_eq!(Address::new(spelling, "").key, key, "{spelling}");
            }
        }
    }

    #[test]
    fn an_azure_account_comes_from_the_uri_or_the_options() {
        for (uri, server, account) in [
            ("abfss://one@Acct.dfs.core.windows.net/a", "", Some("acct")),
            ("wasbs://one@acct.blob.core.windows.net/a", "", Some("acct")),
            ("azblob://one/a", "acct.blob.core.windows.net", Some("acct")),
            ("azblob://one/a", "127.0.0.1:10000/acct", None),
        ] {
            assert_eq!(Address::new(uri, server).account.as_deref(), account, "{uri}");
        }
    }
}
