//! Remembers which locations reject wrong checksums, so that the passes of a sync do not each send a probe.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::TransferError;

/// The server behind an address may be replaced.
const VALIDITY: Duration = Duration::from_hours(1);

static PASSED: Mutex<BTreeMap<String, Instant>> = Mutex::new(BTreeMap::new());

/// Whether the store at the URL `location` rejects an upload whose checksum is wrong, which `probe` finds out.
pub(super) async fn remembered(
    location: String,
    probe: impl Future<Output = Result<bool, TransferError>>,
) -> Result<bool, TransferError> {
    let passed = || PASSED.lock().unwrap_or_else(PoisonError::into_inner);
    passed().retain(|_, time| time.elapsed() < VALIDITY);
    if passed().contains_key(&location) {
        return Ok(true);
    }
    let rejects = probe.await?;
    passed().extend(rejects.then(|| (location, Instant::now())));
    Ok(rejects)
}
