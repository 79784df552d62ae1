//! Decides whether a mount begins while its dataset's first scan runs.
//!
//! It does only if every source can be listed and one of them is large. So a mistyped bucket or a refused key mounts
//! nothing, and the mount of a small dataset always has a version, however slow its scan is.

use std::time::Duration;

use fluvial_stores::access::location::Access;
use fluvial_stores::backend::objects::Objects;
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use fluvial_transfer::records::listing::top_mode;

/// The pause after a source has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Waits until the mount may begin, and returns the mode of its top directory if the sources record one. Otherwise it
/// never returns: the end of the scan replaces the assignment, and the scan reports what is wrong with the sources.
pub(super) async fn until_mountable(sources: &[OpenMount]) -> Option<u32> {
    loop {
        match tokio::try_join!(is_large(sources), top_mode(sources)) {
            Ok((true, mode)) => return mode,
            Ok((false, _)) => return std::future::pending().await,
            Err(error) => tracing::debug!(%error, "a mount waits for the first scan"),
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Whether all sources are buckets, and one takes several requests to list. Fails if one cannot be listed.
async fn is_large(sources: &[OpenMount]) -> Result<bool, TransferError> {
    let mut has_large_source = false;
    for source in sources {
        let Some(objects) = Objects::behind(&*source.backend) else { return Ok(false) };
        if objects.has_several_pages().await? {
            has_large_source = true;
        } else if sources.len() > 1 {
            source.backend.probe(Access::Read).await?;
        }
    }
    Ok(has_large_source)
}
