//! The API path and poll interval that the hub commands share.

use std::time::Duration;

pub const HUBS: &str = "/apis/fluvial.io/v1alpha1/hubs";
/// The poll interval while waiting for a hub's removal or a key rotation.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);
