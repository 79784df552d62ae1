//! Writes the types of Delta Lake and Iceberg, whose schemas are JSON of nearly the same form.

use fluvial_base::contents::{Column, PartitionRange};
use serde_json::Value;

/// The columns of a schema. `is_partition` decides for each field whether it is a partition column.
pub(super) fn columns(schema: &Value, is_partition: impl Fn(&Value) -> bool) -> Vec<Column> {
    let column = |field: &Value| Column {
        name: field["name"].as_str().unwrap_or_default().to_owned(),
        data_type: name(&field["type"]),
        partition: is_partition(field).then(PartitionRange::default),
    };
    schema["fields"].as_array().into_iter().flatten().map(column).collect()
}

/// Formats a type of a Delta or Iceberg schema, such as `list<string>`. The two name the inner types by different keys.
fn name(data_type: &Value) -> String {
    let inner = |delta: &str, iceberg: &str| name(data_type.get(delta).unwrap_or(&data_type[iceberg]));
    match data_type["type"].as_str() {
        Some("struct") => {
            let members = columns(data_type, |_| false)
                .into_iter()
                .map(|member| format!("{}: {}", member.name, member.data_type));
            format!("struct<{}>", members.collect::<Vec<_>>().join(", "))
        }
        Some("array" | "list") => format!("list<{}>", inner("elementType", "element")),
        Some("map") => format!("map<{}, {}>", inner("keyType", "key"), inner("valueType", "value")),
        other => other.or(data_type.as_str()).unwrap_or_default().to_owned(),
    }
}
