//! Splits delimited text into rows, and keeps each row's place in the text.

use csv::StringRecord;

/// How a text is split.
#[derive(Clone, Copy)]
pub(super) struct Syntax {
    pub delimiter: u8,
    /// Whether a quotation mark at the start of a field encloses it. If not, it is a character like any other.
    pub has_quoting: bool,
    /// The quotation mark.
    pub quote: char,
    /// Whether rows are left out if they [look like comments](Row::is_comment). The first line never is.
    pub has_comments: bool,
}

pub(super) struct Row<'a> {
    pub fields: StringRecord,
    /// The row as it is written, without the line ends around it.
    pub text: &'a str,
    /// The offset of `text`.
    pub start: usize,
    /// How many fields are not blank.
    pub filled: usize,
}

impl Row<'_> {
    /// Whether the row looks like a comment. A row such as `#ff0000,red` does not.
    pub fn is_comment(&self) -> bool {
        self.text.strip_prefix('#').is_some_and(|rest| rest.starts_with([' ', '#']) || self.fields.len() == 1)
    }

    /// Whether the row is `header` again, as in files that were joined. A single name may be a value too.
    pub fn repeats(&self, header: &Row<'_>) -> bool {
        header.filled > 1 && self.text.trim_start_matches('\u{feff}') == header.text
    }

    /// The number of fields without the blank ones at the end.
    pub fn used_width(&self) -> usize {
        self.fields.len() - self.fields.iter().rev().take_while(|field| field.trim().is_empty()).count()
    }
}

impl Syntax {
    /// The rows of a text, including those with only blank fields.
    pub fn all_rows(self, text: &str) -> impl Iterator<Item = Row<'_>> {
        let mut builder = csv::ReaderBuilder::new();
        builder.has_headers(false).flexible(true).delimiter(self.delimiter).quoting(self.has_quoting);
        let mut reader = builder.quote(self.quote as u8).from_reader(text.as_bytes());
        let rows = std::iter::from_fn(move || {
            let from = reader.position().byte() as usize;
            let mut fields = StringRecord::new();
            if !reader.read_record(&mut fields).ok()? {
                return None;
            }
            let end = reader.position().byte() as usize;
            let written = text.get(from..end)?.trim_start_matches(['\r', '\n']);
            let filled = fields.iter().filter(|field| !field.trim().is_empty()).count();
            Some(Row { fields, text: written.trim_end_matches(['\r', '\n']), start: end - written.len(), filled })
        });
        rows.filter(move |row| !(self.has_comments && row.start > 0 && row.is_comment()))
    }

    /// The rows of a text that are not empty.
    pub fn rows(self, text: &str) -> impl Iterator<Item = Row<'_>> {
        self.all_rows(text).filter(|row| row.filled > 0)
    }

    /// Whether a row's quotation marks contradict this syntax. With quoting, a field of several lines must be closed at
    /// its end. Without, no field should be enclosed.
    pub fn is_misquoted(self, row: &Row<'_>) -> bool {
        let quote = self.quote;
        let enclosed = |field: &str| format!("{quote}{}{quote}", field.replace(quote, &format!("{quote}{quote}")));
        let contradicts = |field: &str| {
            if self.has_quoting {
                field.contains(['\r', '\n']) && !row.text.contains(&enclosed(field))
            } else {
                field.len() > 1 && field.starts_with(quote) && field.ends_with(quote)
            }
        };
        // The search for a field takes time in proportion to the row, so only the first fields of a row are checked.
        row.text.contains(quote) && row.fields.iter().take(1000).any(contradicts)
    }
}

/// The offsets of the lines after the first. A line ends with LF, CRLF or CR.
pub(super) fn line_starts(text: &str) -> impl Iterator<Item = usize> {
    text.match_indices(['\r', '\n']).filter(move |(at, _)| !text[*at..].starts_with("\r\n")).map(|(at, _)| at + 1)
}
