//! ① Deserializes kinds from JSON values, and reports the paths of errors and unknown fields.
//!
//! `serde_path_to_error` and `serde_ignored` do the same by wrapping any deserializer, but each wrapper is a new type
//! for which all kinds would be compiled again. This one type serves all reads of values.
//!
//! Invariant: it behaves like `serde_json`, except that it rejects an array in place of an object, which `serde_json`
//! would read as positional fields.

use std::cell::RefCell;
use std::fmt::Write as _;

use fluvial_base::helpers::text::printable;
use serde::de::value::BorrowedStrDeserializer;
use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error as _, IntoDeserializer as _, MapAccess, SeqAccess, Unexpected,
    VariantAccess, Visitor,
};
use serde::forward_to_deserialize_any;
use serde_json::{Error, Value, map};

/// Diagnostics collected while deserializing, as paths such as `spec.mounts[0].name`. The root is `.`.
#[derive(Debug, Default)]
pub(crate) struct Diagnostics {
    /// The path of the first invalid value.
    pub(crate) mismatch: RefCell<Option<String>>,
    /// Fields that the type does not have.
    pub(crate) unknown: RefCell<Vec<String>>,
}

/// A position in the document, linked to its parent.
#[derive(Clone, Copy)]
pub(crate) struct JsonPosition<'p> {
    parent: Option<&'p JsonPosition<'p>>,
    step: Step<'p>,
    diagnostics: &'p Diagnostics,
}

#[derive(Clone, Copy)]
enum Step<'p> {
    Root,
    Field(&'p str),
    Item(usize),
}

impl<'p> JsonPosition<'p> {
    pub(crate) const fn root(diagnostics: &'p Diagnostics) -> Self {
        Self { parent: None, step: Step::Root, diagnostics }
    }

    /// The position of a field or item of the value at this position.
    const fn inside(&'p self, step: Step<'p>) -> Self {
        Self { parent: Some(self), step, diagnostics: self.diagnostics }
    }

    /// Appends the path of this position, such as `spec.mounts[0]`, to `path`.
    fn write(&self, path: &mut String) {
        if let Some(parent) = self.parent {
            parent.write(path);
        }
        match self.step {
            Step::Root => {}
            Step::Field(name) => {
                if !path.is_empty() {
                    path.push('.');
                }
                path.push_str(&printable(name));
            }
            Step::Item(index) => {
                let _ = write!(path, "[{index}]");
            }
        }
    }

    /// The path of this position as text; `.` for the root.
    fn path(&self) -> String {
        let mut path = String::new();
        self.write(&mut path);
        if path.is_empty() { ".".to_owned() } else { path }
    }

    /// Records the path of an error. Errors propagate outward, so the first call has the most specific path.
    fn record_mismatch(&self) {
        self.diagnostics.mismatch.borrow_mut().get_or_insert_with(|| self.path());
    }
}

/// A value and its position in the document.
#[derive(Clone, Copy)]
pub(crate) struct ValueDeserializer<'de, 'p> {
    pub(crate) value: &'de Value,
    pub(crate) position: &'p JsonPosition<'p>,
}

impl<'de> ValueDeserializer<'de, '_> {
    /// Deserializes the value, recording its path on failure.
    pub(crate) fn read<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        let read = seed.deserialize(self);
        if read.is_err() {
            self.position.record_mismatch();
        }
        read
    }

    /// The error for a value that is not of the expected type.
    #[cold]
    fn mismatch(self, expected: &dyn serde::de::Expected) -> Error {
        let found = match self.value {
            Value::Null => Unexpected::Unit,
            Value::Bool(value) => Unexpected::Bool(*value),
            Value::Number(number) => match (number.as_u64(), number.as_i64()) {
                (Some(number), _) => Unexpected::Unsigned(number),
                (None, Some(number)) => Unexpected::Signed(number),
                (None, None) => Unexpected::Float(number.as_f64().unwrap_or(f64::NAN)),
            },
            Value::String(text) => Unexpected::Str(text),
            Value::Array(_) => Unexpected::Seq,
            Value::Object(_) => Unexpected::Map,
        };
        Error::invalid_type(found, expected)
    }

    /// Visits a number as the first of `u64`, `i64` and `f64` that can hold it. Fails for any other value.
    fn number<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let Value::Number(number) = self.value else { return Err(self.mismatch(&visitor)) };
        match (number.as_u64(), number.as_i64(), number.as_f64()) {
            (Some(number), _, _) => visitor.visit_u64(number),
            (None, Some(number), _) => visitor.visit_i64(number),
            (None, None, number) => visitor.visit_f64(number.unwrap_or(f64::NAN)),
        }
    }

    /// Visits a string. Fails for any other value.
    fn text<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.value {
            Value::String(text) => visitor.visit_borrowed_str(text),
            _ => Err(self.mismatch(&visitor)),
        }
    }

    /// Visits an array. It is an error if the visitor leaves any of its items unread.
    fn list<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.value {
            Value::Array(items) => {
                let mut items = Items { items: items.iter(), index: 0, position: self.position };
                let read = visitor.visit_seq(&mut items)?;
                if items.items.len() > 0 {
                    return Err(Error::invalid_length(items.index + items.items.len(), &"fewer elements in array"));
                }
                Ok(read)
            }
            _ => Err(self.mismatch(&visitor)),
        }
    }

    /// Visits an object. Fails for any other value, including an array, which `serde_json` would accept for a struct.
    fn object<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.value {
            Value::Object(fields) => {
                visitor.visit_map(Fields { fields: fields.iter(), next: None, position: self.position })
            }
            Value::Array(_) => Err(Error::custom("a list, where an object is expected")),
            _ => Err(self.mismatch(&visitor)),
        }
    }
}

macro_rules! as_number {
    ($($method:ident)*) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            self.number(visitor)
        })*
    };
}

impl<'de> Deserializer<'de> for ValueDeserializer<'de, '_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.value {
            Value::Null => visitor.visit_unit(),
            Value::Bool(value) => visitor.visit_bool(*value),
            Value::Number(_) => self.number(visitor),
            Value::String(text) => visitor.visit_borrowed_str(text),
            Value::Array(_) => self.list(visitor),
            Value::Object(_) => self.object(visitor),
        }
    }

    as_number! {
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
        deserialize_f32 deserialize_f64
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.value {
            Value::Bool(value) => visitor.visit_bool(*value),
            _ => Err(self.mismatch(&visitor)),
        }
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.text(visitor)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.text(visitor)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.list(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.object(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.object(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.value {
            Value::Null => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _name: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        // A variant is written either as its name, or as an object that maps its name to its content.
        let variant = match self.value {
            Value::String(name) => Variant { name, content: None, position: self.position },
            Value::Object(fields) => match fields.iter().next() {
                Some((name, content)) if fields.len() == 1 => {
                    Variant { name, content: Some(content), position: self.position }
                }
                _ => return Err(Error::invalid_value(Unexpected::Map, &"map with a single key")),
            },
            _ => return Err(self.mismatch(&"string or map")),
        };
        visitor.visit_enum(variant)
    }

    /// Records the path of an unknown field and skips its value. Serde calls this method only for unknown fields.
    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.position.diagnostics.unknown.borrow_mut().push(self.position.path());
        visitor.visit_unit()
    }

    forward_to_deserialize_any! {
        char bytes byte_buf unit unit_struct tuple tuple_struct identifier
    }
}

struct Items<'de, 'p> {
    items: std::slice::Iter<'de, Value>,
    index: usize,
    position: &'p JsonPosition<'p>,
}

impl<'de> SeqAccess<'de> for &mut Items<'de, '_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        let Some(value) = self.items.next() else { return Ok(None) };
        let position = self.position.inside(Step::Item(self.index));
        self.index += 1;
        ValueDeserializer { value, position: &position }.read(seed).map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.items.len())
    }
}

struct Fields<'de, 'p> {
    fields: map::Iter<'de>,
    next: Option<(&'de str, &'de Value)>,
    position: &'p JsonPosition<'p>,
}

impl<'de> MapAccess<'de> for Fields<'de, '_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        let Some((name, value)) = self.fields.next() else { return Ok(None) };
        self.next = Some((name, value));
        seed.deserialize(BorrowedStrDeserializer::new(name)).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        let Some((name, value)) = self.next.take() else { return Err(Error::custom("value is missing")) };
        let position = self.position.inside(Step::Field(name));
        ValueDeserializer { value, position: &position }.read(seed)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.fields.len())
    }
}

/// An enum variant in JSON: its name, and its content unless it was written as a bare string.
struct Variant<'de, 'p> {
    name: &'de str,
    content: Option<&'de Value>,
    position: &'p JsonPosition<'p>,
}

impl<'de> Variant<'de, '_> {
    /// Deserializes the variant's content with `read`, and records its path on failure. `expected` describes the
    /// content in the error for a variant that has none.
    fn content<T>(
        self,
        expected: &str,
        read: impl FnOnce(ValueDeserializer<'de, '_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let Some(value) = self.content else { return Err(Error::invalid_type(Unexpected::UnitVariant, &expected)) };
        let position = self.position.inside(Step::Field(self.name));
        let read = read(ValueDeserializer { value, position: &position });
        if read.is_err() {
            position.record_mismatch();
        }
        read
    }
}

impl<'de> EnumAccess<'de> for Variant<'de, '_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        Ok((seed.deserialize(self.name.into_deserializer())?, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'de, '_> {
    type Error = Error;

    /// Accepts a variant without content or with `null`. Any other content is an error, whose path is recorded.
    fn unit_variant(self) -> Result<(), Error> {
        match self.content {
            None | Some(Value::Null) => Ok(()),
            Some(_) => self.content("null", |value| Err(value.mismatch(&"null"))),
        }
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        self.content("newtype variant", |value| seed.deserialize(value))
    }

    fn tuple_variant<V: Visitor<'de>>(self, _length: usize, visitor: V) -> Result<V::Value, Error> {
        self.content("tuple variant", |value| value.list(visitor))
    }

    fn struct_variant<V: Visitor<'de>>(self, _fields: &'static [&'static str], visitor: V) -> Result<V::Value, Error> {
        self.content("struct variant", |value| value.object(visitor))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::marker::PhantomData;

    use serde::Deserialize;
    use serde_json::json;

    use super::*;

    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(rename_all = "camelCase", default)]
    struct Sample {
        text: String,
        small: Option<u8>,
        signed: i64,
        ratio: f64,
        flag: bool,
        choice: Option<Choice>,
        items: Vec<Sample>,
        map: BTreeMap<String, Sample>,
        anything: Value,
        #[serde(flatten)]
        flat: Flat,
    }

    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(default)]
    struct Flat {
        inner: Option<u16>,
    }

    #[derive(Debug, PartialEq, Deserialize)]
    #[serde(rename_all = "camelCase")]
    enum Choice {
        Plain,
        Number(u8),
        Named { key: String },
    }

    fn read(value: &Value) -> (Result<Sample, String>, Option<String>) {
        let diagnostics = Diagnostics::default();
        let read = ValueDeserializer { value, position: &JsonPosition::root(&diagnostics) }.read(PhantomData::<Sample>);
        (read.map_err(|error| error.to_string()), diagnostics.mismatch.take())
    }

    #[test]
    fn values_are_read_as_serde_json_reads_them() {
        for value in [
            json!({}),
            json!({ "text": "a", "small": 255, "signed": -7, "ratio": 3, "flag": true, "inner": 9 }),
            json!({ "small": null, "signed": 7, "ratio": 0.5, "anything": [1, { "a": null }] }),
            json!({ "choice": "plain" }),
            json!({ "choice": { "number": 3 } }),
            json!({ "choice": { "named": { "key": "k" } } }),
            json!({ "items": [{ "text": "a" }, {}], "map": { "x": { "small": 1 } } }),
        ] {
            assert_eq!(read(&value), (Ok(serde_json::from_value(value.clone()).unwrap()), None), "{value}");
        }
    }

    #[test]
    fn errors_have_a_path_and_the_serde_json_message() {
        for (value, position) in [
            (json!("text"), "."),
            (json!({ "text": 1 }), "text"),
            (json!({ "small": 256 }), "small"),
            (json!({ "small": -1 }), "small"),
            (json!({ "flag": null }), "flag"),
            (json!({ "items": [{}, { "map": { "a b": { "signed": "1" } } }] }), "items[1].map.a b.signed"),
            (json!({ "items": {} }), "items"),
            (json!({ "choice": "other" }), "choice"),
            (json!({ "choice": { "number": "x" } }), "choice.number"),
        ] {
            let expected = serde_json::from_value::<Sample>(value.clone()).unwrap_err().to_string();
            assert_eq!(read(&value), (Err(expected), Some(position.to_owned())), "{value}");
        }
    }

    #[test]
    fn array_is_rejected_in_place_of_an_object() {
        let (read, position) = read(&json!({ "items": [["a", 1]] }));
        assert!(read.unwrap_err().contains("a list, where an object is expected"));
        assert_eq!(position.as_deref(), Some("items[0]"));
    }
}
