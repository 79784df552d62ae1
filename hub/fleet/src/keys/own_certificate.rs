//! The hub's own certificate: issued locally from the shared CA, and renewed at half its lifetime or when the CA
//! changes.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use fluvial_certs::authority::{Authority, SubjectAltName};
use fluvial_certs::bundle::Bundle;
use fluvial_certs::identity::{Identity, Verified};
use fluvial_certs::keys::KeyPair;
use fluvial_certs::reload::Reloadable;
use fluvial_certs::renewal::{Due, due};
use fluvial_hub_core::clock::SharedClock;
use futures::future::BoxFuture;
use jiff::{SignedDuration, Timestamp};

use crate::address::server_names;
use crate::data_dir::{DataDirectory, HubRecord};
use crate::error::RunError;
use crate::keys::{Keys, Trust};

/// The longest sleep between checks. It is short because after a suspend or a clock jump, an expired certificate blocks
/// connections until the next check.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Pause after a renewal that failed, for example because the disk is full.
const RETRY: Duration = Duration::from_secs(60);
/// The jitter used at startup and by `refresh`. It puts the renewal time in the middle of the renewal window.
const FIXED_JITTER: f64 = 0.5;

/// Generates and saves a key and certificate for the hub in `record`, and returns them with the trusted CA
/// `certificates`. The certificate covers the hub's advertised address and `more_names`.
pub fn issue(
    data_dir: &DataDirectory,
    authority: &Authority,
    certificates: &str,
    (record, more_names): (&HubRecord, &[SubjectAltName]),
    now: Timestamp,
    lifetime: Duration,
) -> Result<Bundle, RunError> {
    let key = KeyPair::generate().map_err(RunError::Key)?;
    let identity = Identity::Hub { id: record.node_id };
    let mut names = [&server_names(&record.advertise)[..], more_names].concat();
    names.sort();
    names.dedup();
    let leaf = authority.issue_for_key(&key, &identity, &names, now, lifetime).map_err(RunError::Issue)?;
    // A crash between the writes leaves a mismatched pair, which the next start replaces.
    data_dir.write_key(&key)?;
    data_dir.write_certificate(&leaf.cert_pem)?;
    Bundle::new(&leaf.cert_pem, &key, certificates)
        .map_err(|error| RunError::Reply(format!("this hub's certificate: {error}")))
}

/// The certificate that the hub currently uses for its connections.
pub struct OwnCertificate {
    data_dir: DataDirectory,
    keys: Arc<Keys>,
    record: HubRecord,
    more_names: Vec<SubjectAltName>,
    clock: SharedClock,
    lifetime: Duration,
    credentials: Arc<Reloadable>,
    /// Held while the certificate and key files are changed.
    disk_lock: Mutex<()>,
}

impl OwnCertificate {
    /// Loads the saved certificate, or issues a new certificate if renewal is due. With `more_names` it always issues
    /// one, because those names may have changed.
    pub fn open(
        data_dir: DataDirectory,
        keys: Arc<Keys>,
        record: HubRecord,
        more_names: Vec<SubjectAltName>,
        clock: SharedClock,
        lifetime: Duration,
    ) -> Result<Self, RunError> {
        let trust = keys.trust();
        let subject = (&record, &more_names[..]);
        let bundle = if more_names.is_empty() {
            load_or_issue(&data_dir, &trust, subject, clock.now(), lifetime, FIXED_JITTER)?
        } else {
            issue(&data_dir, &trust.issuing, &trust.certificates, subject, clock.now(), lifetime)?
        };
        let credentials = Arc::new(Reloadable::for_hub(bundle, keys.trust_domain().clone()).map_err(RunError::Tls)?);
        Ok(Self { data_dir, keys, record, more_names, clock, lifetime, credentials, disk_lock: Mutex::default() })
    }

    /// The TLS credentials for connections.
    pub fn credentials(&self) -> Arc<Reloadable> {
        self.credentials.clone()
    }

    /// The lifetime of certificates issued by this hub.
    pub fn lifetime(&self) -> Duration {
        self.lifetime
    }

    /// Updates the certificate and roots to match the active CA.
    ///
    /// # Errors
    /// If a certificate that is due cannot be issued or saved. The old certificate then stays in use.
    pub fn refresh(&self) -> Result<(), RunError> {
        self.renew_if_due(FIXED_JITTER)
    }

    /// Renews the saved certificate if it is due, and makes new connections use the current certificate and roots.
    /// `jitter`, from 0 to 1, chooses the time within the renewal window.
    fn renew_if_due(&self, jitter: f64) -> Result<(), RunError> {
        let _guard = self.disk_lock.locked();
        let subject = (&self.record, &self.more_names[..]);
        let bundle =
            load_or_issue(&self.data_dir, &self.keys.trust(), subject, self.clock.now(), self.lifetime, jitter)?;
        let current = self.credentials.current();
        if bundle.chain() != current.bundle.chain() || bundle.roots() != current.bundle.roots() {
            let generation = self.credentials.replace(bundle).map_err(RunError::Tls)?;
            tracing::info!(generation, "the hub's certificate was renewed, or its roots changed");
        }
        Ok(())
    }

    /// Renews the certificate whenever it is due. Never returns.
    pub fn run_renewal(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut ca_changes = self.keys.changed();
            let mut jitter: f64 = rand::random();
            loop {
                let verified = self.credentials.current().bundle.verified(self.keys.trust_domain());
                let wait = match verified.map(|leaf| own_due(&leaf, self.clock.now(), jitter)) {
                    Ok(Due::In(wait)) => wait.min(POLL_INTERVAL),
                    Ok(Due::Now) | Err(_) => Duration::ZERO,
                };
                // Attempt a renewal only if it is due (`wait` is zero) or the CA has changed.
                tokio::select! {
                    () = tokio::time::sleep(wait), if !wait.is_zero() => continue,
                    Ok(()) = ca_changes.changed(), if !wait.is_zero() => {}
                    else => {}
                }
                match self.renew_if_due(jitter) {
                    Ok(()) => jitter = rand::random(),
                    Err(error) => {
                        tracing::error!(
                            error = &error as &dyn std::error::Error,
                            "failed to renew the hub's certificate"
                        );
                        tokio::time::sleep(RETRY).await;
                    }
                }
            }
        })
    }
}

/// Returns when the hub's certificate is due for renewal. A certificate that is not valid yet was issued while the
/// clock was ahead, so it is due immediately.
fn own_due(leaf: &Verified, now: Timestamp, jitter: f64) -> Due {
    if now < leaf.not_before { Due::Now } else { due(leaf.issued_at, leaf.not_after, now, jitter) }
}

/// Returns the saved certificate if it is still good, and otherwise issues and saves a new one.
///
/// A good certificate comes from the active CA, names this hub, expires within `lifetime`, and is not due for renewal.
/// `jitter`, from 0 to 1, chooses the time within the renewal window.
fn load_or_issue(
    data_dir: &DataDirectory,
    Trust { issuing, certificates }: &Trust,
    subject: (&HubRecord, &[SubjectAltName]),
    now: Timestamp,
    lifetime: Duration,
    jitter: f64,
) -> Result<Bundle, RunError> {
    let (record, _) = subject;
    let max_lifetime = SignedDuration::try_from(lifetime).unwrap_or(SignedDuration::MAX);
    let saved_bundle = data_dir.leaf().ok().and_then(|(leaf, key)| Bundle::new(&leaf, &key, certificates).ok());
    let good_bundle = saved_bundle.filter(|bundle| {
        bundle.issuer() == Some(issuing.spki_pin())
            && bundle.verified(issuing.trust_domain()).is_ok_and(|verified| {
                let is_ours = verified.identity == Identity::Hub { id: record.node_id };
                let is_within_lifetime = verified.not_after.duration_since(now) <= max_lifetime;
                is_ours && is_within_lifetime && own_due(&verified, now, jitter) != Due::Now
            })
    });
    good_bundle.map_or_else(|| issue(data_dir, issuing, certificates, subject, now, lifetime), Ok)
}
