//! Reads the schema in the header of an Avro file. The header does not tell the number of rows.

use apache_avro::{Reader, Schema};
use fluvial_base::contents::Column;

use super::header::{Header, Rows, exclusively};
use crate::error::Unread;
use crate::source::SourceFile;

const HEAD_BYTES: u64 = 512 << 10;

pub(super) fn read(file: &SourceFile<'_>) -> Result<Header, Unread> {
    let head = file.read(0, HEAD_BYTES)?;
    let _exclusive = exclusively();
    let reader = Reader::new(&head[..]).map_err(|_| {
        let limit = HEAD_BYTES >> 10;
        Unread::invalid(format!("its Avro header is damaged, is longer than {limit} KiB, or names an unknown codec"))
    })?;
    let columns = match reader.writer_schema() {
        Schema::Record(record) => {
            record.fields.iter().map(|field| Column::new(&field.name, name(&field.schema))).collect()
        }
        other => vec![Column::new("value", name(other))],
    };
    Ok(Header::new(columns, Rows::Unknown))
}

/// Writes a type with Avro's words, nested as the types of other formats are. That it may be null is left out.
fn name(schema: &Schema) -> String {
    match schema {
        Schema::Record(record) => {
            let fields = record.fields.iter().map(|field| format!("{}: {}", field.name, name(&field.schema)));
            format!("struct<{}>", Vec::from_iter(fields).join(", "))
        }
        Schema::Array(array) => format!("list<{}>", name(&array.items)),
        Schema::Map(map) => format!("map<string, {}>", name(&map.types)),
        Schema::Union(union) => {
            let variants = union.variants().iter().filter(|variant| !matches!(variant, Schema::Null));
            Vec::from_iter(variants.map(name)).join(" or ")
        }
        // A record's fields are named where it first appears.
        Schema::Ref { name } => name.fullname(None),
        other => {
            let written = serde_json::to_value(other).unwrap_or_default();
            let words = [&written["logicalType"], &written["type"], &written];
            words.into_iter().find_map(serde_json::Value::as_str).unwrap_or_default().to_owned()
        }
    }
}
