//! Reads and sets the retention dates and legal holds of S3's Object Lock.

use fluvial_base::manifest::path::RelativePath;
use http::Method;
use jiff::Timestamp;

use super::Objects;
use super::dialects::S3_NAMESPACE;
use super::s3::listing;
use super::s3::response::class_of;
use super::types::{Object, Page};
use crate::backend::Tag;
use crate::backend::types::is_hidden;
use crate::error::TransferError;

/// The mode of a retention that nobody can shorten.
const COMPLIANCE: &str = "COMPLIANCE";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Retention {
    pub mode: String,
    pub until: Timestamp,
}

/// What keeps a version of an object from being deleted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Locks {
    pub(crate) retention: Option<Retention>,
    pub(crate) has_legal_hold: bool,
}

impl Locks {
    /// The retention, unless it has ended.
    fn retention_at(&self, now: Timestamp) -> Option<&Retention> {
        self.retention.as_ref().filter(|retention| retention.until > now)
    }

    /// Returns the locks to add to a copy that has the locks `present`, so that it is protected at least as well as by
    /// `self`. Two retentions merge into the stricter mode and the later date.
    pub fn missing_in(&self, present: &Self, now: Timestamp) -> Self {
        let retention = match (self.retention_at(now), present.retention_at(now)) {
            (Some(wanted), Some(current)) => {
                let stricter = if wanted.mode == COMPLIANCE { wanted } else { current };
                // Some stores keep only whole seconds.
                let longer = if wanted.until.as_second() > current.until.as_second() { wanted } else { current };
                Some(Retention { mode: stricter.mode.clone(), until: longer.until }).filter(|merged| merged != current)
            }
            (wanted, _) => wanted.cloned(),
        };
        Self { retention, has_legal_hold: self.has_legal_hold && !present.has_legal_hold }
    }

    /// Names these locks for a message; `None` if none is in force.
    pub fn describe(&self, now: Timestamp) -> Option<String> {
        let retention = self
            .retention_at(now)
            .map(|Retention { mode, until }| format!("a retention in {} mode until {until:.0}", mode.to_lowercase()));
        let hold = self.has_legal_hold.then(|| "a legal hold".to_owned());
        retention.into_iter().chain(hold).reduce(|retention, hold| format!("{retention} and {hold}"))
    }

    pub const fn is_empty(&self) -> bool {
        self.retention.is_none() && !self.has_legal_hold
    }
}

/// A version that is not the current one: the object was overwritten or deleted since.
pub struct OldVersion {
    /// The key below the prefix.
    pub name: String,
    pub id: String,
}

/// One version of an object.
pub struct Version {
    pub tag: Tag,
    /// The store's id of the version; empty in a bucket without versions.
    id: String,
    pub storage_class: Option<String>,
    pub locks: Locks,
}

impl Objects {
    /// Whether Object Lock is enabled in the bucket; `None` if the store does not say.
    pub async fn has_object_lock(&self) -> Option<bool> {
        self.service.settings().await.object_lock
    }

    /// Fails if the credentials may not read an object's locks. S3 would then leave them out of its responses to
    /// [`Self::current_version`], without an error.
    pub async fn require_lock_access(&self, path: &RelativePath) -> Result<(), TransferError> {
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

    pub async fn current_version(&self, path: &RelativePath) -> Result<Version, TransferError> {
        self.version(&self.key_to_read(path).await?, "").await
    }

    /// One page of the old versions of the selected objects, and the token of the next page. The token is empty for the
    /// first page, and after the last.
    pub async fn list_old_versions(&self, token: &str) -> Result<(Vec<OldVersion>, String), TransferError> {
        let Page { objects, next } = listing::old_versions(&self.client, token).await?;
        let named =
            |object: Object| OldVersion { name: self.client.below(&object.key).to_owned(), id: object.version_id };
        let is_selected = |old: &OldVersion| !is_hidden(&old.name) && !self.selector.skips_key(&old.name);
        Ok((objects.into_iter().map(named).filter(is_selected).collect(), next))
    }

    pub async fn locks_of(&self, old: &OldVersion) -> Result<Locks, TransferError> {
        Ok(self.version(&format!("{}{}", self.client.prefix, old.name), &old.id).await?.locks)
    }

    /// Fetches the tag, storage class and locks of the version `id` of an object, or of the current version if `id` is
    /// empty.
    async fn version(&self, key: &str, id: &str) -> Result<Version, TransferError> {
        let request = self.client.request("read the locks of", Method::HEAD, key).query("versionId", id).encrypted();
        let reply = match request.read().await {
            // Only the response to a GET has a body with the reason, and expired credentials are renewed only then.
            Err(TransferError::Denied { .. } | TransferError::Server { status: 400, .. }) => {
                self.service.get(key, None).query("versionId", id).range(0, 1).await?;
                request.read().await?
            }
            reply => reply?,
        };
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
            reply.header("x-amz-object-lock-legal-hold").is_some_and(|value| value.eq_ignore_ascii_case("ON"));
        Ok(Version {
            tag: Object::from_headers(key, &reply, self.dialect).tag(),
            id: reply.header("x-amz-version-id").unwrap_or_default().to_owned(),
            storage_class: class_of(&reply),
            locks: Locks { retention, has_legal_hold },
        })
    }

    /// Adds locks to exactly this version of an object.
    pub async fn lock(&self, path: &RelativePath, version: &Version, locks: &Locks) -> Result<(), TransferError> {
        let retention = locks.retention.as_ref().map(|Retention { mode, until }| {
            let fields = format!("<Mode>{mode}</Mode><RetainUntilDate>{until}</RetainUntilDate>");
            ("retention", format!("<Retention{S3_NAMESPACE}>{fields}</Retention>"))
        });
        let legal_hold = ("legal-hold", format!("<LegalHold{S3_NAMESPACE}><Status>ON</Status></LegalHold>"));
        let key = self.key(path);
        let new_and_old_retention = locks.retention.as_ref().zip(version.locks.retention.as_ref());
        let raises_to_compliance =
            new_and_old_retention.is_some_and(|(new, old)| new.mode == COMPLIANCE && old.mode != COMPLIANCE);
        for (query, document) in retention.into_iter().chain(locks.has_legal_hold.then_some(legal_hold)) {
            let request = self.client.request("lock", Method::PUT, &key).flag(query).query("versionId", &version.id);
            let request = request.header("content-type", "application/xml").document(document);
            match request.send().await {
                // Some stores treat even a change from governance to compliance mode as bypassing the retention. The
                // bypass header needs one more permission, so it is sent only after a refusal. It cannot weaken the
                // lock, since the new date is never earlier.
                Err(error)
                    if query == "retention" && raises_to_compliance && error.backend_refusing_file().is_some() =>
                {
                    request.header("x-amz-bypass-governance-retention", "true").send().await?
                }
                result => result?,
            };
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
        for (wanted, present, expected) in [
            (until(COMPLIANCE, 30), until("GOVERNANCE", 35), until(COMPLIANCE, 35)),
            (until("GOVERNANCE", 35), until(COMPLIANCE, 30), until(COMPLIANCE, 35)),
            (until(COMPLIANCE, 35), until("GOVERNANCE", 30), until(COMPLIANCE, 35)),
            (until("GOVERNANCE", 30), until(COMPLIANCE, 35), Locks::default()),
            // An expired retention is ignored, so its compliance mode does not make the other retention stricter.
            (until("GOVERNANCE", 35), until(COMPLIANCE, 5), until("GOVERNANCE", 35)),
            (until(COMPLIANCE, 5), until("GOVERNANCE", 35), Locks::default()),
        ] {
            assert_eq!(wanted.missing_in(&present, time(10)), expected, "{wanted:?} on {present:?}");
        }
    }
}
