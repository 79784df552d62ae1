//! Remembers which locations reject wrong checksums, so that the passes of a sync do not each send a probe.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::S3Backend;
use crate::TransferError;

/// The server behind an address may be replaced.
const VALIDITY: Duration = Duration::from_hours(1);

static PASSED: Mutex<BTreeMap<String, Instant>> = Mutex::new(BTreeMap::new());

impl S3Backend {
    /// Whether the store rejects an upload whose checksum is wrong.
    pub(super) async fn probe_checksums(&self) -> Result<bool, TransferError> {
        let passed = || PASSED.lock().unwrap_or_else(PoisonError::into_inner);
        let location = format!("{}{}", self.client.sender.bucket().base_url(), self.prefix);
        passed().retain(|_, time| time.elapsed() < VALIDITY);
        if passed().contains_key(&location) {
            return Ok(true);
        }
        let rejects = self.client.refuses_wrong_sums(&self.probe_key()).await?;
        passed().extend(rejects.then(|| (location, Instant::now())));
        Ok(rejects)
    }
}
