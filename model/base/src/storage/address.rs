//! Addresses: the one spelling of a location or a table's name, by which the catalog finds its dataset.
//!
//! An address is coarser than a [`Place`]. Programs that report lineage name a bucket without its server, so the server
//! is no part of it.

use crate::storage::backends::{self, AZURE_DOMAIN, Backend};
use crate::storage::place::{Place, StoreKind};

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
            return Self { key: format!("{name}/"), account: None, is_storage: false };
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
