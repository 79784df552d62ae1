//! ② What a search matches, and how it ranks the datasets that it finds.
//!
//! A text matches if it contains each word of the query, in any order. Case and accents are ignored, and `*` stands for
//! any text.

use fluvial_base::contents::Contents;
use serde::{Deserialize, Serialize};
use unicode_normalization::UnicodeNormalization as _;
use unicode_normalization::char::is_combining_mark;

use crate::kinds::data::dataset::Dataset;
use crate::meta::{DESCRIPTION, OWNER, shown_annotations};
use crate::uri::redacted;

/// The most matches that a search hit shows.
const MAX_MATCHES: usize = 3;
/// How many characters an excerpt shows before the matched word. The whole excerpt has at most three times as many.
const CONTEXT: usize = 30;

/// A text in lower case and without accents.
pub fn fold(text: &str) -> String {
    if text.is_ascii() {
        return text.to_ascii_lowercase();
    }
    let mut folded = String::with_capacity(text.len());
    for letter in text.nfkd().filter(|character| !is_combining_mark(*character)).flat_map(char::to_lowercase) {
        // Unicode has no decomposition for these letters, but people type them without their marks.
        match letter {
            'ß' => folded += "ss",
            'æ' => folded += "ae",
            'œ' => folded += "oe",
            'ø' => folded.push('o'),
            'ł' => folded.push('l'),
            'đ' => folded.push('d'),
            'ı' => folded.push('i'),
            'ς' => folded.push('σ'),
            other => folded.push(other),
        }
    }
    folded
}

/// The part of a dataset that a searchable text comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Field {
    Name,
    /// The text `NAMESPACE/NAME`. Only a query word that contains a slash can match it.
    #[serde(rename(serialize = "name"))]
    FullName,
    Tag,
    Description,
    Label,
    Column,
    Owner,
    Table,
    Annotation,
    Source,
    Readme,
}

impl Field {
    pub const ALL: [Self; 11] = [
        Self::Name,
        Self::FullName,
        Self::Tag,
        Self::Description,
        Self::Label,
        Self::Column,
        Self::Owner,
        Self::Table,
        Self::Annotation,
        Self::Source,
        Self::Readme,
    ];

    /// The factor by which a match in this field counts in a dataset's score.
    pub const fn weight(self) -> u32 {
        match self {
            Self::Name | Self::FullName => 20,
            Self::Tag | Self::Description | Self::Label => 9,
            Self::Column => 8,
            Self::Owner | Self::Table => 6,
            Self::Annotation | Self::Readme => 4,
            Self::Source => 3,
        }
    }

    /// Whether the text comes from the contents of files, so that only users who may read the files may search it.
    pub const fn is_contents(self) -> bool {
        matches!(self, Self::Column | Self::Table | Self::Readme)
    }
}

/// Collects a dataset's searchable texts, each with the field that it comes from, sorted and without duplicates.
pub fn texts(dataset: &Dataset, contents: Option<&Contents>) -> Vec<(Field, String)> {
    let meta = &dataset.metadata;
    let mut texts =
        vec![(Field::Name, meta.name.clone()), (Field::FullName, format!("{}/{}", meta.namespace, meta.name))];
    // For Fluvial's own keys, only the value is searched. Otherwise a search for "description" would find every dataset
    // that has a description annotation.
    let searchable_text = |key: &str, value: &str| {
        if key.starts_with("fluvial.io/") { value.to_owned() } else { format!("{key}={value}") }
    };
    texts.extend(meta.labels.iter().map(|(key, value)| (Field::Label, searchable_text(key, value))));
    for (key, value) in shown_annotations(meta) {
        match key.as_str() {
            DESCRIPTION => texts.push((Field::Description, value.clone())),
            // The owner is added below. The others only trigger actions, such as a rescan.
            _ if key == OWNER || (key.starts_with("fluvial.io/") && key.ends_with("-requested")) => {}
            _ => texts.push((Field::Annotation, searchable_text(key, value))),
        }
    }
    texts.extend(meta.owner().map(|owner| (Field::Owner, owner.to_owned())));
    texts.extend(dataset.sources().iter().map(|source| (Field::Source, redacted(&source.mount_point))));
    let versions = dataset.status.iter().flat_map(|status| &status.versions);
    texts.extend(versions.flat_map(|version| &version.tags).map(|tag| (Field::Tag, tag.clone())));
    for table in contents.iter().flat_map(|contents| &contents.tables) {
        texts.push((Field::Table, table.path.clone()));
        for column in &table.columns {
            texts.push((Field::Column, column.name.clone()));
            texts
                .extend(member_names(&column.data_type).map(|name| (Field::Column, format!("{}.{name}", column.name))));
        }
    }
    texts.extend(
        contents.and_then(|contents| contents.readme.as_ref()).map(|readme| (Field::Readme, readme.text.clone())),
    );
    texts.sort();
    texts.dedup();
    texts
}

/// The names of the struct fields in a type such as `list<item: struct<email: string, age: int8>>`. The placeholders
/// `item` and `element` of lists are left out.
fn member_names(data_type: &str) -> impl Iterator<Item = &str> {
    let members = data_type.split(['<', ',']).filter_map(|member| Some(member.split_once(": ")?.0.trim()));
    members.filter(|name| !matches!(*name, "item" | "element"))
}

/// One word of a query, in lower case and without accents, split at its `*` wildcards.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Word(Vec<String>);

impl Word {
    pub fn parts(&self) -> &[String] {
        &self.0
    }

    pub fn has_slash(&self) -> bool {
        self.0.iter().any(|part| part.contains('/'))
    }

    /// Whether the word can match a text of this field.
    pub fn applies_to(&self, field: Field) -> bool {
        field != Field::FullName || self.has_slash()
    }

    /// Returns the byte offset at which the word's first part occurs in `text`, if all its parts occur in order. `text`
    /// must be in lower case and without accents.
    fn find(&self, text: &str) -> Option<usize> {
        let mut start = None;
        let mut position = 0;
        for part in &self.0 {
            let at = position + text[position..].find(part)?;
            start.get_or_insert(at);
            position = at + part.len();
        }
        Some(start.unwrap_or(0))
    }

    /// Scores a match in a folded text: 6 for the whole text, 4 for a whole word, 3 for the start of a word or a match
    /// with wildcards, and 1 inside a word. `None` if there is no match.
    fn quality(&self, text: &str) -> Option<u32> {
        self.find(text)?;
        let [part] = &self.0[..] else { return Some(3) };
        let quality = |(at, _): (usize, &str)| {
            let begins = !text[..at].ends_with(char::is_alphanumeric);
            let ends = !text[at + part.len()..].starts_with(char::is_alphanumeric);
            if begins && ends {
                4
            } else if begins {
                3
            } else {
                1
            }
        };
        if part == text { Some(6) } else { text.match_indices(part.as_str()).map(quality).max() }
    }
}

/// The place in a dataset where a word was found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Match {
    pub field: Field,
    /// The text, or the part of it around the word.
    pub text: String,
}

/// Strips quotes, commas and semicolons from both ends of a word. A word that has nothing else is returned as it is.
fn without_punctuation(word: &str) -> &str {
    let bare = word.trim_matches(['"', '\'', '`', '“', '”', ',', ';']);
    if bare.is_empty() { word } else { bare }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Query(Vec<Word>);

impl Query {
    pub fn new(text: &str) -> Self {
        let word = |text: &str| Word(text.split('*').filter(|part| !part.is_empty()).map(str::to_owned).collect());
        Self(fold(text).split_whitespace().map(without_punctuation).map(word).collect())
    }

    /// Parses a query for files. A leading `/` or `./` is removed from each word, because paths in a dataset have none.
    pub fn for_files(text: &str) -> Self {
        let words = text.split_whitespace().map(|word| word.trim_start_matches("./").trim_start_matches('/'));
        Self::new(&Vec::from_iter(words).join(" "))
    }

    pub fn words(&self) -> &[Word] {
        &self.0
    }

    /// Scores a file's name or path as the sum of the scores of the query's words. `None` unless every word matches.
    pub fn quality(&self, text: &str) -> Option<u32> {
        let text = fold(text);
        self.0.iter().map(|word| word.quality(&text)).sum()
    }

    /// A dataset's score and its best matches. `None` unless every word matches one of the texts. Each word adds the
    /// score of its best match.
    pub fn rank(&self, texts: &[(Field, String)]) -> Option<(u32, Vec<Match>)> {
        let folded_texts: Vec<String> = texts.iter().map(|(_, text)| fold(text)).collect();
        let mut total_score = 0;
        // Both lists hold matches as (score, index in `texts`, word).
        let mut best_matches = Vec::new();
        let mut other_matches = Vec::new();
        for word in &self.0 {
            let score = |(index, (field, _)): (usize, &(Field, String))| {
                let quality = word.quality(&folded_texts[index]).filter(|_| word.applies_to(*field))?;
                Some((field.weight() * quality, index, word))
            };
            let mut word_matches: Vec<_> = texts.iter().enumerate().filter_map(score).collect();
            word_matches.sort_by_key(|(score, index, _)| (std::cmp::Reverse(*score), *index));
            total_score += word_matches.first()?.0;
            best_matches.push(word_matches.remove(0));
            // Leave out further matches in a source's URI, because the URI usually just repeats the dataset's name.
            other_matches.extend(
                word_matches.into_iter().filter(|(_, index, _)| texts[*index].0 != Field::Source).take(MAX_MATCHES),
            );
        }
        // Show each word's best match first and then the others, but no text twice.
        let mut shown_indexes = std::collections::BTreeSet::new();
        let shown_matches = best_matches
            .into_iter()
            .chain(other_matches)
            .filter(|(_, index, _)| shown_indexes.insert(*index))
            .take(MAX_MATCHES);
        let matches =
            shown_matches.map(|(_, index, word)| Match { field: texts[index].0, text: excerpt(&texts[index].1, word) });
        Some((total_score, matches.collect()))
    }
}

/// Returns up to `3 * CONTEXT` characters of the line in which a word matches, with `…` where the line is cut.
fn excerpt(text: &str, word: &Word) -> String {
    let line = text.lines().find(|line| word.find(&fold(line)).is_some()).unwrap_or(text).trim();
    let folded = fold(line);
    // The position in the folded line is used for the original line, since folding rarely changes the number of
    // characters.
    let match_position = folded[..word.find(&folded).unwrap_or(0)].chars().count();
    let length = line.chars().count();
    let start = match_position.saturating_sub(CONTEXT).min(length.saturating_sub(3 * CONTEXT));
    let shown_text: String = line
        .chars()
        .skip(start)
        .take(3 * CONTEXT)
        .map(|character| if character.is_control() { ' ' } else { character })
        .collect();
    format!("{}{shown_text}{}", if start > 0 { "…" } else { "" }, if start + 3 * CONTEXT < length { "…" } else { "" })
}

/// The parameters of the API route `search`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Request {
    pub text: String,
    /// The namespace to search; empty for all namespaces.
    pub namespace: String,
    /// The maximum number of datasets to return. The same limit applies separately to files.
    pub limit: Option<u16>,
    pub only: Option<Only>,
    /// Whether to find the files of earlier versions too.
    pub all_versions: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Only {
    Datasets,
    Files,
}

/// The response of the API route `search`. The best hits come first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Results {
    pub datasets: Vec<DatasetHit>,
    pub files: Vec<FileHit>,
    pub more_datasets: bool,
    pub more_files: bool,
    /// What the search could not cover.
    pub warnings: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatasetHit {
    pub namespace: String,
    pub name: String,
    pub files: u64,
    pub size: u64,
    pub description: Option<String>,
    pub matches: Vec<Match>,
}

/// A file that a search has found. The fields have the names of the columns of the SQL table `files`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileHit {
    pub namespace: String,
    pub dataset: String,
    pub version: Option<u64>,
    pub path: String,
    pub size: u64,
    pub modified_at: Option<jiff::Timestamp>,
    pub digest: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rank(query: &str, field: Field, text: &str) -> Option<(u32, Vec<Match>)> {
        Query::new(query).rank(&[(field, text.to_owned())])
    }

    #[test]
    fn case_and_accents_are_ignored_on_both_sides() {
        for (query, text) in [
            ("societe", "Société"),
            ("SOCIÉTÉ", "socie\u{301}te\u{301}"),
            ("strasse lodz", "Łódź, Straße"),
            ("c*t", "ＣＡＴ"),
            ("\"prix\", societe", "Prix par société"),
        ] {
            assert!(rank(query, Field::Description, text).is_some(), "{query}");
        }
        assert_eq!(rank("t*c", Field::Description, "cat"), None);
        assert_eq!(rank("analytics", Field::FullName, "analytics/orders"), None);
    }

    #[test]
    fn the_creator_is_the_owner_only_until_another_is_named() {
        let owners = |dataset: &Dataset| {
            let owners = texts(dataset, None).into_iter().filter(|(field, _)| *field == Field::Owner);
            Vec::from_iter(owners.map(|(_, text)| text))
        };
        let mut dataset: Dataset = serde_json::from_str("{}").unwrap();
        dataset.metadata.annotations.insert(crate::meta::CREATOR.into(), "admin".into());
        assert_eq!(owners(&dataset), ["admin"]);
        dataset.metadata.annotations.insert(OWNER.into(), "sales".into());
        assert_eq!(owners(&dataset), ["sales"]);
    }

    #[test]
    fn the_fields_of_a_nested_column_are_found() {
        let names = member_names("list<item: struct<email: string, at: timestamp[ms, tz=+02:00]>>");
        assert_eq!(Vec::from_iter(names), ["email", "at"]);
    }

    #[test]
    fn a_whole_name_comes_first_and_a_fragment_last() {
        let places = [
            (Field::Name, "age"),
            (Field::Name, "age-copy-final"),
            (Field::Name, "agents"),
            (Field::Column, "age"),
            (Field::Description, "By age and town"),
            (Field::Name, "images"),
            (Field::Readme, "The age of each tree"),
        ];
        let scores = places.map(|(field, text)| rank("age", field, text).unwrap().0);
        assert!(scores.is_sorted_by(|one, next| one > next), "{scores:?}");
    }

    #[test]
    fn a_match_in_a_long_text_shows_its_surroundings() {
        let text = format!("# Title\n{} churn {}", "é".repeat(100), "b".repeat(100));
        let (_, matches) = rank("churn", Field::Readme, &text).unwrap();
        assert_eq!(matches[0].text, format!("…{} churn {}…", "é".repeat(29), "b".repeat(54)));
    }
}
