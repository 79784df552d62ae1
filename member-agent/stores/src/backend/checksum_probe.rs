//! Remembers which locations reject wrong checksums, so that the passes of a sync do not each send a probe.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use fluvial_base::helpers::poison::Locked as _;

use crate::error::TransferError;

/// How long a result is trusted. It expires because the server behind an address may be replaced.
const VALIDITY: Duration = Duration::from_hours(1);

/// For the URL of each location that has rejected a wrong checksum, the time when it did.
#[derive(Default)]
pub(super) struct ChecksumProbes(Mutex<BTreeMap<String, Instant>>);

impl ChecksumProbes {
    /// Whether the store at the URL `location` rejects an upload whose checksum is wrong. Runs `probe` to find out,
    /// unless the store has rejected one recently.
    pub(super) async fn rejects(
        &self,
        location: String,
        probe: impl Future<Output = Result<bool, TransferError>>,
    ) -> Result<bool, TransferError> {
        let rejections = || self.0.locked();
        rejections().retain(|_, time| time.elapsed() < VALIDITY);
        if rejections().contains_key(&location) {
            return Ok(true);
        }
        let rejects = probe.await?;
        if rejects {
            rejections().insert(location, Instant::now());
        }
        Ok(rejects)
    }
}
