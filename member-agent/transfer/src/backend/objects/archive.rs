//! Restores archived objects, and finds out what a bucket has besides its objects.

use async_trait::async_trait;
use fluvial_base::archive::{BucketSettings, RestoreTier};
use fluvial_base::manifest::RelativePath;

use super::Objects;
use crate::TransferError;
use crate::backend::bucket::{Bucket, Restore};

/// Old versions are counted on this many pages.
const COUNTED_PAGES: usize = 10;

#[async_trait]
impl Bucket for Objects {
    /// It looks first, since each request for a restore is billed.
    async fn restore(&self, path: &RelativePath, tier: RestoreTier, days: u32) -> Result<Restore, TransferError> {
        let object = self.object(path).await?;
        let Some(archive) = &object.archive else { return Ok(Restore::Readable) };
        if object.is_restoring {
            return Ok(Restore::InProgress);
        }
        match self.service.restore(&object.key, archive, tier, days).await {
            Err(TransferError::Server { code, .. }) if code == "RestoreAlreadyInProgress" => Ok(Restore::InProgress),
            // Somebody else may have been faster.
            Err(error) => match self.object(path).await? {
                now if now.archive.is_none() => Ok(Restore::Readable),
                now if now.is_restoring => Ok(Restore::InProgress),
                _ => Err(error),
            },
            Ok(()) => Ok(Restore::Requested),
        }
    }

    async fn settings(&self) -> Result<Option<BucketSettings>, TransferError> {
        if !self.client.prefix.is_empty() {
            return Ok(None);
        }
        let (mut settings, mut token) = (self.service.settings().await, String::new());
        if settings.versioning == Some(false) {
            return Ok(Some(BucketSettings { old_versions: Some(0), ..settings }));
        }
        for _ in 0..COUNTED_PAGES {
            let Ok(page) = self.service.old_versions(&token).await else { break };
            *settings.old_versions.get_or_insert(0) += page.objects.len() as u64;
            settings.old_version_bytes = page.objects.into_iter().fold(settings.old_version_bytes, u64::saturating_add);
            (settings.more_versions, token) = (!page.next.is_empty(), page.next);
            if !settings.more_versions {
                break;
            }
        }
        if settings.old_versions > Some(0) {
            settings.versioning = Some(true);
        }
        Ok(Some(settings))
    }
}
