//! ② The part of the index that finds datasets by their texts: one row of SQLite's full-text search for each field.
//!
//! A row's id encodes the dataset's number, the length of its name and the field. Matches can therefore be ranked by
//! their ids alone, without a lookup for each of the many datasets that contain a common word.

use std::collections::{BTreeMap, HashMap};

use fluvial_base::manifest::hash::short_hash;
use fluvial_kinds::answers::search::{Field, Word, fold};
use rusqlite::{Connection, OptionalExtension as _, Result};

use super::heads::DatasetName;

/// The index stores trigrams (sequences of three characters), so it cannot find a shorter text.
pub(super) const MIN_CHARACTERS: usize = 3;
const FIELD_BITS: u32 = 4;
const LENGTH_BITS: u32 = 6;

/// The id of a dataset in the index. The high bits are its number, and the low bits the length of its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct Document(i64);

impl Document {
    /// Packs a dataset's row number in `documents` and the length of its name, capped to `LENGTH_BITS`, into one id.
    fn new(number: i64, name: &str) -> Self {
        Self(number << LENGTH_BITS | name.len().min((1 << LENGTH_BITS) - 1) as i64)
    }

    pub const fn name_length(self) -> i64 {
        self.0 & ((1 << LENGTH_BITS) - 1)
    }

    /// The id of the row in the table `words` that holds this dataset's text for `field`.
    const fn row(self, field: Field) -> i64 {
        self.0 << FIELD_BITS | field as i64
    }

    /// Looks up the dataset's namespace and name. Returns `None` if it is not in the index.
    pub fn name(self, db: &Connection) -> Result<Option<DatasetName>> {
        let mut select = db.prepare_cached("SELECT namespace, dataset FROM documents WHERE id = ?1")?;
        select.query_row([self.0 >> LENGTH_BITS], |row| row.try_into()).optional()
    }
}

/// Quotes a text as a string literal for a query of SQLite's full-text search.
pub(super) fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('"', "\"\""))
}

/// Replaces a dataset's searchable texts in the index. Empty `texts` remove the dataset from it.
pub(super) fn set(db: &Connection, (namespace, name): &DatasetName, texts: &[(Field, String)]) -> Result<()> {
    // Delete the old rows, unless the stored hash (`stamp`) shows that the texts are unchanged.
    let stamp = short_hash(&format!("{texts:?}"), 32);
    let mut select = db.prepare_cached("SELECT id, stamp FROM documents WHERE namespace = ?1 AND dataset = ?2")?;
    if let Some((document_id, stored_stamp)) =
        select.query_row([namespace, name], |row| <(i64, String)>::try_from(row)).optional()?
    {
        if stored_stamp == stamp {
            return Ok(());
        }
        let first_row = Document::new(document_id, name).row(Field::Name);
        db.prepare_cached("DELETE FROM words WHERE rowid BETWEEN ?1 AND ?2")?
            .execute([first_row, first_row + (1 << FIELD_BITS) - 1])?;
        db.prepare_cached("DELETE FROM documents WHERE id = ?1")?.execute([document_id])?;
    }
    if texts.is_empty() {
        return Ok(());
    }

    // Insert the dataset, and one row of normalized text for each field.
    let mut insert = db.prepare_cached("INSERT INTO documents (namespace, dataset, stamp) VALUES (?1, ?2, ?3)")?;
    let document = Document::new(insert.insert((namespace, name, stamp))?, name);
    let mut text_by_field: BTreeMap<Field, String> = BTreeMap::new();
    for (field, text) in texts {
        *text_by_field.entry(*field).or_default() += &(fold(text).replace('\0', " ") + "\n");
    }
    for (field, text) in text_by_field {
        db.prepare_cached("INSERT INTO words (rowid, text) VALUES (?1, ?2)")?.execute((document.row(field), text))?;
    }
    Ok(())
}

/// Records whether a dataset has a description that could not be read, and that its texts therefore lack.
pub(super) fn set_unread(db: &Connection, (namespace, name): &DatasetName, is_unread: bool) -> Result<()> {
    let sql = if is_unread {
        "INSERT OR IGNORE INTO unread_descriptions VALUES (?1, ?2)"
    } else {
        "DELETE FROM unread_descriptions WHERE namespace = ?1 AND dataset = ?2"
    };
    db.prepare_cached(sql)?.execute([namespace, name]).map(drop)
}

/// The datasets whose descriptions could not be read.
pub(super) fn unread(db: &Connection) -> Result<Vec<DatasetName>> {
    let mut select = db.prepare_cached("SELECT namespace, dataset FROM unread_descriptions")?;
    select.query_map([], |row| row.try_into())?.collect()
}

/// The size of the texts that the index has for a dataset.
pub(super) fn stored_bytes(db: &Connection, (namespace, name): &DatasetName) -> Result<usize> {
    let mut select = db.prepare_cached("SELECT id FROM documents WHERE namespace = ?1 AND dataset = ?2")?;
    let Some(number) = select.query_row([namespace, name], |row| row.get(0)).optional()? else { return Ok(0) };
    let first_row = Document::new(number, name).row(Field::Name);
    let mut sum = db.prepare_cached("SELECT total(octet_length(c0)) FROM words_content WHERE id BETWEEN ?1 AND ?2")?;
    let bytes: f64 = sum.query_row([first_row, first_row + (1 << FIELD_BITS) - 1], |row| row.get(0))?;
    Ok(bytes as usize)
}

/// Finds the datasets that may contain a word. Each comes with a bit mask of the fields in which the word may occur.
pub(super) fn find(db: &Connection, word: &Word) -> Result<HashMap<Document, u16>> {
    let long_parts = word.parts().iter().filter(|part| part.chars().count() >= MIN_CHARACTERS);
    let phrases = Vec::from_iter(long_parts.map(|part| quoted(part))).join(" AND ");
    let (sql, value) = if phrases.is_empty() {
        // No part is as long as a trigram, so scan the stored texts instead of the index.
        ("SELECT id FROM words_content WHERE instr(c0, ?1) > 0", word.parts().first().cloned().unwrap_or_default())
    } else {
        ("SELECT rowid FROM words WHERE words MATCH ?1", phrases)
    };

    // Each row id encodes a dataset and a field. Keep only the fields that the word applies to.
    let mut field_masks = HashMap::new();
    let mut select = db.prepare_cached(sql)?;
    let mut rows = select.query([value])?;
    while let Some(row) = rows.next()? {
        let id: i64 = row.get(0)?;
        let field_index = id & ((1 << FIELD_BITS) - 1);
        if Field::ALL.get(field_index as usize).is_some_and(|field| word.applies_to(*field)) {
            *field_masks.entry(Document(id >> FIELD_BITS)).or_default() |= 1 << field_index;
        }
    }
    Ok(field_masks)
}

/// Returns the greatest ranking weight among the fields in the bit mask `fields`, or `None` if no field counts. Fields
/// from a dataset's contents count only if `may_see_contents`.
pub(super) fn weight(fields: u16, may_see_contents: bool) -> Option<u32> {
    let present = Field::ALL.into_iter().filter(|field| fields & (1 << *field as u16) != 0);
    present.filter(|field| may_see_contents || !field.is_contents()).map(Field::weight).max()
}
