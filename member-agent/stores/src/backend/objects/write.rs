//! Writes and copies objects, and decides whether the store has verified them.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use fluvial_base::manifest::File;
use fluvial_base::manifest::path::RelativePath;
use http::Method;

use super::Objects;
use super::checksum::{Payload, Receipt, combined};
use super::errors::names_storage_class;
use super::s3::copy::Copying;
use super::types::{Created, Object, tag};
use crate::backend::attributes::Attributes;
use crate::backend::types::{PROBE, Written, if_possible, if_present};
use crate::error::TransferError;

impl Objects {
    /// Writes and deletes a test object. It goes below the prefix, because a policy may allow nothing else. Listings
    /// leave it out.
    pub(super) async fn write_probe(&self, payload: Payload) -> Result<(), TransferError> {
        let key = if payload.is_probe { self.wrong_sum_key() } else { self.probe_key() };
        self.service.put(&key, &Attributes::default(), &payload).await?;
        self.service.delete(&key).await
    }

    /// Checks that objects can be written and deleted. The delete is tried first, so that credentials which cannot
    /// delete leave no probe behind.
    pub(super) async fn probe_writes(&self) -> Result<(), TransferError> {
        let key = self.probe_key();
        let refusal = match self.service.delete(&key).await {
            Err(error) if error.refuses_removal() => error,
            Err(error) if error.is_transient() => return Err(error),
            _ => return self.write_probe(Payload::of("1".into(), None)).await,
        };

        // Deleting is refused. Report that, unless writing is refused too. A test object left by an earlier check
        // proves the right to write, and a retention period may forbid replacing it.
        if self.service.stat_with_crc(&key).await.is_ok() {
            return Err(refusal);
        }
        // A store checks the permission before the checksum, so this shows the right to write without storing anything.
        match self.service.put(&key, &Attributes::default(), &Payload::with_wrong_sums(self.dialect.crc)).await {
            Ok(_) | Err(TransferError::Damaged { .. }) => Err(refusal),
            Err(error) => Err(error),
        }
    }

    /// Whether the store's checksums verify a write, so that nothing has to be read back. It finds out by writing and
    /// deleting a test object of one byte.
    pub(super) async fn proves_writes(&self) -> Result<bool, TransferError> {
        let key = self.probe_key();
        let payload = self.payload("1".into()).await?;
        let created = match self.service.put(&key, &Attributes::default(), &payload).await {
            // An earlier probe still exists and cannot be replaced, so test with a wrong checksum instead.
            Err(error) if error.refuses_file() => return self.rejects_wrong_sums().await,
            created => created?,
        };
        let written = self.written(&key, created, 1, payload.crc, true).await;
        match self.service.delete(&key).await {
            Err(error) if !error.refuses_removal() => Err(error),
            _ => Ok(written?.checked),
        }
    }

    /// Returns the key for test objects with a correct checksum. It is always the same, so that a store which forbids
    /// deletes keeps only one.
    fn probe_key(&self) -> String {
        format!("{}{PROBE}{:016x}", self.client.prefix, 0)
    }

    /// Returns the key for test objects with a wrong checksum. It differs from `probe_key`, because a store might
    /// refuse to replace an object there before it checks the checksum.
    fn wrong_sum_key(&self) -> String {
        format!("{}{PROBE}{:016x}", self.client.prefix, u64::MAX)
    }

    /// Whether the store says that it has no such storage class. The probe has a wrong checksum, so that it is not
    /// stored.
    pub async fn lacks_class(&self, class: &str) -> Result<bool, TransferError> {
        let key = self.wrong_sum_key();
        let payload = Payload::with_wrong_sums(self.dialect.crc);
        let request = self.client.request("write", Method::PUT, &key).payload(&payload).creating(false);
        match request.header(self.dialect.class, class).send().await {
            // A store that compares no checksums has stored the probe. If the delete fails, listings still leave it
            // out.
            Ok(_) => self.service.delete(&key).await.map(|()| false).or(Ok(false)),
            Err(TransferError::Damaged { .. }) => Ok(false),
            Err(error) if error.is_transient() => Err(error),
            Err(error) => Ok(names_storage_class(&error)),
        }
    }

    /// Whether the store rejects a body whose checksum is wrong. Some emulators and gateways do not. If the store
    /// forbids the probe, the answer is false.
    async fn rejects_wrong_sums(&self) -> Result<bool, TransferError> {
        let probe = async {
            match self.write_probe(Payload::with_wrong_sums(self.dialect.crc)).await {
                Err(TransferError::Damaged { .. }) => Ok(true),
                Err(error) if error.is_transient() => Err(error),
                _ => Ok(false),
            }
        };
        let location = || format!("{}/{}", self.client.route.url, self.client.prefix);
        self.compares
            .get_or_try_init(|| Box::pin(self.client.checksum_probes.rejects(location(), probe)))
            .await
            .copied()
    }

    /// Whether a write is verified, either by equal expected and reported CRCs or, if `has_md5` is set, by the MD5 that
    /// was sent. Different CRCs are an error.
    async fn is_verified(&self, key: &str, crcs: Option<(u64, u64)>, has_md5: bool) -> Result<bool, TransferError> {
        if crcs.is_some_and(|(expected, found)| expected != found) {
            let backend = self.client.name.clone();
            let path = self.client.below(key).to_owned();
            return Err(TransferError::DigestMismatch { backend, path });
        }
        // S3 may merely echo the CRC that it was sent, so a match counts only if the store rejects wrong ones.
        if self.dialect.negotiates_crc {
            return Ok(crcs.is_some() && self.rejects_wrong_sums().await?);
        }
        Ok(crcs.is_some() || (has_md5 && self.rejects_wrong_sums().await?))
    }

    /// Returns the tag of a new object of `size` bytes, and whether the store has verified it, by the CRC `expected`
    /// or, with `has_md5`, by an MD5. Looks the object up if `created` has no version.
    async fn written(
        &self,
        key: &str,
        mut created: Created,
        size: u64,
        expected: Option<u64>,
        has_md5: bool,
    ) -> Result<Written, TransferError> {
        if created.version.is_empty() {
            let Object { version, crc, .. } = self.service.stat_with_crc(key).await?;
            created = Created { version, crc };
        }
        let checked = self.is_verified(key, expected.zip(created.crc), has_md5).await?;
        Ok(Written { tag: tag(&created.version, size), checked })
    }

    async fn payload(&self, data: Bytes) -> Result<Payload, TransferError> {
        Payload::compute(data, self.dialect.crc, !self.client.sends_crc()).await
    }

    pub(super) async fn write(
        &self,
        path: &RelativePath,
        stored: Attributes,
        data: Bytes,
    ) -> Result<Written, TransferError> {
        let key = self.new_key(path)?;
        let payload = self.payload(data).await?;
        let created = self.service.put(&key, &stored, &payload).await?;
        self.written(&key, created, payload.data.len() as u64, payload.crc, true).await
    }

    /// Uploads one part, and returns its receipt as text for the journal.
    pub(super) async fn write_part(
        &self,
        key: &str,
        upload: &str,
        number: u32,
        data: Bytes,
    ) -> Result<String, TransferError> {
        let payload = self.payload(data).await?;
        let negotiates_crc = self.dialect.negotiates_crc;
        let part = if_present(self.service.put_part(key, upload, number, &payload).await)?;
        let Created { version: name, crc } = part.ok_or_else(|| self.client.lost_upload(key))?;
        let is_confirmed = self.is_verified(key, payload.crc.zip(crc), false).await?;
        // The receipt has a CRC and a length, unless the store is an S3 that has refused CRCs.
        let sum =
            (!negotiates_crc || self.client.sends_crc()).then(|| (payload.crc.unwrap_or(0), payload.data.len() as u64));
        Ok(Receipt { name, sum, is_confirmed }.text(negotiates_crc))
    }

    /// Completes a multipart upload from its receipts, and says whether the store has verified it. Receipts that are
    /// invalid or do not add up to the file's size count as a lost upload.
    pub(super) async fn join_parts(
        &self,
        key: &str,
        upload: &str,
        file: &File,
        receipts: &[String],
    ) -> Result<Written, TransferError> {
        let negotiates_crc = self.dialect.negotiates_crc;
        let lost_upload = || self.client.lost_upload(key);
        let parts: Option<Vec<_>> = receipts.iter().map(|receipt| Receipt::parse(receipt, negotiates_crc)).collect();
        let total_size: Option<u64> = parts.iter().flatten().map(|part| Some(part.sum?.1)).sum();
        if total_size.is_some_and(|total_size| total_size != file.size) {
            return Err(lost_upload());
        }
        let parts = parts.ok_or_else(lost_upload)?;
        let crc = combined(self.dialect.crc, &parts);
        let (created, has_md5) = match if_present(self.service.complete(key, upload, &parts).await)? {
            Some(created) if !self.dialect.has_partial_results || !created.version.is_empty() => (created, true),
            // Either the upload is gone, or the answer lacks the ETag, as Ceph's may. An earlier attempt whose response
            // was lost may have completed the upload, so look for the object.
            _ => {
                let is_ours = |object: &Object| {
                    object.file() == File { digest: None, ..*file }
                        && crc.zip(object.crc).is_none_or(|(sent_crc, stored_crc)| sent_crc == stored_crc)
                };
                let object =
                    if_present(self.service.stat_with_crc(key).await)?.filter(is_ours).ok_or_else(lost_upload)?;
                (Created { version: object.version, crc: object.crc }, false)
            }
        };
        let Written { tag, checked } = self.written(key, created, file.size, crc, has_md5).await?;
        Ok(Written { tag, checked: checked && parts.iter().all(|part| part.is_confirmed) })
    }

    /// Has the store copy `source`, an object of `from`, with these attributes. Returns `None` if it cannot or will
    /// not.
    pub(super) async fn copy_as(
        &self,
        from: &Self,
        source: &Object,
        to: &RelativePath,
        stored: Attributes,
    ) -> Result<Option<Written>, TransferError> {
        let key = self.new_key(to)?;
        let copied = if_possible(self.service.copy(&from.client, source, &key, &stored).await)?;
        let Some(created) = copied.flatten() else { return Ok(None) };
        // Azure computes no checksum of a copy, but confirms that it has copied the whole of exactly this version.
        self.written(&key, created, source.size, source.crc, self.dialect.crc.is_none()).await.map(Some)
    }

    /// Like [`Self::copy_as`], with the source's own attributes.
    pub(super) async fn copy_unchanged(
        &self,
        from: &Self,
        source: &Object,
        to: &RelativePath,
    ) -> Result<Option<Written>, TransferError> {
        if !self.dialect.s3_api.as_ref().is_some_and(|api| api.copies_attributes) {
            let attributes = from.client.attributes_of(source).await?;
            // Fall back to a transfer, because only a transfer reports the attributes that are dropped.
            if self.client.support.dropped(&attributes).is_some() {
                return Ok(None);
            }
            return self.copy_as(from, source, to, self.client.stored(&source.file(), &attributes)).await;
        }
        let key = &self.new_key(to)?;
        let copying = Copying { client: &self.client, from: &from.client, source, key };
        match Box::pin(copying.run(None)).await {
            // The store has lost the upload, or its answer to the completion. Transfer this file instead, but keep
            // trying server-side copies for other files.
            Err(error) if error.lost_part() => Ok(None),
            Err(error) if error.refuses_file() && matches!(error, TransferError::Refused { .. }) => Ok(None),
            Err(error @ (TransferError::Denied { .. } | TransferError::Server { status: 400..=499 | 501, .. })) => {
                let backend = &self.client.name;
                let error = &error as &dyn std::error::Error;
                tracing::info!(backend, error, "the store cannot perform the copy itself (server-side)");
                self.without_copies.store(true, Ordering::Relaxed);
                Ok(None)
            }
            created => self.written(key, created?, source.size, source.crc, false).await.map(Some),
        }
    }
}
