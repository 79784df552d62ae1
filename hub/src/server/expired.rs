//! Restricts an expired certificate to one use: renewing itself within the grace period. The same applies to a
//! certificate that is not valid yet because it was issued while a clock was ahead.

use std::time::Duration;

use axum::http::StatusCode;
use fluvial_certs::identity::Verified;
use jiff::{SignedDuration, Timestamp};
use thiserror::Error;

/// The only methods that accept an expired certificate. Their access rules and the deny list still apply.
const RENEWALS: [&str; 2] = ["/fluvial.v1.AgentService/Renew", "/fluvial.v1.NodeService/RenewNode"];

/// Why a request with an expired certificate is refused.
#[derive(Debug, Error)]
pub(super) enum Expired {
    #[error("the certificate of {identity} expired at {at} and is valid only for renewal")]
    RenewFirst { identity: String, at: Timestamp },
    #[error(
        "the certificate of {identity} is valid only from {from} by this hub's clock, and until then only for renewal"
    )]
    NotYetValid { identity: String, from: Timestamp },
    #[error(
        "the certificate of {identity} expired at {at}, longer ago than this hub's --certificate-grace-period \
         ({grace:#}): join again"
    )]
    TooLate { identity: String, at: Timestamp, grace: SignedDuration },
    #[error("the certificate of {identity} expired at {at}: connect again with a new one")]
    NotRenewable { identity: String, at: Timestamp },
}

impl Expired {
    pub(super) fn code(&self) -> StatusCode {
        match self {
            // Use 503, which agents retry quickly. They take 401 to mean that an administrator must act.
            Self::RenewFirst { .. } | Self::NotYetValid { .. } => StatusCode::SERVICE_UNAVAILABLE,
            Self::TooLate { .. } | Self::NotRenewable { .. } => StatusCode::UNAUTHORIZED,
        }
    }
}

/// Decides whether the holder of the expired certificate `leaf` may call `path`.
pub(super) fn check(leaf: &Verified, path: &str, now: Timestamp, grace: Duration) -> Result<(), Expired> {
    let identity = leaf.identity.path();
    let at = leaf.not_after;
    let grace = SignedDuration::try_from(grace).unwrap_or(SignedDuration::MAX);
    if !leaf.identity.has_grace_period() {
        Err(Expired::NotRenewable { identity, at })
    } else if now.duration_since(at) > grace {
        Err(Expired::TooLate { identity, at, grace })
    } else if RENEWALS.contains(&path) {
        Ok(())
    } else if now < leaf.not_before {
        Err(Expired::NotYetValid { identity, from: leaf.not_before })
    } else {
        Err(Expired::RenewFirst { identity, at })
    }
}
