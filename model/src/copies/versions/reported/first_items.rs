//! Parses a list of any length in bounded memory.

use std::fmt;

use serde::de::{IgnoredAny, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

/// The first `LIMIT` items of a list, and the number of the others.
#[derive(Debug)]
pub(super) struct FirstItems<T, const LIMIT: usize> {
    pub items: Vec<T>,
    pub surplus: usize,
}

impl<'de, T: Deserialize<'de>, const LIMIT: usize> Deserialize<'de> for FirstItems<T, LIMIT> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self { items: Vec::new(), surplus: 0 })
    }
}

impl<'de, T: Deserialize<'de>, const LIMIT: usize> Visitor<'de> for FirstItems<T, LIMIT> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<Self, A::Error> {
        while self.items.len() < LIMIT {
            let Some(item) = list.next_element()? else { return Ok(self) };
            self.items.push(item);
        }
        while list.next_element::<IgnoredAny>()?.is_some() {
            self.surplus += 1;
        }
        Ok(self)
    }
}
