//! Estimates the memory that a document takes once it is parsed, without allocating that memory.
//!
//! A document's length says little: a list of digits grows eightyfold, and YAML's aliases grow without limit.

use std::fmt;

use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::Value;

/// The estimated bytes of memory for one key or value, apart from its text. They include spare capacity in its
/// collection.
const NODE: usize = 128;
/// The estimated extra bytes for a non-empty list or mapping, which allocates room for several entries in advance.
const COLLECTION: usize = 256;

/// The size of a document with all its aliases expanded.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Footprint {
    /// The least number of bytes in which it could be written without aliases.
    pub text: usize,
    /// About how many bytes it takes as a [`Value`].
    pub memory: usize,
}

impl Footprint {
    pub const UNLIMITED: Self = Self { text: usize::MAX, memory: usize::MAX };

    /// The footprint of a JSON text up to its first error, where a parser would stop too.
    pub fn of_json(bytes: &[u8]) -> Self {
        let mut footprint = Self::default();
        let _ = footprint.measure(&mut serde_json::Deserializer::from_slice(bytes), Self::UNLIMITED);
        footprint
    }

    pub fn of_value(value: &Value) -> Self {
        Self::deserialize(value).unwrap_or_default()
    }

    /// Adds a document to this footprint.
    ///
    /// # Errors
    /// If the document is malformed, or as soon as the sum [exceeds](Self::exceeds) `limit`.
    pub fn measure<'de, D: Deserializer<'de>>(&mut self, document: D, limit: Self) -> Result<(), D::Error> {
        document.deserialize_any(Counter { sum: self, limit, is_key: false })
    }

    pub const fn exceeds(self, limit: Self) -> bool {
        self.text > limit.text || self.memory > limit.memory
    }
}

/// Measures a value instead of reading it, so that a struct can measure chosen fields of a document.
impl<'de> Deserialize<'de> for Footprint {
    fn deserialize<D: Deserializer<'de>>(document: D) -> Result<Self, D::Error> {
        let mut footprint = Self::default();
        footprint.measure(document, Self::UNLIMITED)?;
        Ok(footprint)
    }
}

struct Counter<'a> {
    sum: &'a mut Footprint,
    limit: Footprint,
    is_key: bool,
}

impl Counter<'_> {
    /// Adds one key or value with `text` bytes of text to the sum. Fails once the sum exceeds the limit.
    fn count<E: Error>(self, text: usize) -> Result<(), E> {
        self.sum.text += text.max(1);
        self.sum.memory += text + NODE;
        if self.sum.exceeds(self.limit) {
            return Err(E::custom("its aliases expand to too much data"));
        }
        Ok(())
    }

    fn child(&mut self, is_key: bool) -> Counter<'_> {
        Counter { sum: self.sum, limit: self.limit, is_key }
    }
}

impl<'de> DeserializeSeed<'de> for Counter<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, document: D) -> Result<(), D::Error> {
        if self.is_key { document.deserialize_str(self) } else { document.deserialize_any(self) }
    }
}

macro_rules! scalars {
    ($($method:ident($($type:ty)?))*) => {$(
        fn $method<E: Error>(self $(, _: $type)?) -> Result<(), E> {
            self.count(0)
        }
    )*};
}

impl<'de> Visitor<'de> for Counter<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(if self.is_key { "a string key" } else { "any valid JSON value" })
    }

    scalars!(visit_bool(bool) visit_i64(i64) visit_u64(u64) visit_i128(i128) visit_u128(u128) visit_f64(f64));
    scalars!(visit_unit() visit_none());

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        self.count(text.len())
    }

    /// Measures a list's items and the list itself. `COLLECTION` bytes are added once, if the list is not empty.
    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<(), A::Error> {
        let mut first_allocation = COLLECTION;
        while items.next_element_seed(self.child(false))?.is_some() {
            self.sum.memory += std::mem::take(&mut first_allocation);
        }
        self.count(0)
    }

    /// Measures a mapping's keys and values and the mapping itself. `COLLECTION` bytes are added once, if it is not
    /// empty.
    fn visit_map<A: MapAccess<'de>>(mut self, mut fields: A) -> Result<(), A::Error> {
        let mut first_allocation = COLLECTION;
        while fields.next_key_seed(self.child(true))?.is_some() {
            self.sum.memory += std::mem::take(&mut first_allocation);
            fields.next_value_seed(self.child(false))?;
        }
        self.count(0)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn small_values_count_for_more_than_their_text() {
        let value = json!({ "digits": vec![1; 1000], "text": "x".repeat(5000), "none": null });
        let text = value.to_string();
        let footprint = Footprint::of_json(text.as_bytes());
        assert_eq!(footprint, Footprint::of_value(&value));
        assert!((6000..text.len()).contains(&footprint.text), "{footprint:?}");
        assert!(footprint.memory > 5000 + 1000 * size_of::<Value>(), "{footprint:?}");
        assert!(Footprint::of_json(&text.as_bytes()[..text.len() - 1]).text > 6000);
    }
}
