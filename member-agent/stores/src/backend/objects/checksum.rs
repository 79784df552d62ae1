//! The checksums of uploads (`docs/decisions/0009`).
//!
//! S3 is sent a CRC-64/NVME and echoes it, which proves something only if the store also rejects a wrong CRC. The other
//! stores are sent an MD5. GCS and OSS report a CRC that they were never sent, so they must have computed it from the
//! bytes that they hold.

use std::sync::OnceLock;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use crc_fast::{CrcAlgorithm, checksum, checksum_combine};
use md5::{Digest as _, Md5};

use crate::backend::local::blocking;
use crate::error::TransferError;

/// Below this many bytes, an MD5 takes under a millisecond, and is computed without a blocking thread.
const MD5_INLINE: usize = 128 << 10;
const CRC_INLINE: usize = 8 << 20;
/// S3's header for the CRC, in requests and responses.
pub(super) const CRC_HEADER: &str = "x-amz-checksum-crc64nvme";

pub(super) type Crc = CrcAlgorithm;

/// Formats a CRC as S3 does: eight big-endian bytes in base64.
pub(super) fn show_crc(crc: u64) -> String {
    BASE64_STANDARD.encode(crc.to_be_bytes())
}

pub(super) fn parse_crc(text: &str) -> Option<u64> {
    Some(u64::from_be_bytes(BASE64_STANDARD.decode(text.trim()).ok()?.try_into().ok()?))
}

/// The body of an upload, with its checksums.
pub(super) struct Payload {
    pub(super) data: Bytes,
    md5: OnceLock<[u8; 16]>,
    pub(super) crc: Option<u64>,
    /// Whether the checksums are wrong on purpose, to test the store. A rejection is then not retried.
    pub(super) is_probe: bool,
}

impl Payload {
    pub(super) fn of(data: Bytes, crc: Option<Crc>) -> Self {
        Self { md5: OnceLock::new(), crc: crc.map(|crc| checksum(crc, &data)), data, is_probe: false }
    }

    /// Builds a payload like [`Payload::of`]. For large data, the CRC and, with `needs_md5`, the MD5 are computed on a
    /// blocking thread.
    pub(super) async fn compute(data: Bytes, crc: Option<Crc>, needs_md5: bool) -> Result<Self, TransferError> {
        let inline_limit = if needs_md5 { MD5_INLINE } else { CRC_INLINE };
        if data.len() < inline_limit {
            return Ok(Self::of(data, crc));
        }
        blocking(move || {
            let payload = Self::of(data, crc);
            if needs_md5 {
                payload.md5();
            }
            Ok(payload)
        })
        .await
    }

    /// A one-byte payload with the checksums of another byte, to test whether a store rejects it.
    pub(super) fn with_wrong_sums(crc: Option<Crc>) -> Self {
        let other = Self::of("2".into(), crc);
        Self { data: "1".into(), md5: other.md5().into(), crc: other.crc, is_probe: true }
    }

    pub(super) fn md5(&self) -> [u8; 16] {
        *self.md5.get_or_init(|| Md5::digest(&self.data).into())
    }

    pub(super) fn content_md5(&self) -> String {
        BASE64_STANDARD.encode(self.md5())
    }
}

/// The record of an uploaded part, which the journal keeps and the nodes of a copy exchange. As text it is `ETAG[ CRC
/// LENGTH 0|1]` for S3, and `CRC LENGTH NAME` for other stores.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Receipt {
    /// The part's ETag or block id.
    pub(super) name: String,
    /// The part's CRC, which is 0 on Azure, and its length. `None` if S3 was sent no CRC.
    pub(super) sum: Option<(u64, u64)>,
    /// False if S3 has not confirmed the CRC.
    pub(super) is_confirmed: bool,
}

impl Receipt {
    /// Parses a receipt in S3's spelling if `negotiates_crc` is set, and in that of the other stores otherwise.
    pub(super) fn parse(text: &str, negotiates_crc: bool) -> Option<Self> {
        let words: Vec<_> = text.splitn(if negotiates_crc { 4 } else { 3 }, ' ').collect();
        let (name, sum, is_confirmed) = match words[..] {
            [name] if negotiates_crc => (name, None, false),
            [name, crc, length, flag] => {
                (name, Some((u64::from_str_radix(crc, 16).ok()?, length.parse().ok()?)), flag == "1")
            }
            [crc, length, name] => (name, Some((crc.parse().ok()?, length.parse().ok()?)), true),
            _ => return None,
        };
        Some(Self { name: name.to_owned(), sum, is_confirmed })
    }

    /// Formats the receipt in S3's spelling if `negotiates_crc` is set, and in that of the other stores otherwise.
    pub(super) fn text(&self, negotiates_crc: bool) -> String {
        match self.sum {
            None => self.name.clone(),
            Some((crc, length)) if negotiates_crc => {
                format!("{} {crc:016x} {length} {}", self.name, u8::from(self.is_confirmed))
            }
            Some((crc, length)) => format!("{crc} {length} {}", self.name),
        }
    }
}

/// The ETag that S3 gives an object whose parts have these MD5s.
pub(super) fn etag_of_parts(sums: &[impl AsRef<[u8]>]) -> String {
    let whole = sums.iter().fold(Md5::new(), |md5, sum| md5.chain_update(sum));
    format!("{}-{}", hex::encode(whole.finalize()), sums.len())
}

/// The CRC of the object that these parts make, if each has one.
pub(super) fn combined(crc: Option<Crc>, parts: &[Receipt]) -> Option<u64> {
    let crc = crc?;
    parts.iter().try_fold(checksum(crc, &[]), |sum, part| {
        part.sum.map(|(next, length)| checksum_combine(crc, sum, next, length))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn receipts_combine_to_the_check_value_of_the_crc() {
        for (crc, check) in [
            (Crc::Crc32Iscsi, 0xe306_9283),
            (Crc::Crc64Xz, 0x995d_c9bb_df19_39fa),
            (Crc::Crc64Nvme, 0xae8b_1486_0a79_9888),
        ] {
            let mut parts = ["", "1234", "5678", "9"].map(|data| {
                let sum = Payload::of(data.into(), Some(crc)).crc.zip(Some(data.len() as u64));
                Receipt { name: String::new(), sum, is_confirmed: true }
            });
            assert_eq!(combined(Some(crc), &parts), Some(check));
            parts[1].sum = None;
            assert_eq!(combined(Some(crc), &parts), None);
        }
        assert_eq!(["AAAAAAAAAAE=", "AAAA", "not base64!"].map(parse_crc), [Some(1), None, None]);
    }

    #[test]
    fn receipts_are_spelled_as_in_stored_journals() {
        for (text, negotiates_crc, name, sum, is_confirmed) in [
            ("\"e\" 0000000000000010 3 1", true, "\"e\"", Some((16, 3)), true),
            ("\"e\" 0000000000000010 3 0", true, "\"e\"", Some((16, 3)), false),
            ("\"e\"", true, "\"e\"", None, false),
            ("10 3 \"a b\"", false, "\"a b\"", Some((10, 3)), true),
        ] {
            let receipt = Receipt { name: name.into(), sum, is_confirmed };
            assert_eq!(receipt.text(negotiates_crc), text);
            assert_eq!(Receipt::parse(text, negotiates_crc), Some(receipt));
        }
    }
}
