//! ⑥ The backing of a volume: the native cache, the dataset's sources or an external engine.

use fluvial_model::engines;
use fluvial_model::engines::definition::Access;
use fluvial_model::protocol::desired::{CacheWork, Endpoint, PinnedVersion};
use serde::{Deserialize, Serialize};

/// What a volume reads from. This is fixed while the volume is staged, because a running pod cannot move to another
/// mount.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Backing {
    /// The native cache or, if the volume is writable, the sources.
    #[default]
    Native,
    /// The native cache, whose source is an engine's mount.
    Cached,
    /// An engine's mount.
    Forwarded,
    /// The directory with an engine's socket.
    Socket,
}

impl Backing {
    /// The backing of a volume of a fixed version. External engines have no versions, so it is always the native cache,
    /// which may use an engine's mount as its source.
    pub(super) fn of_version(version: &PinnedVersion) -> Self {
        if version.sources.iter().any(|source| source.uri.is_engine()) { Self::Cached } else { Self::Native }
    }

    /// The backing of a volume that follows the current version, depending on whether an external engine serves the
    /// dataset or is one of its sources.
    pub(super) fn of(work: &CacheWork, writable: bool) -> Self {
        let has_engine = |endpoints: &[Endpoint]| endpoints.iter().any(|endpoint| endpoint.uri.is_engine());
        match work.external.as_ref().and_then(|external| engines::definition(&external.engine)) {
            Some(engine) if engine.access == Access::Socket => Self::Socket,
            Some(_) => Self::Forwarded,
            None if writable && has_engine(&work.write_targets) => Self::Forwarded,
            None if has_engine(&work.sources) => Self::Cached,
            None => Self::Native,
        }
    }
}
