//! Opens a location: constructs the backend for each row of [`backends`].

// Add a storage backend:
//
// Follow `hf://` for a source, `sftp://` for a Storage, or `cos://` for an S3-compatible cloud, which needs only the
// first step and the last.
//
// 1. Add a row to `model/base/src/storage/backends/table.rs`, and the scheme to `_SCHEMES` in
//    `sdk/python/src/fluvial/_specs.py`. Without it, Python takes a mistyped URI for a folder. A new cloud goes into
//    `providers.rs` beside the table, and its names of permissions into
//    `member-agent/transfer/src/inspect/check/calls.rs`.
// 2. Implement it in `member-agent/stores/src/backend/`, and construct it in this file. The header of
//    `member-agent/stores/src/backend.rs` says which trait to implement, and which rules to follow.
// 3. If its cloud signs requests in its own way, follow the header of `member-agent/stores/src/access/credentials.rs`.
//    Two of those steps keep users away from the agent's identity, and the compiler checks neither.
// 4. Add it to `member-agent/transfer/tests/contract/runs.rs`, with the real server if the test bed can install it.
//    Otherwise write a stand-in in `member-agent/transfer/tests/support/`, and name the documentation that it follows.
//    Run `./test backends contract::`, and `./test s3-servers` after a change to the S3 client.
// 5. Document it in `docs/reference/backends.md` and `docs/reference/credentials.md`.
//
// Four features are optional for each scheme: other engines' option names (`model/kinds/src/sources/dialect.rs`),
// change notifications (`model/src/datasets/notification.rs`), keys from the user's variables
// (`model/src/locations/access/environment.rs`), and the URI for query engines
// (`member-agent/src/reconciler/work/copying/tables.rs`).

use std::sync::Arc;

use fluvial_base::manifest::path::RelativePath;
use fluvial_base::storage::backends::{self, Api, Authority};
use futures::FutureExt as _;
use futures::future::BoxFuture;

use crate::access::location::{Access, Location, SourceMount};
use crate::access::protected::{Protected, REASON, real_path};
use crate::backend::hf::HuggingFace;
use crate::backend::local::LocalBackend;
use crate::backend::objects::Objects;
use crate::backend::readonly::ReadOnly;
use crate::backend::sftp::Sftp;
use crate::backend::web::Web;
use crate::backend::webhdfs::WebHdfs;
use crate::backend::{Reader, StorageBackend, raw_keys};
use crate::error::TransferError;

/// Checks that a location is usable.
///
/// # Errors
/// The most specific error that the backend gives: not found, refused, read-only, no such bucket, unreachable.
pub fn probe<'a>(location: &'a Location, access: Access) -> BoxFuture<'a, Result<(), TransferError>> {
    async move { location.open_reader()?.probe(access).await }.boxed()
}

/// Creates a location's bucket if the store says that it does not exist. Keys that may not create buckets therefore
/// still work with one that exists.
///
/// # Errors
/// If the bucket is missing and cannot be created. Other problems are left to the next use of the location.
pub async fn create_bucket(location: &Location) -> Result<(), TransferError> {
    let backend = location.open_reader()?;
    let is_missing = matches!(backend.probe(Access::Read).await, Err(TransferError::NoSuchBucket { .. }));
    match backend.as_bucket() {
        Some(bucket) if is_missing => bucket.create().await,
        _ => Ok(()),
    }
}

/// An opened backend and its path in the dataset.
#[derive(Clone)]
pub struct OpenMount {
    /// The path in the dataset at which the backend's tree appears.
    pub path: RelativePath,
    /// The backend that has the files.
    pub backend: Arc<dyn Reader>,
}

impl OpenMount {
    /// Converts a path in the dataset to the path within this mount's backend. Other paths are returned unchanged.
    pub fn below(&self, path: &RelativePath) -> RelativePath {
        let below = path.strip_prefix(&self.path).or_else(|| raw_keys::unmounted(&self.path, path));
        below.unwrap_or_else(|| path.clone())
    }
}

impl std::fmt::Debug for OpenMount {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OpenMount").field("path", &self.path).field("place", &self.backend.name()).finish()
    }
}

impl SourceMount {
    /// Opens the backend without contacting it.
    pub fn open(&self) -> Result<OpenMount, TransferError> {
        if let Some(objects) = self.location.open_objects()? {
            return Ok(OpenMount { path: self.path.clone(), backend: Arc::new(objects.or_single_object()) });
        }
        let backend: Arc<dyn Reader> = match self.location.split()? {
            ("file", rest) if self.location.selection.is_folder_copy => {
                Arc::new(LocalBackend::open(&self.location, rest)?.skipping(true))
            }
            ("file", rest) => Arc::new(LocalBackend::open(&self.location, rest)?.with_acls(true)),
            ("sftp", rest) => Arc::new(Sftp::source(&self.location, rest)?),
            _ => self.location.open_reader()?,
        };
        Ok(OpenMount { path: self.path.clone(), backend })
    }
}

impl Location {
    /// Refuses unknown options, and a URI or an endpoint with the address of a cloud's metadata service.
    fn check(&self) -> Result<(), TransferError> {
        self.check_options().map_err(|why| self.bad(why))?;
        let mut servers = self.option("endpoint").into_iter().chain([self.uri.as_str()]);
        servers.try_for_each(crate::access::metadata_services::check).map_err(|why| self.bad(why))
    }

    /// Opens any backend for reading, without contacting it.
    pub fn open_reader(&self) -> Result<Arc<dyn Reader>, TransferError> {
        self.check()?;
        match self.split()? {
            ("hf", rest) => Ok(Arc::new(ReadOnly(HuggingFace::new(self, rest)?))),
            ("webhdfs", rest) => Ok(Arc::new(ReadOnly(WebHdfs::new(self, rest)?))),
            ("http" | "https", _) => Ok(Arc::new(ReadOnly(Web::new(self)?))),
            _ => Ok(self.open()?),
        }
    }

    /// Opens an object store. `None` for any other backend.
    fn open_objects(&self) -> Result<Option<Objects>, TransferError> {
        let (scheme, rest) = self.split()?;
        let Some(store) = backends::store(scheme) else { return Ok(None) };
        self.check()?;
        Ok(Some(match store.api {
            Api::S3 { .. } => Objects::s3(self, rest)?,
            Api::Oss => Objects::oss(self, rest)?,
            Api::Gcs => Objects::gcs(self, rest)?,
            Api::AzureBlob => Objects::azblob(self, rest)?,
        }))
    }

    /// Opens a backend that can be written, without contacting it.
    ///
    /// # Errors
    /// [`TransferError::UnsupportedScheme`], [`TransferError::ReadOnly`] and [`TransferError::BadLocation`].
    pub fn open(&self) -> Result<Arc<dyn StorageBackend>, TransferError> {
        self.check()?;
        let (scheme, rest) = self.split()?;
        if let Some(objects) = self.open_objects()? {
            return Ok(Arc::new(objects));
        }
        match scheme {
            "file" => Ok(Arc::new(LocalBackend::open(self, rest)?)),
            "sftp" => Ok(Arc::new(Sftp::open(self, rest)?)),
            "hf" | "webhdfs" | "http" | "https" => {
                Err(TransferError::ReadOnly { op: "write", backend: self.redacted(), path: String::new() })
            }
            _ => Err(TransferError::UnsupportedScheme {
                scheme: scheme.to_owned(),
                supported: backends::schemes(|backend| !matches!(backend.authority, Authority::Claim)),
            }),
        }
    }

    /// Opens the backend as a copy target, invisible until [`StorageBackend::commit`].
    ///
    /// If folder access is restricted, a local directory that overlaps a closed (protected) path is refused.
    pub fn open_target(&self) -> Result<Arc<dyn StorageBackend>, TransferError> {
        match self.split()? {
            ("file", rest) => {
                let directory = self.directory(rest)?;
                let target = LocalBackend::target(directory.clone(), &self.context)?;
                if !self.selection.folder_access.is_unrestricted()
                    && Protected::closed().overlap(&real_path(&directory)).is_some()
                {
                    return Err(
                        self.bad(format!("a copy needs a directory of its own, but overlaps a closed path: {REASON}"))
                    );
                }
                Ok(Arc::new(target))
            }
            ("sftp", rest) => Ok(Arc::new(Sftp::target(self, rest)?)),
            _ => self.open(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Location;

    // An agent's check of a source and its endpoint refuses the address of a cloud's metadata service in any spelling,
    // also among the addresses of a host name.
    /// Only text is judged here: no backend is opened, and nothing is resolved or dialled.
    #[test]
    fn the_check_of_a_location_covers_its_uri_and_its_endpoint() {
        for (server, is_refused) in [("http://169.254.169.254", true), ("http://127.0.0.1:9000", false)] {
            let mut plain = Location::new("s3://bucket");
            plain.options.insert("endpoint".to_owned(), server.to_owned());
            let mut secret = Location::new("s3://bucket");
            secret.secrets.insert("endpoint".to_owned(), server.to_owned().into());
            let refusals = [Location::new(server), plain, secret].map(|location| location.check().is_err());
            assert_eq!(refusals, [is_refused; 3], "{server}");
        }
    }
}
