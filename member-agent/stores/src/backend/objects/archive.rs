//! Restores archived objects, and reads a bucket's settings and the size of its old versions.

use std::sync::atomic::Ordering;

use fluvial_base::copies::archive::{BucketSettings, RestoreTier};
use fluvial_base::manifest::path::RelativePath;
use fluvial_macros::dyn_async;
use http::Method;

use super::Objects;
use super::types::is_archive;
use crate::backend::attributes::Attributes;
use crate::backend::bucket::{Bucket, Restore};
use crate::error::TransferError;

/// The most listing pages on which old versions are counted.
const COUNTED_PAGES: usize = 10;

#[dyn_async]
impl Bucket for Objects {
    async fn create(&self) -> Result<(), TransferError> {
        match self.service.create_bucket().await {
            // An earlier attempt, or another command, has created it.
            Err(TransferError::Server { code, .. })
                if matches!(code.as_str(), "BucketAlreadyOwnedByYou" | "ContainerAlreadyExists") =>
            {
                Ok(())
            }
            created => created,
        }
    }

    /// Starts the restore of an archived object. It checks the object's state first, because each restore request is
    /// billed.
    async fn restore(&self, path: &RelativePath, tier: RestoreTier, days: u32) -> Result<Restore, TransferError> {
        let object = self.object(path).await?;
        let Some(archive) = &object.archive else { return Ok(Restore::Readable) };
        if object.is_restoring {
            return Ok(Restore::InProgress);
        }
        match self.service.restore(&object.key, archive, tier, days).await {
            Err(TransferError::Server { code, .. }) if code == "RestoreAlreadyInProgress" => Ok(Restore::InProgress),
            // Somebody else may have started or finished a restore meanwhile.
            Err(error) => match self.object(path).await? {
                now if now.archive.is_none() => Ok(Restore::Readable),
                now if now.is_restoring => Ok(Restore::InProgress),
                _ => Err(error),
            },
            Ok(()) => Ok(Restore::Requested),
        }
    }

    /// Restores an object again, unless this store restores by changing the storage class. Then it only reports the
    /// state: a lifecycle rule would keep archiving the object, and each restore is billed.
    async fn restore_again(&self, path: &RelativePath, tier: RestoreTier, days: u32) -> Result<Restore, TransferError> {
        if !self.dialect.store.restores_in_place {
            return self.restore(path, tier, days).await;
        }
        Ok(match self.object(path).await? {
            object if object.archive.is_none() => Restore::Readable,
            object if object.is_restoring => Restore::InProgress,
            _ => Restore::ArchivedAgain,
        })
    }

    async fn check_storage_class(&self, always_reads_back: bool) -> Result<(), TransferError> {
        let Some(class) = self.client.options.storage_class.as_deref().filter(|class| is_archive(class)) else {
            return Ok(());
        };
        let cause = match always_reads_back {
            true => "this copy is verified by reading it back",
            false if self.proves_writes().await? => return Ok(()),
            false => "this store confirms no checksums, so files are read back",
        };
        let why = format!(
            "{cause}, and objects of the class {class} cannot be read; choose another storage class, and let a lifecycle rule \
             archive the copy"
        );
        Err(TransferError::BadLocation { uri: self.client.name.clone(), why })
    }

    /// Whether the object has any tags. Status 400 or 501 means that the store does not support tags, and counts as
    /// none.
    async fn has_tags(&self, path: &RelativePath) -> Result<bool, TransferError> {
        let key = self.key(path);
        let mut found = Attributes::default();
        match self.client.request("read tags", Method::GET, &key).flag(self.dialect.tagging).send().await {
            Ok(reply) => found.read_tags(Ok(&reply.body)),
            Err(TransferError::Server { status: 400 | 501, .. }) => {}
            Err(error) => return Err(error),
        }
        Ok(!found.tags.is_empty())
    }

    fn file_headers(&self) -> Option<&Attributes> {
        self.client.options.file_headers.as_ref()
    }

    fn describes_reads(&self) -> bool {
        self.service.describes_reads()
    }

    fn charged_bytes(&self) -> u64 {
        self.charged_bytes.load(Ordering::Relaxed)
    }

    /// Reads the bucket's settings, and counts the old versions below the prefix on up to `COUNTED_PAGES` pages. A
    /// failed listing ends the count.
    async fn settings(&self) -> BucketSettings {
        let mut settings = self.service.settings().await;
        let mut token = String::new();
        if settings.versioning == Some(false) {
            return BucketSettings { old_versions: Some(0), ..settings };
        }
        for _ in 0..COUNTED_PAGES {
            let Ok(page) = self.service.old_versions(&token).await else { break };
            *settings.old_versions.get_or_insert(0) += page.objects.len() as u64;
            settings.old_version_bytes = page.objects.into_iter().fold(settings.old_version_bytes, u64::saturating_add);
            settings.more_versions = !page.next.is_empty();
            token = page.next;
            if !settings.more_versions {
                break;
            }
        }
        // Old versions prove that versioning is or was on, even if the setting could not be read.
        if settings.old_versions > Some(0) {
            settings.versioning = Some(true);
        }
        settings
    }
}
