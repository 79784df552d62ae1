//! Finds keys that occur twice in a YAML mapping. The parsers silently keep the last value.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

/// The top-level keys that every object has exactly once. A repeated one means that a second object begins.
const IDENTITY: [&str; 3] = ["apiVersion", "kind", "metadata"];

/// A repeated key.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Duplicate {
    pub(super) key: String,
    pub(super) line: usize,
    /// Whether the key shows that a second object begins in the same document.
    pub(super) begins_object: bool,
}

/// Finds the first repeated key of each document. Stops where the text is no longer valid YAML, as in a stream of JSON
/// objects.
pub(super) fn find(text: &str) -> Vec<Duplicate> {
    let mut duplicates = Vec::new();
    for document in serde_yaml_ng::Deserializer::from_str(text) {
        let repeated_key = Cell::new(None);
        // The parser reveals its position only in errors, so the visitor fails on purpose at a repeated key.
        let Err(error) = (Walk { found: &repeated_key, is_top: true }).deserialize(document) else { continue };
        // An error without a recorded key is a real syntax error, which ends the search.
        let Some((RepeatedKey { key, begins_object }, position)) = repeated_key.take().zip(error.location()) else {
            break;
        };
        duplicates.push(Duplicate { key, line: position.line(), begins_object });
    }
    duplicates
}

/// A [`Duplicate`] whose line is not known yet.
struct RepeatedKey {
    key: String,
    begins_object: bool,
}

/// A visitor that walks through any value, and records the first repeated key in `found`.
#[derive(Clone, Copy)]
struct Walk<'a> {
    found: &'a Cell<Option<RepeatedKey>>,
    is_top: bool,
}

/// A visitor for one key of a mapping. It fails if the key is already in the set of that mapping's keys.
struct Key<'a>(Walk<'a>, &'a mut BTreeSet<String>);

macro_rules! ignore {
    ($($method:ident($type:ty))*) => {$(
        fn $method<E: Error>(self, _: $type) -> Result<(), E> {
            Ok(())
        }
    )*};
}

impl<'de> Visitor<'de> for Walk<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("any value")
    }

    ignore!(visit_bool(bool) visit_i64(i64) visit_u64(u64) visit_f64(f64) visit_str(&str));

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_none<E: Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        while items.next_element_seed(Self { is_top: false, ..self })?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<(), A::Error> {
        let mut seen = BTreeSet::new();
        while fields.next_key_seed(Key(self, &mut seen))?.is_some() {
            fields.next_value_seed(Self { is_top: false, ..self })?;
        }
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for Walk<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl Visitor<'_> for Key<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a key")
    }

    /// Accepts a key that is new in its mapping. Records a repeated key and fails, so that the parser reports its
    /// position.
    fn visit_str<E: Error>(self, key: &str) -> Result<(), E> {
        let Self(walk, seen) = self;
        if seen.insert(key.to_owned()) {
            return Ok(());
        }
        let begins_object = walk.is_top && IDENTITY.contains(&key);
        walk.found.set(Some(RepeatedKey { key: key.to_owned(), begins_object }));
        Err(E::custom("duplicate key"))
    }
}

impl<'de> DeserializeSeed<'de> for Key<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_str(self)
    }
}
