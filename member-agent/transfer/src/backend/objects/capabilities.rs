//! Store capabilities: the differences between Azure, OSS and GCS, as data.

use opendal::Metadata;

use crate::backend::types::PartLimits;

/// A store's capabilities and conventions.
pub(super) struct StoreCapabilities {
    pub(super) version: Version,
    /// Whether an ETag that is shaped like an MD5 is derived from the contents.
    pub(super) md5_etags: bool,
    /// Metadata: octal permission bits.
    pub(super) mode: &'static str,
    /// Metadata: `symlink` on an object that holds the target of a link.
    pub(super) kind: &'static str,
    /// Metadata: `true` on an empty object that stands for a directory, as in Azure's hierarchical namespace.
    pub(super) directory: Option<&'static str>,
    pub(super) parts: PartLimits,
    /// Maximum listing page size.
    pub(super) page: usize,
    /// Why a key cannot be written, if it cannot.
    pub(super) refuses: fn(&str) -> Option<&'static str>,
}

/// The attribute that identifies an object version.
pub(super) enum Version {
    ETag,
    Generation,
}

impl StoreCapabilities {
    /// The object's version, if the store reported one.
    pub(super) fn version_of<'a>(&self, metadata: &'a Metadata) -> Option<&'a str> {
        let version = match self.version {
            Version::ETag => metadata.etag(),
            Version::Generation => metadata.version(),
        };
        version.filter(|version| !version.is_empty())
    }
}
