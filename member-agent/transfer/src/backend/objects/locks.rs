//! Reads and sets the retention dates and legal holds of S3's Object Lock.

use std::sync::atomic::Ordering;

use fluvial_base::manifest::RelativePath;
use http::Method;
use jiff::Timestamp;

use super::Objects;
use super::dialects::S3_NAMESPACE;
use super::s3::response::class_of;
use super::types::Object;
use crate::TransferError;
use crate::backend::Tag;

/// The mode of a retention that nobody can shorten.
const COMPLIANCE: &str = "COMPLIANCE";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Retention {
    pub(crate) mode: String,
    pub(crate) until: Timestamp,
}

/// What keeps a version of an object from being deleted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Locks {
    pub(crate) retention: Option<Retention>,
    pub(crate) has_legal_hold: bool,
}

impl Locks {
    /// The locks that a copy with the locks `present` lacks. A retention that has ended is not needed, and one that is at
    /// least as long and as strict is left as it is.
    pub(crate) fn missing_in(&self, present: &Self, now: Timestamp) -> Self {
        let is_covered = |wanted: &Retention| {
            present.retention.as_ref().is_some_and(|has| {
                has.until.as_second() >= wanted.until.as_second() && (has.mode == wanted.mode || has.mode == COMPLIANCE)
            })
        };
        Self {
            retention: self.retention.clone().filter(|wanted| wanted.until > now && !is_covered(wanted)),
            has_legal_hold: self.has_legal_hold && !present.has_legal_hold,
        }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.retention.is_none() && !self.has_legal_hold
    }
}

/// The current version of an object.
pub(crate) struct Version {
    pub(crate) tag: Tag,
    /// The store's id of the version; empty in a bucket without versions.
    id: String,
    pub(crate) storage_class: Option<String>,
    pub(crate) locks: Locks,
}

impl Objects {
    /// Whether a listed object had another storage class than the standard one.
    pub(crate) fn has_listed_classes(&self) -> bool {
        self.has_classes.load(Ordering::Relaxed)
    }

    pub(crate) fn keeps_classes(&self) -> bool {
        self.client.options.keeps_classes
    }

    /// Whether Object Lock is enabled in the bucket; `None` if the store does not say.
    pub(crate) async fn has_object_lock(&self) -> Option<bool> {
        self.service.settings().await.object_lock
    }

    /// Fails if the credentials may not read an object's locks. S3 would then leave them out of its responses to
    /// [`Self::current_version`], without an error.
    pub(crate) async fn require_lock_access(&self, path: &RelativePath) -> Result<(), TransferError> {
        let key = self.key_to_read(path).await?;
        for (op, query) in [("read the retention of", "retention"), ("read the legal hold of", "legal-hold")] {
            match self.client.request(op, Method::GET, &key).flag(query).send().await {
                // The object or the bucket has no such lock.
                Ok(_) | Err(TransferError::NotFound { .. } | TransferError::Server { status: 400 | 404, .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    pub(crate) async fn current_version(&self, path: &RelativePath) -> Result<Version, TransferError> {
        let key = self.key_to_read(path).await?;
        let request = self.client.request("read the locks of", Method::HEAD, &key).encrypted();
        let reply = request.read().await?;
        let retention =
            match (reply.header("x-amz-object-lock-mode"), reply.header("x-amz-object-lock-retain-until-date")) {
                (Some(mode), Some(until)) if !mode.is_empty() => {
                    let mode = mode.to_ascii_uppercase();
                    let until = until.parse().ok().filter(|_| [COMPLIANCE, "GOVERNANCE"].contains(&mode.as_str()));
                    Some(Retention {
                        mode,
                        until: until.ok_or_else(|| request.malformed("an unknown kind of retention"))?,
                    })
                }
                _ => None,
            };
        let has_legal_hold =
            reply.header("x-amz-object-lock-legal-hold").is_some_and(|it| it.eq_ignore_ascii_case("ON"));
        Ok(Version {
            tag: Object::from_headers(&key, &reply, self.dialect).tag(),
            id: reply.header("x-amz-version-id").unwrap_or_default().to_owned(),
            storage_class: class_of(&reply),
            locks: Locks { retention, has_legal_hold },
        })
    }

    /// Adds locks to exactly this version of an object.
    pub(crate) async fn lock(
        &self,
        path: &RelativePath,
        version: &Version,
        locks: &Locks,
    ) -> Result<(), TransferError> {
        let retention = locks.retention.as_ref().map(|Retention { mode, until }| {
            let fields = format!("<Mode>{mode}</Mode><RetainUntilDate>{until}</RetainUntilDate>");
            ("retention", format!("<Retention{S3_NAMESPACE}>{fields}</Retention>"))
        });
        let hold = ("legal-hold", format!("<LegalHold{S3_NAMESPACE}><Status>ON</Status></LegalHold>"));
        let key = self.key(path);
        for (query, document) in retention.into_iter().chain(locks.has_legal_hold.then_some(hold)) {
            let request = self.client.request("lock", Method::PUT, &key).flag(query).query("versionId", &version.id);
            request.header("content-type", "application/xml").document(document).send().await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Promise: sync/locks
    #[test]
    fn a_lock_is_added_or_strengthened_but_never_weakened() {
        let time = |second| Timestamp::from_second(second).unwrap();
        let until = |mode: &str, second| Locks {
            retention: Some(Retention { mode: mode.to_owned(), until: time(second) }),
            has_legal_hold: false,
        };
        let held = Locks { retention: None, has_legal_hold: true };
        for (wanted, present, is_set) in [
            (until("GOVERNANCE", 20), Locks::default(), true),
            (until("GOVERNANCE", 10), Locks::default(), false),
            (until("GOVERNANCE", 20), until("GOVERNANCE", 19), true),
            (until("GOVERNANCE", 20), until("GOVERNANCE", 30), false),
            (until("GOVERNANCE", 20), until(COMPLIANCE, 20), false),
            (until(COMPLIANCE, 20), until("GOVERNANCE", 20), true),
            (held.clone(), until(COMPLIANCE, 20), true),
            (held.clone(), held.clone(), false),
            (Locks::default(), held, false),
        ] {
            let expected = if is_set { wanted.clone() } else { Locks::default() };
            assert_eq!(wanted.missing_in(&present, time(10)), expected, "{wanted:?} on {present:?}");
        }
    }
}
