//! Chooses the delimiter, the quoting and the header of a text. Of several candidates, the one wins that gives rows of
//! steady width, and columns of steady types below a row of names.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::rows::{Row, Syntax, line_starts};
use crate::formats::values::{Kind, STRING, is_identifier, is_placeholder, is_usual_name, text_type};

const SAMPLE_ROWS: usize = 200;
/// The header is sought among this many rows.
const MAX_TITLE_ROWS: usize = 64;
/// Byte 1 is Hive's delimiter.
const COMMON_DELIMITERS: &[u8] = b",|;\x01\t";
/// These are more often part of a value, so they count only if all rows agree and the first one has names.
const RARE_DELIMITERS: &[u8] = b" :~^";

/// The first rows of a text, as one syntax splits them.
pub(super) struct Sample<'a> {
    text: &'a str,
    pub syntax: Syntax,
    pub rows: Vec<Row<'a>>,
    /// The kind of each field of `rows`.
    kinds: Vec<Vec<Kind>>,
    /// The most frequent number of fields.
    pub width: usize,
    /// `width` without the last columns, if those are blank in all rows of that width.
    used_width: usize,
    /// The most fields that a row of that width has filled.
    most_filled: usize,
}

/// Where a table begins.
pub(super) struct Start {
    /// The position of its first row in the sample.
    pub row: usize,
    /// That row differs from the ones below it as names differ from values.
    pub has_contrast: bool,
    /// That row has only words, but is data all the same.
    pub is_data: bool,
    pub is_doubtful: bool,
}

/// How much a row of words is like the rows of data below it.
#[derive(PartialEq, Eq)]
enum Likeness {
    Weak,
    Partial,
    Strong,
}

/// How much speaks for a row as the header.
struct Evidence {
    /// The number of fields that are names, less those that could be values of their columns.
    weight: isize,
    is_doubtful: bool,
}

impl<'a> Sample<'a> {
    pub fn of(text: &'a str, syntax: Syntax) -> Self {
        let rows: Vec<_> = syntax.rows(text).take(SAMPLE_ROWS).collect();
        let mut counts: BTreeMap<usize, usize> = BTreeMap::new();
        for row in &rows {
            *counts.entry(row.fields.len()).or_default() += 1;
        }
        let (width, _) = counts.into_iter().max_by_key(|(_, count)| *count).unwrap_or_default();
        let steady_rows = || rows.iter().filter(|row| row.fields.len() == width);
        let used_width = steady_rows().map(Row::used_width).max().unwrap_or(0);
        let most_filled = steady_rows().map(|row| row.filled).max().unwrap_or(0);
        let kinds = rows.iter().map(|row| row.fields.iter().map(Kind::of).collect()).collect();
        Self { text, syntax, rows, kinds, width, used_width, most_filled }
    }

    /// Splits the text at the delimiter with the best score, or by `usual` if none gives several columns.
    pub fn with_best_delimiter(text: &'a str, usual: Syntax) -> Self {
        let delimiters = RARE_DELIMITERS.iter().chain(COMMON_DELIMITERS).copied();
        let samples = delimiters
            .filter(|delimiter| text.as_bytes().contains(delimiter))
            .map(|delimiter| Self::of(text, Syntax { delimiter, ..usual }));
        let best = samples.filter_map(|sample| Some((sample.score()?, sample))).max_by_key(|(score, _)| *score);
        best.map_or_else(|| Self::of(text, usual), |(_, sample)| sample)
    }

    /// Orders delimiters: few changes of width count most, then many numbers, then many columns. In a tie,
    /// the last in its list wins. `None` if this one makes no table.
    fn score(&self) -> Option<(Reverse<usize>, bool, usize, usize)> {
        let steady_pairs = self.rows.windows(2).filter(|pair| pair.iter().all(|row| row.fields.len() == self.width));
        let breaks = self.rows.len() - steady_pairs.count();
        let is_common = COMMON_DELIMITERS.contains(&self.syntax.delimiter);
        let is_steady = || breaks == 1 || (breaks == 2 && self.is_from_r(0));
        // A timestamp has a space and colons, but is one value.
        let is_convincing =
            || is_steady() && self.evidence(0).is_some() && self.rows.iter().all(|row| text_type(row.text) == STRING);
        let numbers = self.kinds.iter().flatten().filter(|kind| **kind == Kind::Number).count();
        (self.width > 1 && (is_common || is_convincing())).then_some((Reverse(breaks), is_common, numbers, self.width))
    }

    /// Drops the quoting if fewer lines of the whole text are then out of shape. Also returns whether the choice leaves
    /// the number of rows in doubt.
    pub fn with_best_quoting(self) -> (Self, bool) {
        if !self.text.contains(self.syntax.quote) {
            return (self, false);
        }
        let count = |syntax: Syntax| {
            syntax.rows(self.text).fold((0_usize, 0_usize), |(rows, bad_lines), row| {
                let is_bad = row.fields.len() != self.width || syntax.is_misquoted(&row);
                (rows + 1, bad_lines + if is_bad { line_starts(row.text).count() + 1 } else { 0 })
            })
        };
        let unquoted = Syntax { has_quoting: false, ..self.syntax };
        let ((rows, bad_lines), (unquoted_rows, unquoted_bad_lines)) = (count(self.syntax), count(unquoted));
        let is_tie = bad_lines == unquoted_bad_lines && rows != unquoted_rows;
        // Many writers of TSV never quote, but nearly all writers of CSV do.
        let is_tsv = matches!(self.syntax.delimiter, b'\t' | 1);
        let is_better = unquoted_bad_lines < bad_lines && (is_tsv || rows != unquoted_rows);
        if is_better || (is_tie && is_tsv) {
            (Self::of(self.text, unquoted), is_tie || !is_tsv)
        } else {
            (self, is_tie)
        }
    }

    /// Finds the first row below any titles. The sample must not be empty.
    ///
    /// The search ends at the first row that is as full as any. Below it, a row with a word in place of a number would
    /// pass for a header.
    pub fn start(&self) -> Start {
        let limit = self.rows.len().min(MAX_TITLE_ROWS);
        let first_full = (0..limit).find(|at| self.is_full(*at)).unwrap_or(0);
        let candidates = (0..=first_full).filter_map(|at| Some((at, self.evidence(at)?)));
        let best = candidates.max_by_key(|(at, evidence)| (evidence.weight, self.rows[*at].filled, Reverse(*at)));
        if let Some((at, evidence)) = best {
            let row = &self.rows[at];
            let likeness = self.likeness(at);
            let lacks_only_index =
                row.filled + 1 == self.most_filled && (row.fields[0].is_empty() || self.is_from_r(at));
            let has_second_header = self.evidence(at + 1).is_some_and(|next| !next.is_doubtful);
            let is_doubtful = evidence.is_doubtful
                || likeness == Likeness::Partial
                || has_second_header
                || self.may_be_title(at)
                || !(self.is_full(at) || lacks_only_index);
            let is_data = likeness == Likeness::Strong;
            return Start { row: at, has_contrast: !is_data, is_data, is_doubtful };
        }

        // A title may be as full as the table. Then only a blank line below it sets it apart from a header.
        let weight = |at| {
            let evidence = self.evidence(at).filter(|evidence| !evidence.is_doubtful && self.is_full(at));
            evidence.map_or(0, |evidence| evidence.weight)
        };
        let is_text = |kinds: &Vec<Kind>| kinds.iter().all(|kind| matches!(kind, Kind::Word | Kind::Missing));
        let below_gap = (first_full..limit).find(|at| self.has_gap_below(*at)).map(|at| at + 1);
        let below_title = below_gap.filter(|at| {
            let least_weight = if self.kinds[..*at].iter().all(is_text) { 1 } else { 2 };
            !self.has_gap_below(*at) && weight(*at) >= least_weight
        });
        // Of two rows of names, the second may have units or be data, so the first is taken.
        let upper_names = (is_text(&self.kinds[first_full]) && weight(first_full + 1) > 0).then_some(first_full);
        if let Some(row) = below_title.or(upper_names) {
            return Start { row, has_contrast: true, is_data: false, is_doubtful: true };
        }

        let is_title = |row: &Row<'_>| row.fields.len() < self.used_width || 2 * row.filled <= self.most_filled;
        let at = self.rows[..first_full].iter().take_while(|row| is_title(row)).count();
        // A last row below several names is a row that is too wide, and not the header of an empty table.
        let at = at - usize::from(at > 0 && at + 1 == self.rows.len() && self.rows[at - 1].filled > 1);
        let is_doubtful = !self.is_full(at) || self.rows[..at].iter().any(|row| row.filled > 1);
        Start {
            row: at,
            has_contrast: self.has_identifiers(at) || self.has_usual_names(at),
            is_data: false,
            is_doubtful,
        }
    }

    /// Whether a row has only words, of which none recurs in its column, and the first or any two are usual names.
    fn has_usual_names(&self, at: usize) -> bool {
        let fields = &self.rows[at].fields;
        fields.len() >= self.used_width
            && (is_usual_name(&fields[0]) || fields.iter().filter(|field| is_usual_name(field)).count() > 1)
            && (0..fields.len()).all(|index| self.kinds[at][index] == Kind::Word && !self.recurs(at, index))
    }

    /// Whether every second field is empty from a row on, as when the delimiter is `||`.
    pub fn has_doubled_delimiter(&self, at: usize) -> bool {
        self.width > 2 && self.rows[at..].iter().all(|row| row.fields.iter().skip(1).step_by(2).all(str::is_empty))
    }

    /// Whether a row has only identifiers, of which none recurs in its column, above a column that has hardly any.
    fn has_identifiers(&self, at: usize) -> bool {
        let fields = &self.rows[at].fields;
        let is_name = |(index, field): (usize, &str)| {
            is_identifier(field) && self.kinds[at][index] == Kind::Word && !self.recurs(at, index)
        };
        let unlike_values = |index: usize| {
            let values = || self.below(at, index).filter(|(_, kind)| *kind != Kind::Missing);
            let unlike = values().filter(|(value, _)| !is_identifier(value)).count();
            if 10 * unlike >= 9 * values().count() { unlike } else { 0 }
        };
        fields.len() >= self.used_width
            && fields.iter().enumerate().all(is_name)
            && (0..fields.len()).map(unlike_values).sum::<usize>() > 1
    }

    /// Judges a row that has words where the rows below it have numbers or dates, as a header has.
    ///
    /// It is data if those words are placeholders, and its other words are written like their columns. A header keeps
    /// to one style, so it is also data if they are in lower case beside a field such as `Al Ray` above `Bo Li`. It may
    /// be data if one of the other words recurs, or if only they have capitals.
    fn likeness(&self, at: usize) -> Likeness {
        let words_below = |index: usize| self.below(at, index).filter(|(_, kind)| *kind == Kind::Word);
        let words = self.rows[at].fields.iter().enumerate().filter(|(index, _)| self.kinds[at][*index] == Kind::Word);
        let (above_text, above_others): (Vec<_>, Vec<_>) = words
            .filter(|(index, _)| self.below(at, *index).any(|(_, kind)| kind != Kind::Missing))
            .partition(|(index, _)| words_below(*index).next().is_some());
        let has_capital = |text: &str| text.trim().starts_with(char::is_uppercase);
        let style = |text: &str| (has_capital(text), is_identifier(text));
        let is_alike =
            |&(index, word): &(usize, &str)| words_below(index).any(|(value, _)| style(value) == style(word));
        let is_proper_name = |text: &str| has_capital(text) && text.trim().contains(' ') && !is_usual_name(text);
        let has_proper_name = above_text
            .iter()
            .any(|(index, word)| is_proper_name(word) && words_below(*index).any(|(value, _)| is_proper_name(value)));
        let are_lowercase = above_others.iter().all(|(_, word)| word.chars().all(|c| c.is_lowercase() || c == ' '));
        if above_others.is_empty() || !above_text.iter().any(is_alike) {
            return Likeness::Weak;
        } else if (has_proper_name && are_lowercase) || above_others.iter().all(|(_, word)| is_placeholder(word)) {
            return Likeness::Strong;
        }
        let capitalized = above_text.iter().filter(|(_, word)| has_capital(word));
        let has_two_styles =
            are_lowercase && capitalized.flat_map(|(_, word)| word.split_whitespace()).count() > above_others.len();
        let has_value = above_text.iter().any(|(index, _)| self.recurs(at, *index));
        if above_text.iter().all(is_alike) && (has_two_styles || has_value) {
            Likeness::Partial
        } else {
            Likeness::Weak
        }
    }

    /// Whether the field `index` of a row stands in its column again.
    fn recurs(&self, at: usize, index: usize) -> bool {
        self.below(at, index).any(|(value, _)| value == &self.rows[at].fields[index])
    }

    /// Whether a row is a header above R's row names. A title may be one field short too, but R quotes its names.
    fn is_from_r(&self, at: usize) -> bool {
        self.lacks_index(at) && self.rows[at].filled > 1 && self.rows[at].text.starts_with('"')
    }

    /// Whether a row is one field short, as the header is where R writes row names as a first column.
    pub fn lacks_index(&self, at: usize) -> bool {
        self.rows[at].fields.len() + 1 == self.used_width
    }

    /// Whether a row has as many filled fields as any. pandas leaves the name of the first column blank.
    fn is_full(&self, at: usize) -> bool {
        let row = &self.rows[at];
        row.filled + usize::from(self.most_filled > 2 && row.fields[0].is_empty()) >= self.most_filled
    }

    /// Whether a row is set apart as a title is: only it has spaces after its delimiters, or a blank line below it.
    fn may_be_title(&self, at: usize) -> bool {
        let has_spaces = |row: &Row<'_>| row.fields.iter().skip(1).any(|field| field.starts_with(' '));
        (has_spaces(&self.rows[at]) && !self.rows[at + 1..].iter().any(has_spaces))
            || (!self.syntax.has_comments && self.has_gap_below(at) && !self.has_gap_below(at + 1))
    }

    fn has_gap_below(&self, at: usize) -> bool {
        let Some([row, next]) = self.rows.get(at..at + 2) else { return false };
        line_starts(&self.text[row.start + row.text.len()..next.start]).count() > 1
    }

    /// The fields below the field `index` of a row, with their kinds. Footnotes and repeats of the row are left out.
    fn below(&self, at: usize, index: usize) -> impl Iterator<Item = (&str, Kind)> {
        let column = index + usize::from(self.lacks_index(at));
        self.rows.iter().zip(&self.kinds).skip(at + 1).filter_map(move |(row, kinds)| {
            let is_footnote = self.used_width > 1 && row.filled == 1 && kinds[0] == Kind::Word;
            let is_data = !is_footnote && row.fields.len() >= self.used_width && !row.repeats(&self.rows[at]);
            let field = row.fields.get(column).filter(|_| is_data)?;
            Some((field, kinds[column]))
        })
    }

    /// Compares a row with the columns below it. Returns `None` if nothing shows that it has names.
    fn evidence(&self, at: usize) -> Option<Evidence> {
        let row = self.rows.get(at)?;
        let unnamed_index = usize::from(self.lacks_index(at) || row.fields[0].is_empty());
        if row.fields.len() + 1 < self.used_width || 2 * (row.filled + unnamed_index) <= self.most_filled {
            return None;
        }
        let (mut names, mut figures, mut numbers) = (0_isize, 0_isize, 0_isize);
        for (index, kind) in self.kinds[at].iter().enumerate() {
            let below = || self.below(at, index).map(|(_, kind)| kind).filter(|kind| *kind != Kind::Missing);
            let is_like_below = below().any(|other| other == *kind);
            match kind {
                _ if below().next().is_none() => {}
                Kind::Word => names += isize::from(!is_like_below),
                Kind::Number => numbers += isize::from(is_like_below),
                _ if is_like_below => return None,
                Kind::Figure => figures += isize::from(below().all(|other| other == Kind::Number)),
                Kind::Address | Kind::Missing => {}
            }
        }
        // Dates above numbers name columns, and so does a blank or `#` above the numbers of the rows.
        names += if figures > 1 { figures } else { 0 };
        let mut first_column = self.below(at, 0).peekable();
        let has_index = first_column.peek().is_some() && first_column.all(|(_, kind)| kind == Kind::Number);
        names += isize::from(numbers == 0 && has_index && matches!(&row.fields[0], "" | "#"));
        match self.numbers_as_names(at) {
            Some(is_doubtful) => Some(Evidence { weight: names + numbers, is_doubtful }),
            None => (names > 0).then_some(Evidence { weight: names - numbers, is_doubtful: numbers > 0 }),
        }
    }

    /// If the numbers in a row name its columns, returns whether that is in doubt. Successive years do. So does, with
    /// doubt, a rising scale of whole numbers, such as wavelengths, above much smaller fractions.
    fn numbers_as_names(&self, at: usize) -> Option<bool> {
        let fields = self.rows[at].fields.iter().zip(&self.kinds[at]).enumerate();
        let numbers: Vec<(usize, u32)> = fields
            .filter(|(_, (_, kind))| !matches!(kind, Kind::Word | Kind::Missing))
            .map(|(index, (field, _))| Some((index, field.trim().parse::<u32>().ok()?)))
            .collect::<Option<_>>()?;
        let steps = || numbers.windows(2).map(|pair| i64::from(pair[1].1) - i64::from(pair[0].1));
        let are_years =
            numbers.iter().all(|(_, year)| (1800..2200).contains(year)) && steps().all(|step| step.abs() == 1);
        let is_above_fractions = |&(index, number): &(usize, u32)| {
            let is_small = |value: f64| 2.0 * value.abs() < f64::from(number);
            let mut below = self.below(at, index).filter(|(_, kind)| *kind != Kind::Missing).peekable();
            below.peek().is_some()
                && below.all(|(field, _)| {
                    field.contains(['.', ',']) && field.trim().replace(',', ".").parse::<f64>().is_ok_and(is_small)
                })
        };
        let is_scale = || steps().all(|step| step > 0) && numbers.iter().all(is_above_fractions);
        (numbers.len() > 1 && (are_years || is_scale())).then_some(!are_years)
    }
}
