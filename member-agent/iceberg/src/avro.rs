//! Avro files whose records can be edited. The header is kept byte for byte: readers need its field ids and logical
//! types, which a schema loses when it is parsed and printed.

use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::types::Value;
use apache_avro::writer::datum::GenericDatumWriter;
use apache_avro::{Codec, Schema};
use serde_json::{Value as Json, json};

use crate::files::Parsed;

pub(crate) const MAGIC: &[u8] = b"Obj\x01";
const MARKER_BYTES: usize = 16;
const RECORDS_PER_BLOCK: usize = 1000;

pub(crate) struct AvroFile {
    /// The file's header, which ends with the sync marker that also follows each block.
    header: Vec<u8>,
    schema: Schema,
    codec: Codec,
    pub(crate) records: Vec<Value>,
}

/// Decodes one value of `schema` from the front of `data`, and advances `data` past it.
fn read(schema: &Schema, data: &mut &[u8]) -> Parsed<Value> {
    Ok(GenericDatumReader::builder(schema).build()?.read_value(data)?)
}

impl AvroFile {
    /// Decodes all records of an Avro container file, and keeps its header for `encode`.
    pub(crate) fn parse(data: &[u8]) -> Parsed<Self> {
        // The header has the magic bytes, a map of properties with the codec and the schema, and the sync marker.
        let mut rest = data.strip_prefix(MAGIC).ok_or("it is not Avro, or it is encrypted")?;
        let Value::Map(properties) = read(&Schema::parse_str(r#"{"type": "map", "values": "bytes"}"#)?, &mut rest)?
        else {
            return Err("it has no header".into());
        };
        let property = |name: &str| match properties.get(name) {
            Some(Value::Bytes(value)) => std::str::from_utf8(value).ok(),
            _ => None,
        };
        let codec = property("avro.codec").unwrap_or("null");
        let codec: Codec = codec.parse().map_err(|_| format!("the codec {codec} is not supported"))?;
        let mut schema = serde_json::from_str(property("avro.schema").ok_or("it has no schema")?)?;
        strip_to_layout(&mut schema);
        let schema = Schema::parse_str(&schema.to_string())?;
        let marker = rest.split_off(..MARKER_BYTES).ok_or("it is truncated")?;
        let header = data[..data.len() - rest.len()].to_vec();

        // Each block has a count of records, their compressed bytes, and the sync marker.
        let mut records = Vec::new();
        let reader = GenericDatumReader::builder(&schema).build()?;
        while !rest.is_empty() {
            let (Value::Long(count), Value::Bytes(mut block)) =
                (read(&Schema::Long, &mut rest)?, read(&Schema::Bytes, &mut rest)?)
            else {
                return Err("it is truncated".into());
            };
            rest = rest.strip_prefix(marker).ok_or("a block lacks its marker")?;
            codec.decompress(&mut block)?;
            if usize::try_from(count)? > block.len() {
                return Err("a block has more records than bytes".into());
            }
            let mut unread = &block[..];
            for _ in 0..count {
                records.push(reader.read_value(&mut unread)?);
            }
        }
        drop(reader);
        Ok(Self { header, schema, codec, records })
    }

    /// Encodes the records as an Avro container file with the original header, codec and sync marker.
    pub(crate) fn encode(&self) -> Parsed<Vec<u8>> {
        let mut data = self.header.clone();
        let writer = GenericDatumWriter::builder(&self.schema).build()?;
        for records in self.records.chunks(RECORDS_PER_BLOCK) {
            let mut block = Vec::new();
            for record in records {
                writer.write_value_ref(&mut block, record)?;
            }
            self.codec.compress(&mut block)?;
            for number in [records.len(), block.len()] {
                GenericDatumWriter::builder(&Schema::Long).build()?.write_value(&mut data, i64::try_from(number)?)?;
            }
            data.extend(block);
            data.extend(&self.header[self.header.len() - MARKER_BYTES..]);
        }
        Ok(data)
    }
}

/// Strips a schema down to what determines the binary encoding, so that decimals and UUIDs pass through as plain bytes.
/// Also renames each field whose name Avro does not allow, such as some partition columns, to `_` and its index.
fn strip_to_layout(schema: &mut Json) {
    match schema {
        Json::Array(items) => items.iter_mut().for_each(strip_to_layout),
        Json::Object(object) => {
            let layout_keys = ["type", "name", "namespace", "fields", "items", "values", "size", "symbols"];
            object.retain(|key, _| layout_keys.contains(&key.as_str()));
            let is_valid = |name: &str| {
                name.starts_with(|c: char| c.is_ascii_alphabetic())
                    && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
            };
            let fields = object.get_mut("fields").and_then(Json::as_array_mut).into_iter().flatten();
            for (index, name) in fields.filter_map(|field| field.get_mut("name")).enumerate() {
                if !name.as_str().is_some_and(is_valid) {
                    *name = json!(format!("_{index}"));
                }
            }
            object.values_mut().for_each(strip_to_layout);
        }
        _ => {}
    }
}

/// The raw value of a record's field, which is a union if the field is optional. `None` if there is no such field.
fn slot<'a>(record: &'a mut Value, name: &str) -> Option<&'a mut Value> {
    let Value::Record(fields) = record else { return None };
    fields.iter_mut().find(|(own, _)| own == name).map(|(_, value)| value)
}

/// A field of a record, or `None` if it is missing or null.
pub(crate) fn field<'a>(record: &'a mut Value, name: &str) -> Option<&'a mut Value> {
    let value = match slot(record, name)? {
        Value::Union(_, value) => &mut **value,
        value => value,
    };
    (*value != Value::Null).then_some(value)
}

/// The value of a record's string field. `None` if the field is missing, null or of another type.
pub(crate) fn text(record: &mut Value, name: &str) -> Option<String> {
    if let Value::String(text) = field(record, name)? { Some(text.clone()) } else { None }
}

/// The value of a record's integer field. `None` if the field is missing, null or of another type.
pub(crate) fn number(record: &mut Value, name: &str) -> Option<i64> {
    match *field(record, name)? {
        Value::Int(number) => Some(number.into()),
        Value::Long(number) => Some(number),
        _ => None,
    }
}

/// Replaces the value of a field, unless the field is missing or null.
pub(crate) fn set(record: &mut Value, name: &str, new: impl Into<Value>) {
    if let Some(value) = field(record, name) {
        *value = new.into();
    }
}

/// Sets an optional field to null, by switching to the other branch of its Avro union.
pub(crate) fn clear(record: &mut Value, name: &str) {
    if let Some(Value::Union(branch, value)) = slot(record, name)
        && **value != Value::Null
    {
        // An optional field is a union of two branches, 0 and 1, of which one is null.
        *branch = u32::from(*branch == 0);
        **value = Value::Null;
    }
}
