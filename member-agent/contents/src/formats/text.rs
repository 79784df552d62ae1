//! Reads the beginning of a text file, and extrapolates the rows that a parser finds in it.

use super::caveats::Caveat;
use super::decoding::{MAX_TEXT_BYTES, UTF_16, compression_of, decode, decompress};
use super::header::{Header, Rows, exclusively};
use crate::error::Unread;
use crate::source::SourceFile;

/// How many bytes are read from the start of a file. This usually covers a whole bzip2 block, which cannot be decoded
/// in part.
const HEAD_BYTES: u64 = 512 << 10;

/// The beginning of a text.
pub(crate) struct Text {
    pub text: String,
    /// Whether `text` is the whole file. If not, its last line may be cut off.
    pub is_whole: bool,
    /// Python's name for the encoding, unless that is UTF-8.
    pub encoding: Option<&'static str>,
    /// How many of the file's bytes `text` came from.
    consumed: u64,
    file_size: u64,
    /// pandas' name for the file's compression.
    compression: Option<&'static str>,
}

impl Text {
    /// Decompresses and decodes `head`, the beginning of a file of `size` bytes.
    fn of(head: &[u8], size: u64) -> Result<Self, Unread> {
        let (bytes, consumed) = decompress(head, head.len() as u64 == size)?;
        let (text, encoding) = decode(&bytes);
        if text.contains('\0') {
            return Err(Unread::invalid("it is not text"));
        }
        let compression = compression_of(head);
        Ok(Self {
            text: text.into_owned(),
            is_whole: consumed == size,
            encoding,
            consumed,
            file_size: size,
            compression,
        })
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

/// Reads, decompresses and decodes the beginning of a text file, and passes it to `parse`. The lock on decoding is held
/// meanwhile, so `parse` must not read from a source.
pub(crate) fn read<T>(file: &SourceFile<'_>, parse: impl FnOnce(&Text) -> Result<T, Unread>) -> Result<T, Unread> {
    let head = file.read(0, HEAD_BYTES)?;
    let _exclusive = exclusively();
    parse(&Text::of(&head, file.size())?)
}

/// The header that `parse` finds in `text`. The rows that it counts are extrapolated to the whole file.
pub(super) fn header(
    text: &Text,
    parse: impl FnOnce(&Text) -> Result<Option<Header>, Unread>,
) -> Result<Option<Header>, Unread> {
    if text.text.starts_with("version https://git-lfs.github.com/") {
        return Err(Unread::invalid("it is a pointer of Git LFS, and not the file itself"));
    } else if is_web_page(&text.text) {
        return Err(Unread::invalid("it is HTML or XML, perhaps the error page of a download"));
    }
    let Some(mut header) = parse(text)? else { return Ok(None) };
    let caveats = text.caveats(&header);
    header.caveats.extend(caveats.into_iter().flatten());
    if let Some(name) = text.compression {
        header.dialect.get_or_insert_default().compression = Some(name.to_owned());
    }
    if text.is_whole {
        return Ok(Some(header));
    }
    let rows = Rows::extrapolate(header.rows.count().unwrap_or(0), text.consumed, text.file_size);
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
