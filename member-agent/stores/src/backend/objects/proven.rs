//! Server-side copies that the store's checksums can verify, and the check of an object against the store's own
//! checksum. `copy/write/server_side.rs` decides which files of a mirror are copied in this way.
//!
//! The agent sees none of the bytes of a server-side copy, and a store's success says nothing about them. The proof is
//! a checksum of the whole object that is the same for the source and the copy. [`Checksum::of`] chooses it:
//!
//! | Source | How it is copied | Proof |
//! |---|---|---|
//! | Its ETag is an MD5 | In one request | The same ETag |
//! | Its ETag is an MD5 of parts | In parts of the same size, because the ETag depends on that size | The same ETag |
//! | It has only a CRC | In one request, or in parts of any size | The same CRC |
//! | It has neither, as in Azure | It is not copied | |
//!
//! If both objects have a CRC, the CRCs decide. If a copy in the same parts does not produce the source's ETag, it is
//! not completed, and a source with a CRC is copied again as in the third row. If that works, later objects skip the
//! first attempt.
//!
//! Invariants: a copy names the exact version of its source, and [`Objects::copy_proven`] returns a tag only for a copy
//! whose checksum matches.
//!
//! A copy that the store refuses or does not prove is not an error, because the agent can transfer the file instead. It
//! may have replaced the object at the target, so the caller must write that object. After [`MAX_FAILURES`] such copies
//! in a row, the backend stops trying, so that a store without proofs does not write every file twice. Outages and
//! throttling remain errors, since a transfer would meet them too.

use std::sync::atomic::Ordering;

use crc_fast::Digest as CrcDigest;
use fluvial_base::manifest::File;
use fluvial_base::manifest::path::RelativePath;
use http::Method;
use md5::{Digest as _, Md5};

use super::Objects;
use super::checksum::etag_of_parts;
use super::s3::copy::Copying;
use super::types::{Created, Object, tag};
use crate::backend::Reader as _;
use crate::backend::attributes::Attributes;
use crate::backend::local::blocking;
use crate::backend::types::{Tag, if_possible, is_md5_tag};
use crate::error::TransferError;

/// After this many copies in a row that the store has refused or not proven, no more are tried.
const MAX_FAILURES: u32 = 16;
/// How many bytes of an object are read at a time to compare it with its checksum.
const STEP: u64 = 4 << 20;

/// The checksum that a store keeps of a whole object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Checksum {
    Crc(u64),
    /// The ETag, which is the MD5 of the contents.
    Md5,
    /// The ETag of an upload whose parts had this size.
    Md5OfParts(u64),
}

impl Checksum {
    /// The checksum that can prove a copy of `object`. `part_size` is the size of the parts in which it was uploaded,
    /// if that is known. An ETag is preferred, because not every store computes a CRC for a copy.
    fn of(object: &Object, has_md5_etags: bool, part_size: Option<u64>) -> Option<Self> {
        let has_md5 = has_md5_etags && is_md5_tag(&object.tag()) && !object.has_opaque_etag;
        let is_multipart = object.version.contains('-');
        if has_md5 && !is_multipart {
            return Some(Self::Md5);
        }
        match part_size {
            Some(size) if has_md5 => Some(Self::Md5OfParts(size)),
            _ => object.crc.map(Self::Crc),
        }
    }
}

/// One version of an object, with a checksum that can verify a server-side copy of it.
pub struct Provable {
    object: Object,
    checksum: Checksum,
    pub attributes: Attributes,
}

impl Provable {
    pub fn file(&self) -> File {
        self.object.file()
    }

    /// Whether a copy's checksum equals the source's. The CRCs decide if both have one, and otherwise the ETags.
    fn is_proven_by(&self, copy: &Created) -> bool {
        match (self.object.crc.zip(copy.crc), self.checksum) {
            (Some((source, copy)), _) => source == copy,
            (None, Checksum::Crc(_)) => false,
            (None, Checksum::Md5 | Checksum::Md5OfParts(_)) => self.object.version == copy.version,
        }
    }
}

impl Objects {
    /// Whether server-side copies from `from` are expected to be verifiable. This makes no request.
    pub fn proves_copies_from(&self, from: &Self) -> bool {
        self.dialect.store.proves_copies
            && self.reaches(from)
            && self.failed_copies.load(Ordering::Relaxed) < MAX_FAILURES
    }

    /// Looks up the version `listed` of a file, with a checksum that can verify a server-side copy. Returns `None` if
    /// it has no such checksum, is archived, or has changed.
    pub async fn provable(&self, path: &RelativePath, listed: &Tag) -> Result<Option<Provable>, TransferError> {
        let key = self.key_to_read(path).await?;
        let (object, part_size) = tokio::join!(self.service.stat_with_crc(&key), self.part_size(&key, listed));
        let is_readable = |found: &Object| found.is_file() && found.archive.is_none() && found.tag() == *listed;
        let Some(object) = if_possible(object)?.filter(is_readable) else { return Ok(None) };
        let Some(checksum) = Checksum::of(&object, self.dialect.has_md5_etags(), part_size?) else { return Ok(None) };
        Ok(Some(Provable { attributes: self.client.attributes_of(&object).await?, object, checksum }))
    }

    /// Returns the size of the parts in which an S3 object was uploaded, or `None` if that is unknown. It is the size
    /// of the first part, if that agrees with the number of parts in the ETag.
    async fn part_size(&self, key: &str, listed_tag: &Tag) -> Result<Option<u64>, TransferError> {
        if !self.dialect.has_md5_etags() {
            return Ok(None);
        }
        let Some((version, size)) = listed_tag.version_and_size() else {
            return Ok(None);
        };
        let Some(part_count) = version.split_once('-').and_then(|(_, part_count)| part_count.parse::<u64>().ok())
        else {
            return Ok(None);
        };
        let request = self.client.request("stat", Method::HEAD, key).encrypted().query("partNumber", "1");
        let first_part_reply = if_possible(request.send().await)?;
        let first_part_size = first_part_reply.and_then(|reply| reply.header("content-length")?.parse::<u64>().ok());
        Ok(first_part_size
            .filter(|first_part_size| *first_part_size > 0 && size.div_ceil(*first_part_size) == part_count))
    }

    /// Copies an object of `from` to `to` server-side, with the mode and time of `file`. Returns the copy's tag if its
    /// checksum matches the source's. Otherwise `to` may have been replaced with an unverified copy.
    pub async fn copy_proven(
        &self,
        (from, source): (&Self, &Provable),
        to: &RelativePath,
        file: &File,
    ) -> Result<Option<Tag>, TransferError> {
        let key = &self.new_key(to)?;
        let target_attributes = &self.client.stored(file, &source.attributes);
        let copying = Copying { client: &self.client, from: &from.client, source: &source.object, key };
        let fits_one_request = self.dialect.s3_api.as_ref().is_some_and(|api| source.object.size <= api.max_copy_bytes);

        // `Ok(None)` means that no copy has been made yet, so that the next method is tried.
        let mut copy_result = Ok(None);
        // The ETag of a multipart upload depends on the size of the parts, so first try a copy in the source's parts.
        if let Checksum::Md5OfParts(size) = source.checksum {
            // Skip this attempt only if CRCs have worked before, because not every store computes one for a copy.
            let has_crc = source.object.crc.is_some();
            if !(has_crc && self.prefers_crc.load(Ordering::Relaxed)) {
                if self.failed_part_copies.load(Ordering::Relaxed) >= MAX_FAILURES {
                    return Ok(None);
                }
                copy_result = Box::pin(copying.in_same_parts(target_attributes, size)).await;
                if matches!(copy_result, Ok(None)) {
                    self.failed_part_copies.fetch_add(1, Ordering::Relaxed);
                } else if copy_result.is_ok() {
                    self.failed_part_copies.store(0, Ordering::Relaxed);
                }
            }
            if matches!(copy_result, Ok(None)) && !has_crc {
                return Ok(None);
            }
        }

        // If there is no copy yet, make one in a single request, or in parts of any size if the object is large.
        let falls_back_to_crc = matches!((source.checksum, &copy_result), (Checksum::Md5OfParts(_), Ok(None)));
        let copy_result = match copy_result {
            Ok(None) if fits_one_request => Box::pin(copying.at_once(Some(target_attributes))).await.map(Some),
            Ok(None) => self.service.copy(&from.client, &source.object, key, target_attributes).await,
            in_parts => in_parts,
        };
        let mut copy = match copy_result {
            Err(error) if error.lost_part() => None,
            copy_result => if_possible(copy_result)?.flatten(),
        };
        // Some stores' responses lack the copy's version or checksum, so the copy is then looked up.
        if copy.as_ref().is_some_and(|copy| copy.version.is_empty() || !source.is_proven_by(copy)) {
            copy = if_possible(self.service.stat_with_crc(key).await)?
                .filter(|stored_copy| stored_copy.size == source.object.size)
                .map(|Object { version, crc, .. }| Created { version, crc })
                .filter(|stored_copy| source.is_proven_by(stored_copy));
        }
        // This copy was made to be verified by its CRC. If that has worked, later objects use the CRC immediately,
        // without first trying a copy in the source's part size.
        if falls_back_to_crc {
            self.prefers_crc.store(copy.is_some(), Ordering::Relaxed);
        }

        // Count consecutive failures, so that a store which verifies no copies is eventually not asked for more.
        if copy.is_some() {
            self.failed_copies.store(0, Ordering::Relaxed);
        } else if self.failed_copies.fetch_add(1, Ordering::Relaxed) + 1 == MAX_FAILURES {
            tracing::info!(
                backend = self.name(),
                "the store does not make or prove copies, so the rest is transferred"
            );
        }
        Ok(copy.map(|copy| tag(&copy.version, source.object.size)))
    }

    /// Whether the tags `listed` and `recorded` are both MD5s of a whole object and differ, which proves that the
    /// contents differ.
    pub async fn has_other_md5(
        &self,
        path: &RelativePath,
        listed: &Tag,
        recorded: &Tag,
    ) -> Result<bool, TransferError> {
        let is_whole = recorded.version_and_size().is_some_and(|(version, _)| !version.contains('-'));
        if listed == recorded || !is_md5_tag(recorded) || !is_whole {
            return Ok(false);
        }
        Ok(matches!(self.provable(path, listed).await?, Some(Provable { checksum: Checksum::Md5, .. })))
    }

    /// Reads the version `listed` of a file, and returns whether the contents match the store's checksum. Returns
    /// `None` without reading if the store has no checksum.
    pub async fn has_own_checksum(&self, path: &RelativePath, listed: &Tag) -> Result<Option<bool>, TransferError> {
        let Some(Provable { object, checksum, .. }) = self.provable(path, listed).await? else { return Ok(None) };
        let part_size = if let Checksum::Md5OfParts(size) = checksum { size } else { object.size.max(1) };
        let mut crc = self.dialect.crc.map(|crc| Box::new(CrcDigest::new(crc)));
        let mut part_md5s = Vec::new();
        // Hash each uploaded part separately, as the ETag does. An empty object counts as one part.
        for start in (0..object.size.max(1)).step_by(part_size as usize) {
            let end = object.size.min(start + part_size);
            let mut md5 = Md5::new();
            for offset in (start..end).step_by(STEP as usize) {
                let data = self.read(path, Some(listed), offset, STEP.min(end - offset)).await?;
                let hash_data = move || {
                    match (checksum, &mut crc) {
                        (Checksum::Crc(_), Some(crc)) => crc.update(&data),
                        _ => md5.update(&data),
                    }
                    Ok((crc, md5))
                };
                (crc, md5) = blocking(hash_data).await?;
            }
            part_md5s.push(md5.finalize());
        }
        Ok(Some(match checksum {
            Checksum::Crc(expected) => crc.is_some_and(|crc| crc.finalize() == expected),
            Checksum::Md5 => hex::encode(part_md5s[0]) == object.version,
            Checksum::Md5OfParts(_) => etag_of_parts(&part_md5s) == object.version,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::Checksum::{Crc, Md5OfParts};
    use super::{Attributes, Checksum, Created, Object, Provable};

    const WHOLE: &str = "0123456789abcdef0123456789abcdef";
    const IN_PARTS: &str = "0123456789abcdef0123456789abcdef-2";
    const ZEROS: &str = "00000000000000000000000000000000";

    fn object(version: &str, crc: Option<u64>) -> Object {
        Object { version: version.to_owned(), size: 10, crc, ..Object::default() }
    }

    #[test]
    fn an_etag_is_the_proof_only_if_it_is_an_md5_that_a_copy_can_repeat() {
        let encrypted = |crc: Option<u64>| Object { has_opaque_etag: true, ..object(WHOLE, crc) };
        for (what, source, has_md5_etags, part_size, expected) in [
            ("uploaded whole", object(WHOLE, None), true, None, Some(Checksum::Md5)),
            ("uploaded whole, with a CRC", object(WHOLE, Some(7)), true, None, Some(Checksum::Md5)),
            ("uploaded in parts", object(IN_PARTS, Some(7)), true, Some(5), Some(Md5OfParts(5))),
            ("parts of unknown size", object(IN_PARTS, None), true, None, None),
            ("parts of unknown size, with a CRC", object(IN_PARTS, Some(7)), true, None, Some(Crc(7))),
            ("encrypted with a KMS key", encrypted(None), true, None, None),
            ("encrypted, with a CRC", encrypted(Some(7)), true, None, Some(Crc(7))),
            ("a gateway's ETag of zeros", object(ZEROS, None), true, None, None),
            ("a store with other ETags", object(WHOLE, None), false, None, None),
            ("a store with other ETags and a CRC", object(WHOLE, Some(7)), false, None, Some(Crc(7))),
        ] {
            assert_eq!(Checksum::of(&source, has_md5_etags, part_size), expected, "{what}");
        }
    }

    #[test]
    fn a_copy_is_proven_by_its_crc_or_else_by_its_etag() {
        for (what, checksum, source_crc, version, crc, expected) in [
            ("the same ETag", Checksum::Md5, None, WHOLE, None, true),
            ("another ETag", Checksum::Md5, None, ZEROS, None, false),
            ("the same ETag, and only the source has a CRC", Checksum::Md5, Some(7), WHOLE, None, true),
            ("the same ETag, but another CRC", Checksum::Md5, Some(7), WHOLE, Some(8), false),
            ("other parts, but the same CRC", Md5OfParts(5), Some(7), IN_PARTS, Some(7), true),
            ("other parts, and no CRC", Md5OfParts(5), Some(7), IN_PARTS, None, false),
            ("the same CRC", Crc(7), Some(7), ZEROS, Some(7), true),
            ("the same ETag, which is not an MD5", Crc(7), Some(7), WHOLE, None, false),
        ] {
            let source = Provable { object: object(WHOLE, source_crc), checksum, attributes: Attributes::default() };
            assert_eq!(source.is_proven_by(&Created { version: version.to_owned(), crc }), expected, "{what}");
        }
    }
}
