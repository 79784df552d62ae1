//! The checksums of uploads.
//!
//! Every body is sent with its MD5, which all three stores compare before they keep it. GCS and OSS also report a CRC of
//! the whole object. That one is never sent, so a store can only have computed it from the bytes that it holds.

use std::fmt;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use crc_fast::{CrcAlgorithm, checksum, checksum_combine};
use md5::{Digest as _, Md5};

use crate::TransferError;
use crate::backend::local::blocking;

/// Shorter data is summed inline: 0.2 ms for MD5.
const SUM_INLINE: usize = 128 << 10;

pub(super) type Crc = CrcAlgorithm;

/// The body of an upload, with its checksums.
pub(super) struct Payload {
    pub(super) data: Bytes,
    pub(super) md5: [u8; 16],
    /// 0 for a store that has no CRC.
    pub(super) crc: u64,
    /// The MD5 is wrong on purpose, so a rejection is not retried.
    pub(super) is_probe: bool,
}

impl Payload {
    pub(super) fn of(data: Bytes, crc: Option<Crc>) -> Self {
        Self { md5: Md5::digest(&data).into(), crc: crc.map_or(0, |crc| checksum(crc, &data)), data, is_probe: false }
    }

    /// As [`Payload::of`], on a blocking thread if the data is large.
    pub(super) async fn compute(data: Bytes, crc: Option<Crc>) -> Result<Self, TransferError> {
        if data.len() < SUM_INLINE { Ok(Self::of(data, crc)) } else { blocking(move || Ok(Self::of(data, crc))).await }
    }

    pub(super) fn with_wrong_md5() -> Self {
        Self { data: "1".into(), is_probe: true, ..Self::of("2".into(), None) }
    }

    pub(super) fn content_md5(&self) -> String {
        BASE64_STANDARD.encode(self.md5)
    }
}

/// What the journal keeps of a part.
pub(super) struct Receipt {
    /// Its ETag or block id.
    pub(super) name: String,
    pub(super) crc: u64,
    pub(super) length: u64,
}

impl Receipt {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut words = text.splitn(3, ' ');
        Some(Self { crc: words.next()?.parse().ok()?, length: words.next()?.parse().ok()?, name: words.next()?.into() })
    }
}

impl fmt::Display for Receipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.crc, self.length, self.name)
    }
}

/// The CRC of the object that these parts make.
pub(super) fn combined(crc: Crc, parts: &[Receipt]) -> u64 {
    parts.iter().fold(checksum(crc, &[]), |sum, part| checksum_combine(crc, sum, part.crc, part.length))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn receipts_combine_to_the_check_value_of_the_crc() {
        for (crc, check) in [(Crc::Crc32Iscsi, 0xe306_9283), (Crc::Crc64Xz, 0x995d_c9bb_df19_39fa)] {
            let parts = ["1234", "5678", "9"].map(|data| {
                let (crc, length) = (Payload::of(data.into(), Some(crc)).crc, data.len() as u64);
                Receipt::parse(&Receipt { name: "\"a b\"".into(), crc, length }.to_string()).unwrap()
            });
            assert_eq!((combined(crc, &parts), parts[0].name.as_str()), (check, "\"a b\""));
        }
    }
}
