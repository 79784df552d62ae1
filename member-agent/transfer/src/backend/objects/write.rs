//! Writes and copies objects, and decides whether the store has verified them.

use bytes::Bytes;
use fluvial_base::manifest::{File, RelativePath};

use super::checksum::{Payload, Receipt, combined};
use super::service::{Created, MTIME, Object, tag};
use super::{Objects, file_of};
use crate::TransferError;
use crate::backend::attributes::Attributes;
use crate::backend::checksum_probe::remembered;
use crate::backend::s3::show_seconds;
use crate::backend::types::{PROBE, Written, if_possible, if_present};

impl Objects {
    /// What the store can keep of `attributes`, with the mode and time of `file`.
    pub(super) fn stored(&self, file: &File, attributes: &Attributes) -> Attributes {
        let mut stored = self.client.support.kept(attributes);
        stored.metadata.insert(self.dialect.mode.to_owned(), format!("{:o}", file.mode));
        stored.metadata.insert(MTIME.to_owned(), show_seconds(file.mtime_ns));
        stored
    }

    /// Writes and deletes an object below the prefix, which is all that a policy may allow. Listings leave it out.
    pub(super) async fn write_probe(&self, payload: Payload) -> Result<(), TransferError> {
        let key = format!("{}{PROBE}{:016x}", self.client.prefix, rand::random::<u64>());
        self.service.put(&key, &Attributes::default(), &payload).await?;
        self.service.delete(&key).await
    }

    /// Whether the store rejects a body whose MD5 is wrong. Some emulators and gateways do not.
    async fn compares_md5(&self) -> Result<bool, TransferError> {
        let probe = async {
            match self.write_probe(Payload::with_wrong_md5()).await {
                Err(TransferError::Damaged { .. }) => Ok(true),
                other => if_possible(other).map(|_| false),
            }
        };
        let location = || format!("{}/{}", self.client.url, self.client.prefix);
        self.compares_md5.get_or_try_init(|| remembered(location(), probe)).await.copied()
    }

    /// The new object's tag. It is checked if the store reports the `expected` CRC, and an error if it reports another.
    async fn compared(
        &self,
        key: &str,
        mut created: Created,
        size: u64,
        expected: Option<u64>,
    ) -> Result<Written, TransferError> {
        if created.version.is_empty() {
            let Object { version, crc, .. } = self.service.stat(key).await?;
            created = Created { version, crc };
        }
        let crcs = expected.zip(created.crc);
        if crcs.is_some_and(|(expected, found)| expected != found) {
            let (backend, path) = (self.client.name.clone(), self.client.below(key).to_owned());
            return Err(TransferError::DigestMismatch { backend, path });
        }
        Ok(Written { tag: tag(&created.version, size), checked: crcs.is_some() })
    }

    pub(super) async fn write(
        &self,
        path: &RelativePath,
        stored: Attributes,
        data: Bytes,
    ) -> Result<Written, TransferError> {
        let (key, payload) = (self.new_key(path)?, Payload::compute(data, self.dialect.crc).await?);
        let created = self.service.put(&key, &stored, &payload).await?;
        let Written { tag, checked } =
            self.compared(&key, created, payload.data.len() as u64, Some(payload.crc)).await?;
        Ok(Written { tag, checked: checked || self.compares_md5().await? })
    }

    pub(super) async fn join_parts(
        &self,
        key: &str,
        upload: &str,
        file: &File,
        receipts: &[String],
    ) -> Result<Written, TransferError> {
        let parts: Option<Vec<_>> = receipts.iter().map(|receipt| Receipt::parse(receipt)).collect();
        let parts = parts.filter(|parts| parts.iter().map(|part| part.length).sum::<u64>() == file.size);
        let parts = parts.ok_or_else(|| self.client.lost_upload(key))?;
        let crc = self.dialect.crc.map(|crc| combined(crc, &parts));
        if let Some(created) = if_present(self.service.complete(key, upload, &parts).await)? {
            let Written { tag, checked } = self.compared(key, created, file.size, crc).await?;
            return Ok(Written { tag, checked: checked || self.compares_md5().await? });
        }
        // The upload is gone. An attempt whose response was lost may have completed it.
        let is_ours = |there: &Object| {
            file_of(there) == File { digest: None, ..*file } && (there.crc.is_none() || there.crc == crc)
        };
        let there = if_present(self.service.stat(key).await)?.filter(is_ours);
        let there = there.ok_or_else(|| self.client.lost_upload(key))?;
        Ok(Written { tag: there.tag(), checked: there.crc.is_some() })
    }

    /// Has the store copy `source`, an object of `from`. Returns `None` if it cannot or will not.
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
        let Written { tag, checked } = self.compared(&key, created, source.size, source.crc).await?;
        // Azure computes no checksum of a copy. It confirms that it has copied all of exactly this version.
        Ok(Some(Written { tag, checked: checked || (self.dialect.crc.is_none() && self.compares_md5().await?) }))
    }
}
