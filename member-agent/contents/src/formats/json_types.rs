//! Infers the types of JSON values, and writes them as [`arrow_types`](super::arrow_types) does.
//!
//! Invariant: an object whose keys look like data is a map, and a map's keys are not part of its type.

use std::collections::BTreeMap;
use std::fmt;

use fluvial_base::contents::Column;
use serde_json::value::RawValue;

use super::header::{MAX_COLUMNS, MAX_TYPE_BYTES};
use super::values::{Kind, NULL, STRING, is_unlikely_name, text_type, wider};

/// A nested object with more distinct keys than this is a map. So are the rows, if most of them lack most of the keys.
/// DuckDB has the same limit.
const MAX_KEYS: usize = 200;
/// Values below this depth have the type `json`.
const MAX_DEPTH: usize = 16;
/// How many fields of one file are kept in memory.
const MAX_FIELDS: usize = MAX_COLUMNS + 10_000;

/// The type of the values at one place in the rows. Values of several forms give a type such as `list<…> or string`.
#[derive(Default)]
pub(super) struct JsonType {
    scalar: Option<String>,
    /// The type of the items of lists.
    item: Option<Box<Self>>,
    object: Option<Box<Object>>,
}

#[derive(Default)]
struct Object {
    /// The fields, in the order in which they first appear.
    fields: Vec<(String, JsonType)>,
    positions: BTreeMap<String, usize>,
    /// The type of the values, if the object is a map.
    values: Option<JsonType>,
    /// How many objects with members were seen, and how many members they had together.
    objects: usize,
    members: usize,
}

/// What the rows of one file have used of the limits.
#[derive(Default)]
pub(super) struct Usage {
    fields: usize,
    /// Fields were left out.
    pub is_exceeded: bool,
}

impl JsonType {
    /// Widens the type so that it holds `value`, which is JSON text at `depth` below the row.
    pub fn add(&mut self, value: &str, depth: usize, usage: &mut Usage) -> serde_json::Result<()> {
        match value.as_bytes().first() {
            Some(b'{' | b'[') if depth > MAX_DEPTH => {
                usage.is_exceeded = true;
                self.add_scalar("json");
            }
            Some(b'{') => self.object.get_or_insert_default().add(value, depth, usage)?,
            Some(b'[') => {
                let item_type = self.item.get_or_insert_default();
                for item in serde_json::from_str::<Vec<&RawValue>>(value)? {
                    item_type.add(item.get(), depth + 1, usage)?;
                }
            }
            Some(b'"') => self.add_scalar(match text_type(value.trim_matches('"')) {
                time @ ("date" | "timestamp" | "time") => time,
                _ => STRING,
            }),
            _ => self.add_scalar(text_type(value)),
        }
        Ok(())
    }

    fn add_scalar(&mut self, new: &str) {
        if new != NULL && self.scalar.as_deref() != Some(new) {
            self.scalar = Some(wider(self.scalar.as_deref().unwrap_or(NULL), new).to_owned());
        }
    }

    /// The columns, if this is the type of whole rows. Returns `None` if the rows are maps.
    pub fn into_columns(self) -> Option<Vec<Column>> {
        let object = self.object.unwrap_or_default();
        if object.is_sparse() || object.fields.iter().any(|(key, _)| is_unlikely_name(key)) {
            return None;
        }
        Some(object.fields.into_iter().map(|(name, field)| Column::new(name, field.with_maps().to_string())).collect())
    }

    fn merge(&mut self, other: Self) {
        self.add_scalar(other.scalar.as_deref().unwrap_or(NULL));
        if let Some(item) = other.item {
            self.item.get_or_insert_default().merge(*item);
        }
        if let Some(other) = other.object {
            let Object { fields, values, objects, members, .. } = *other;
            let object = self.object.get_or_insert_default();
            object.objects += objects;
            object.members += members;
            for (key, field) in fields {
                object.field(key).merge(field);
            }
            if let Some(values) = values {
                object.values.get_or_insert_default().merge(values);
            }
        }
    }

    /// Turns each object in this type whose keys look like data into a map.
    fn with_maps(mut self) -> Self {
        self.item = self.item.map(|item| Box::new(item.with_maps()));
        if let Some(object) = &mut self.object {
            let is_map = object.values.is_some()
                || object.fields.len() > MAX_KEYS
                || object.is_sparse()
                || object.fields.iter().any(|(key, _)| is_data(key));
            let fields = std::mem::take(&mut object.fields).into_iter();
            if is_map {
                let mut values = object.values.take().unwrap_or_default();
                fields.for_each(|(_, field)| values.merge(field));
                **object = Object { values: Some(values.with_maps()), ..Object::default() };
            } else {
                object.fields = fields.map(|(key, field)| (key, field.with_maps())).collect();
            }
        }
        self
    }

    /// Reads back a type that was written, and advances `text` past it.
    fn parse(text: &mut &str, depth: usize) -> Self {
        let mut parsed = Self::default();
        let may_nest = depth <= MAX_DEPTH;
        loop {
            if may_nest && skip(text, "list<item: ") {
                parsed.item = Some(Box::new(Self::parse(text, depth + 1)));
                skip(text, ">");
            } else if may_nest && skip(text, "map<string, ") {
                parsed.object.get_or_insert_default().values = Some(Self::parse(text, depth + 1));
                skip(text, ">");
            } else if may_nest && skip(text, "struct<") {
                let object = parsed.object.get_or_insert_default();
                while !skip(text, ">") {
                    let Some((key, rest)) = split_key(text) else { break };
                    *text = rest;
                    *object.field(key.to_owned()) = Self::parse(text, depth + 1);
                    skip(text, ", ");
                }
            } else {
                let (scalar, rest) = text.split_at(text.find([',', '>', ' ']).unwrap_or(text.len()));
                parsed.add_scalar(scalar);
                *text = rest;
            }
            if !skip(text, " or ") {
                return parsed;
            }
        }
    }
}

/// Advances `text` past `prefix`, if it begins with that.
fn skip(text: &mut &str, prefix: &str) -> bool {
    let Some(rest) = text.strip_prefix(prefix) else { return false };
    *text = rest;
    true
}

/// Splits `NAME: TYPE…` at the first colon that a type follows, because a name may have colons too.
fn split_key(text: &str) -> Option<(&str, &str)> {
    let is_type = |rest: &str| {
        let word = rest.split(['<', '>', ',']).next().and_then(|form| form.split(" or ").next()).unwrap_or_default();
        let types = "null bool int64 double string date time timestamp json list struct map";
        types.split(' ').any(|name| name == word)
    };
    text.match_indices(": ").map(|(at, _)| (&text[..at], &text[at + 2..])).find(|(_, rest)| is_type(rest))
}

/// Whether the key of a nested object is a value, such as a number, a date or an id. A key with angle brackets counts
/// as one, because it could not be told from the type around it.
pub(super) fn is_data(key: &str) -> bool {
    !matches!(Kind::of(key), Kind::Word | Kind::Missing)
        || key.matches(char::is_numeric).count() > 5
        || key.contains(['<', '>'])
}

impl Object {
    fn add(&mut self, value: &str, depth: usize, usage: &mut Usage) -> serde_json::Result<()> {
        let mut members = Vec::from_iter(serde_json::from_str::<BTreeMap<String, &RawValue>>(value)?);
        // The map has sorted the keys. The values borrow from the text, so their addresses restore its order.
        members.sort_by_key(|(_, member)| member.get().as_ptr());
        self.objects += usize::from(!members.is_empty());
        self.members += members.len();
        for (key, member) in members {
            let is_new = !self.positions.contains_key(&key);
            if is_new && usage.fields == MAX_FIELDS {
                usage.is_exceeded = true;
                continue;
            }
            usage.fields += usize::from(is_new);
            self.field(key).add(member.get(), depth + 1, usage)?;
        }
        Ok(())
    }

    /// The type of a field, which is added if it is new.
    fn field(&mut self, key: String) -> &mut JsonType {
        let position = *self.positions.entry(key).or_insert_with_key(|key| {
            self.fields.push((key.clone(), JsonType::default()));
            self.fields.len() - 1
        });
        &mut self.fields[position].1
    }

    /// Whether the average object has at most a tenth of the keys, and those are very many or mostly seen once.
    /// Three or more objects that share no key count too.
    fn is_sparse(&self) -> bool {
        let keys = self.fields.len();
        if self.objects >= 3 && self.members == keys {
            return true;
        }
        self.members > 0 && 10 * self.members <= keys * self.objects && (keys > MAX_KEYS || self.members < 2 * keys)
    }
}

impl fmt::Display for JsonType {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let object = self.object.as_ref().map(|object| match &object.values {
            Some(values) => format!("map<string, {values}>"),
            None => {
                let fields: Vec<_> = object.fields.iter().map(|(key, field)| format!("{key}: {field}")).collect();
                format!("struct<{}>", fields.join(", "))
            }
        });
        let list = self.item.as_ref().map(|item| format!("list<item: {item}>"));
        let forms: Vec<_> = [object, list, self.scalar.clone()].into_iter().flatten().collect();
        if forms.is_empty() { formatter.write_str(NULL) } else { formatter.write_str(&forms.join(" or ")) }
    }
}

/// The narrowest type that holds the values of two inferred types, with the nested fields of both. A type that gets too
/// long is shortened, and keeps its ellipsis from then on.
pub(crate) fn merge_types(one: &str, other: &str) -> String {
    // A declared type is merged only with `null`, and must not be parsed.
    if !(one.contains('<') || other.contains('<')) || one == other || one == NULL || other == NULL {
        return wider(one, other).to_owned();
    }
    if let Some(shortened) = [one, other].into_iter().find(|text| text.ends_with('…')) {
        return shortened.to_owned();
    }
    let parse = |mut text: &str| JsonType::parse(&mut text, 0);
    let mut merged = parse(one);
    merged.merge(parse(other));
    let text = merged.with_maps().to_string();
    if text.len() > MAX_TYPE_BYTES { format!("{}…", &text[..text.floor_char_boundary(MAX_TYPE_BYTES)]) } else { text }
}
