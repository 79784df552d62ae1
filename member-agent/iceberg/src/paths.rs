//! Translates a table's absolute paths into paths of the dataset, and those into URIs at the new location.
//!
//! The old location is taken from the table's own metadata, because its writers may have known the source by another
//! name than Fluvial does: another scheme, a link, or a mount point in a container.

use fluvial_base::copies::own_names::RELOCATED_PREFIX;
use fluvial_base::storage::backends::{self, DefaultServer, Store};

use crate::files::{Error, split_name};

/// Splits a URI into the kind of store, the bucket or host, and the names in its path. Different spellings of one
/// location, such as `s3://` and `s3a://`, give the same result.
fn components(uri: &str) -> Vec<&str> {
    let (scheme, rest) = uri.split_once(':').filter(|(scheme, _)| !scheme.contains('/')).unwrap_or(("file", uri));
    let (host, path) = rest.strip_prefix("//").map_or(("", rest), |rest| rest.split_once('/').unwrap_or((rest, "")));
    let has_scheme = |store: &Store| store.engine_schemes.contains(&scheme);
    let store = match backends::ALL.iter().filter_map(|backend| backend.store).find(has_scheme) {
        // This kind of store has several host names for one account, so compare only the account, which comes first.
        Some(Store { engine_schemes, default_server: DefaultServer::OfAccount(_), .. }) => {
            [engine_schemes[0], host.split('.').next().unwrap_or(host)]
        }
        Some(store) => [store.engine_schemes[0], host],
        None if (scheme, host) == ("file", "localhost") => [scheme, ""],
        None => [scheme, host],
    };
    store.into_iter().chain(names(path)).collect()
}

fn names(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|name| !["", "."].contains(name))
}

/// The path of `uri` relative to `root`, however either is spelled. It is empty if they are the same location, and
/// `None` if `uri` is outside `root`.
pub(crate) fn below(root: &str, uri: &str) -> Option<String> {
    Some(components(uri).strip_prefix(&components(root)[..])?.join("/"))
}

pub(crate) struct Mapping<'a> {
    old: Vec<&'a str>,
    /// The directory of the dataset that corresponds to `old`.
    directory: Vec<&'a str>,
    root: String,
}

impl<'a> Mapping<'a> {
    /// Creates the mapping for a table that moved from the URI `old` to `directory` in the dataset at `root`. The
    /// mapping extends to their parent directories, for as long as both have the same names.
    pub(crate) fn new(old: &'a str, directory: &'a str, root: &str) -> Self {
        // Keep the scheme `s3a://` if the table used it, because Hadoop has no file system for `s3://`.
        let root = match root.strip_prefix("s3://") {
            Some(rest) if old.starts_with("s3a://") => format!("s3a://{rest}"),
            _ => root.to_owned(),
        };
        let mut old = components(old);
        let mut directory = names(directory).collect::<Vec<_>>();
        // The first two components are the kind of store and the bucket or host, which always stay.
        while old.len() > 2 && old.last() == directory.last() {
            old.pop();
            directory.pop();
        }
        Self { old, directory, root }
    }

    /// Converts a URI below the old or the new location to a path in the dataset.
    pub(crate) fn path(&self, uri: &str) -> Result<String, Error> {
        let all = components(uri);
        let at_old = all.strip_prefix(&self.old[..]);
        let at_new = all.strip_prefix(&components(&self.root)[..]);
        match (at_old, at_new) {
            // If one location lies inside the other, the longer match wins.
            (Some(rest), _) if at_new.is_none_or(|other| rest.len() <= other.len()) => {
                Ok([&self.directory[..], rest].concat().join("/"))
            }
            (_, Some(rest)) => Ok(rest.join("/")),
            _ => Err(Error(format!("it names {uri}, which is outside the source"))),
        }
    }

    /// The URI at the new location of a path in the dataset.
    pub(crate) fn uri(&self, path: &str) -> String {
        if path.is_empty() { self.root.clone() } else { format!("{}/{path}", self.root) }
    }

    /// The URI at the new location that corresponds to `uri`. Fails if `uri` is outside the dataset.
    pub(crate) fn moved(&self, uri: &str) -> Result<String, Error> {
        Ok(self.uri(&self.path(uri)?))
    }

    /// The path at which the rewritten copy of a file is stored, next to the original. Its name contains a hash of the
    /// new location, so that a later move writes files of other names.
    pub(crate) fn rewritten(&self, path: &str) -> String {
        let (directory, name) = split_name(path);
        let mut root_hash = flate2::Crc::new();
        root_hash.update(self.root.as_bytes());
        format!("{directory}{RELOCATED_PREFIX}{:08x}-{name}", root_hash.sum())
    }
}
