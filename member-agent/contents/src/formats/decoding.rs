//! Turns the first bytes of a file into text: decompresses them, and finds their encoding.

use std::borrow::Cow;
use std::io::{self, Read};

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};

use crate::error::Unread;

/// How much of the text in a compressed file is parsed.
pub(super) const MAX_TEXT_BYTES: u64 = 4 << 20;
/// The base-2 logarithm of the largest window that a decoder may allocate, which is enough for `xz -9`. A decoder
/// touches only as much of its window as it decodes.
const MAX_WINDOW_LOG: u32 = 27;
/// How many bytes decide the guess of an encoding, counted from the first that is not ASCII.
const GUESS_BYTES: usize = 64 << 10;
/// Python's name for UTF-16 with a byte order mark.
pub(super) const UTF_16: &str = "utf-16";

/// pandas' name for the compression format that the magic bytes of a file show.
pub(super) fn compression_of(head: &[u8]) -> Option<&'static str> {
    match head {
        [0x1f, 0x8b, ..] => Some("gzip"),
        [b'B', b'Z', b'h', b'1'..=b'9', 0x31 | 0x17, ..] => Some("bz2"),
        [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Some("xz"),
        // The magic number of a zstd frame, or of a skippable frame.
        [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Some("zstd"),
        _ => None,
    }
}

/// Decompresses `head`, the beginning of a file, if its magic bytes show a compression format.
///
/// Returns the text, and the number of the file's bytes that it came from. `is_whole` says that `head` is the whole
/// file.
pub(super) fn decompress(head: &[u8], is_whole: bool) -> Result<(Cow<'_, [u8]>, u64), Unread> {
    let damaged = |_| Unread::invalid("it cannot be decompressed: it is damaged or incomplete");
    let mut unread_input = head;
    let decoder: Box<dyn Read + '_> = match compression_of(head) {
        Some("gzip") => Box::new(flate2::bufread::MultiGzDecoder::new(&mut unread_input)),
        Some("bz2") => Box::new(bzip2::bufread::MultiBzDecoder::new(&mut unread_input)),
        Some("xz") => {
            Box::new(lzma_rust2::XzReader::new_mem_limit(&mut unread_input, true, 1 << (MAX_WINDOW_LOG - 10)))
        }
        Some("zstd") => {
            let mut decoder = zstd::Decoder::with_buffer(&mut unread_input).map_err(damaged)?;
            decoder.window_log_max(MAX_WINDOW_LOG).map_err(damaged)?;
            Box::new(decoder)
        }
        _ if head.starts_with(b"PK\x03\x04") => {
            return Err(Unread::invalid("it is a ZIP archive or a workbook, and those are not read"));
        }
        _ => return Ok((head.into(), head.len() as u64)),
    };
    let mut text = Vec::new();
    let outcome = read_in_steps(decoder.take(MAX_TEXT_BYTES), &mut text);
    let consumed_bytes = (head.len() - unread_input.len()) as u64;
    match outcome {
        // The text was cut off at the limit, so never report the whole input as consumed, even if the decoder took it
        // all.
        Ok(()) if text.len() as u64 == MAX_TEXT_BYTES => Ok((text.into(), consumed_bytes.min(head.len() as u64 - 1))),
        Ok(()) => Ok((text.into(), head.len() as u64)),
        // An error is expected when only the beginning of the compressed file was read.
        Err(_) if !is_whole && !text.is_empty() => Ok((text.into(), consumed_bytes)),
        Err(error) => Err(damaged(error)),
    }
}

/// Like `read_to_end`, but in small reads. When truncated input ends, a decoder discards the output of the current
/// read, so small reads lose little text.
fn read_in_steps(mut decoder: impl Read, text: &mut Vec<u8>) -> io::Result<()> {
    let mut buffer = [0; 8192];
    loop {
        match decoder.read(&mut buffer)? {
            0 => return Ok(()),
            length => text.extend_from_slice(&buffer[..length]),
        }
    }
}

/// Decodes text, which may end within a character. Also returns Python's name for any encoding but UTF-8. Without a
/// byte order mark, that is a guess.
pub(crate) fn decode(bytes: &[u8]) -> (Cow<'_, str>, Option<&'static str>) {
    let guess = || {
        let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
        detector.feed(&bytes[..bytes.len().min(Encoding::ascii_valid_up_to(bytes) + GUESS_BYTES)], false);
        detector.guess(None, Utf8Detection::Allow)
    };
    let likely = match bytes {
        // The detector does not know UTF-16, in which ASCII characters alternate with zero bytes.
        [b'\t'..=b'~', 0, b'\t'..=b'~', 0, ..] => UTF_16LE,
        [0, b'\t'..=b'~', 0, b'\t'..=b'~', ..] => UTF_16BE,
        _ if is_mostly_utf_8(bytes) => UTF_8,
        _ => guess(),
    };
    // This lets a byte order mark override the encoding.
    let (text, encoding, _) = likely.decode(bytes);
    // Python knows the web's names, but for some of them has a codec with fewer characters.
    let name = match encoding.name() {
        "UTF-8" => None,
        _ if Encoding::for_bom(bytes).is_some() => Some(UTF_16),
        "UTF-16LE" => Some("utf-16-le"),
        "UTF-16BE" => Some("utf-16-be"),
        "Shift_JIS" => Some("cp932"),
        "EUC-KR" => Some("cp949"),
        "GBK" => Some("gb18030"),
        "Big5" => Some("cp950"),
        "windows-874" => Some("cp874"),
        name => Some(name),
    };
    (text, name)
}

/// Whether the stray bytes are no more than the valid characters beyond ASCII. The detector rules out UTF-8 at the
/// first stray byte, which would garble all other characters.
fn is_mostly_utf_8(bytes: &[u8]) -> bool {
    let (mut valid, mut stray) = (0, 0);
    for chunk in bytes.utf8_chunks() {
        valid += chunk.valid().chars().filter(|c| !c.is_ascii()).count();
        stray += usize::from(!chunk.invalid().is_empty());
    }
    stray <= valid
}
