//! Reads the beginning of a text file: decompresses it, decodes it, and extrapolates the rows that a parser finds.

use std::borrow::Cow;
use std::io::{self, Read};

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};

use super::caveats::Caveat;
use super::header::{Header, Rows, exclusively};
use crate::error::Unread;
use crate::source::SourceFile;

/// How many bytes are read from the start of a file. This usually covers a whole bzip2 block, which cannot be decoded
/// in part.
const HEAD_BYTES: u64 = 512 << 10;
/// How much of the text in a compressed file is parsed.
const MAX_TEXT_BYTES: u64 = 4 << 20;
/// The base-2 logarithm of the largest window that a decoder may allocate, which is enough for `xz -9`. A decoder
/// touches only as much of its window as it decodes.
const MAX_WINDOW_LOG: u32 = 27;
/// How many bytes decide the guess of an encoding, counted from the first that is not ASCII.
const GUESS_BYTES: usize = 64 << 10;
/// Python's name for UTF-16 with a byte order mark.
const UTF_16: &str = "utf-16";

/// The beginning of a text.
pub(crate) struct Text {
    pub text: String,
    /// Whether `text` is the whole file. If not, its last line may be cut off.
    pub is_whole: bool,
    /// Python's name for the encoding, unless that is UTF-8.
    pub encoding: Option<&'static str>,
    /// How many of the file's bytes `text` came from.
    consumed: u64,
}

impl Text {
    /// Decompresses and decodes `head`, the beginning of a file of `size` bytes.
    fn of(head: &[u8], size: u64) -> Result<Self, Unread> {
        let (bytes, consumed) = decompress(head, head.len() as u64 == size)?;
        let (text, encoding) = decode(&bytes);
        if text.contains('\0') {
            return Err(Unread::invalid("it is not text"));
        }
        Ok(Self { text: text.into_owned(), is_whole: consumed == size, encoding, consumed })
    }

    /// The text without a last line that may be cut off.
    pub fn whole_lines(&self) -> &str {
        if self.is_whole { &self.text } else { self.text.rfind(['\n', '\r']).map_or("", |end| &self.text[..end]) }
    }

    pub(super) fn has_invalid_bytes(&self) -> bool {
        self.whole_lines().contains(char::REPLACEMENT_CHARACTER)
    }

    /// What is in doubt about the decoding of this text, and so about the names in its `header`.
    fn caveats(&self, header: &Header) -> [Option<Caveat>; 3] {
        let guess = self.encoding.filter(|name| *name != UTF_16);
        let is_doubtful = |c: char| c == char::REPLACEMENT_CHARACTER || (guess.is_some() && !c.is_ascii());
        let mut names = header.columns.iter().flat_map(|column| [&column.name, &column.data_type]);
        [
            guess.map(|name| Caveat::GuessedEncoding(name.to_owned())),
            self.has_invalid_bytes().then_some(Caveat::InvalidBytes),
            names.any(|name| name.contains(is_doubtful)).then_some(Caveat::DoubtfulNames),
        ]
    }
}

/// Reads, decompresses and decodes the beginning of a text file.
pub(crate) fn beginning(file: &SourceFile<'_>) -> Result<Text, Unread> {
    let head = file.read(0, HEAD_BYTES)?;
    let _exclusive = exclusively();
    Text::of(&head, file.size())
}

/// Passes the beginning of a text file to `parse`. The rows that `parse` counts are extrapolated to the whole file.
pub(super) fn read(
    file: &SourceFile<'_>,
    parse: impl FnOnce(&Text) -> Result<Option<Header>, Unread>,
) -> Result<Option<Header>, Unread> {
    let head = file.read(0, HEAD_BYTES)?;
    let _exclusive = exclusively();
    let text = Text::of(&head, file.size())?;
    if text.text.starts_with("version https://git-lfs.github.com/") {
        return Err(Unread::invalid("it is a pointer of Git LFS, and not the file itself"));
    } else if is_web_page(&text.text) {
        return Err(Unread::invalid("it is HTML or XML, perhaps the error page of a download"));
    }
    let Some(mut header) = parse(&text)? else { return Ok(None) };
    let caveats = text.caveats(&header);
    header.caveats.extend(caveats.into_iter().flatten());
    if let Some(name) = compression_of(&head) {
        header.dialect.get_or_insert_default().compression = Some(name.to_owned());
    }
    if text.is_whole {
        return Ok(Some(header));
    }
    let rows = Rows::extrapolate(header.rows.count().unwrap_or(0), text.consumed, file.size());
    Ok(Some(Header { rows, ..header }))
}

/// The reason for skipping a text of which not even one row was read.
pub(super) fn line_too_long() -> Unread {
    let (head, text) = (HEAD_BYTES >> 10, MAX_TEXT_BYTES >> 20);
    Unread::invalid(format!("its first line is too long: at most {head} KiB are read, and decompressed to {text} MiB"))
}

fn is_web_page(text: &str) -> bool {
    let start = text.trim_start();
    let begins_with = |tag: &str| start.get(..tag.len()).is_some_and(|own| own.eq_ignore_ascii_case(tag));
    ["<!doctype", "<html", "<?xml"].into_iter().any(begins_with)
}

/// pandas' name for the compression format that the magic bytes of a file show.
fn compression_of(head: &[u8]) -> Option<&'static str> {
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
fn decompress(head: &[u8], is_whole: bool) -> Result<(Cow<'_, [u8]>, u64), Unread> {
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
