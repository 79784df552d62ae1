//! Formats Arrow's types as PyArrow prints them, because most users know them in that form.

use arrow_schema::{DataType, Field, Schema, TimeUnit};
use fluvial_base::contents::Column;

pub(super) fn columns(schema: &Schema) -> Vec<Column> {
    schema.fields().iter().map(|field| Column::new(field.name(), name(field.data_type()))).collect()
}

/// Formats a field of a list or struct type, such as `id: int64 not null`.
fn member(field: &Field) -> String {
    format!("{}: {}{}", field.name(), name(field.data_type()), if field.is_nullable() { "" } else { " not null" })
}

const fn unit(unit: TimeUnit) -> &'static str {
    match unit {
        TimeUnit::Second => "s",
        TimeUnit::Millisecond => "ms",
        TimeUnit::Microsecond => "us",
        TimeUnit::Nanosecond => "ns",
    }
}

/// The name that PyArrow prints for a type.
fn name(data_type: &DataType) -> String {
    match data_type {
        DataType::Boolean => "bool".to_owned(),
        DataType::Float16 => "halffloat".to_owned(),
        DataType::Float32 => "float".to_owned(),
        DataType::Float64 => "double".to_owned(),
        DataType::Utf8 => "string".to_owned(),
        DataType::LargeUtf8 => "large_string".to_owned(),
        DataType::Utf8View => "string_view".to_owned(),
        DataType::LargeBinary => "large_binary".to_owned(),
        DataType::BinaryView => "binary_view".to_owned(),
        DataType::FixedSizeBinary(bytes) => format!("fixed_size_binary[{bytes}]"),
        DataType::Date32 => "date32[day]".to_owned(),
        DataType::Date64 => "date64[ms]".to_owned(),
        DataType::Time32(time_unit) => format!("time32[{}]", unit(*time_unit)),
        DataType::Time64(time_unit) => format!("time64[{}]", unit(*time_unit)),
        DataType::Duration(time_unit) => format!("duration[{}]", unit(*time_unit)),
        DataType::Timestamp(time_unit, None) => format!("timestamp[{}]", unit(*time_unit)),
        DataType::Timestamp(time_unit, Some(zone)) => format!("timestamp[{}, tz={zone}]", unit(*time_unit)),
        DataType::List(item) => format!("list<{}>", member(item)),
        DataType::LargeList(item) => format!("large_list<{}>", member(item)),
        DataType::FixedSizeList(item, length) => format!("fixed_size_list<{}>[{length}]", member(item)),
        DataType::Struct(fields) => {
            format!("struct<{}>", fields.iter().map(|field| member(field)).collect::<Vec<_>>().join(", "))
        }
        DataType::Map(entries, _) if let DataType::Struct(fields) = entries.data_type() => {
            format!("map<{}>", fields.iter().map(|field| name(field.data_type())).collect::<Vec<_>>().join(", "))
        }
        DataType::Dictionary(indices, values) => {
            format!("dictionary<values={}, indices={}>", name(values), name(indices))
        }
        // For integers, decimals, `null` and `binary`, PyArrow's names are the Rust library's names in lower case.
        other => other.to_string().to_lowercase(),
    }
}
