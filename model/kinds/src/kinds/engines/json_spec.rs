//! ① Specs that are kept as JSON and described by the schemas in `json_spec.json`.
//!
//! Fluid's runtimes have hundreds of fields, of which controllers read a few by JSON pointer. One reader that follows a
//! schema replaces the code that serde would derive for them all.
//!
//! The file maps names to JSON schemas. A `$ref` names another entry, or one of the Rust types listed below.
//!
//! Invariant: a spec is read like a derived struct. Types, enums and required fields are checked, unknown fields are
//! reported and pruned, and `null` means absent. Only Kubernetes API servers apply `minimum` and defaults.

use std::fmt;
use std::sync::LazyLock;

use schemars::{Schema, SchemaGenerator};
use serde::de::{DeserializeSeed, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value};

use crate::kinds::engines::cachetiers::CacheTiers;
use crate::kinds::engines::runtime::{ImageVersion, PodMetadata, RunAs, TieredStore};
use crate::kinds::parts::embedded::{
    ContainerPort, EnvVar, Lifecycle, LocalObjectReference, PersistentVolumeClaim, PodTemplateSpec, Probe,
    ResourceRequirements, Toleration, Volume, VolumeMount,
};
use crate::kinds::parts::operation_ref::OperationKind;
use crate::kinds::parts::source::EncryptOption;

/// The schemas in `json_spec.json`, by name. Parse errors are ignored here, because a test checks the file and its
/// references.
static SCHEMAS: LazyLock<Value> =
    LazyLock::new(|| serde_json::from_str(include_str!("json_spec.json")).unwrap_or_default());

/// Declares a wrapper of JSON for each named schema.
macro_rules! json_spec {
    ($($name:ident),*) => {$(
        /// JSON that matches the schema of this name.
        #[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
        pub struct $name(pub serde_json::Value);

        impl Default for $name {
            fn default() -> Self {
                Self(crate::kinds::engines::json_spec::empty(stringify!($name)))
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                crate::kinds::engines::json_spec::read(stringify!($name), deserializer).map(Self)
            }
        }

        impl schemars::JsonSchema for $name {
            fn schema_name() -> std::borrow::Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
                crate::kinds::engines::json_spec::schema(stringify!($name), generator)
            }
        }
    )*};
}
pub(crate) use json_spec;

macro_rules! rust_types {
    ($($name:ident),* $(,)?) => {
        /// Deserializes a value, and checks it against the Rust type or the entry of `SCHEMAS` that has this name.
        pub(crate) fn read<'de, D: Deserializer<'de>>(name: &str, deserializer: D) -> Result<Value, D::Error> {
            match name {
                $(stringify!($name) => serde_json::to_value($name::deserialize(deserializer)?).map_err(Error::custom),)*
                _ => Reader(&SCHEMAS[name]).deserialize(deserializer),
            }
        }

        /// The schema of that name, with all references inlined.
        pub(crate) fn schema(name: &str, generator: &mut SchemaGenerator) -> Schema {
            match name {
                $(stringify!($name) => generator.subschema_for::<$name>(),)*
                _ => inline(&SCHEMAS[name], generator),
            }
        }
    };
}

rust_types!(
    CacheTiers,
    ContainerPort,
    EncryptOption,
    EnvVar,
    ImageVersion,
    Lifecycle,
    LocalObjectReference,
    OperationKind,
    PersistentVolumeClaim,
    PodMetadata,
    PodTemplateSpec,
    Probe,
    ResourceRequirements,
    RunAs,
    TieredStore,
    Toleration,
    Volume,
    VolumeMount
);

/// The value of an omitted spec. Its required fields are empty strings, for the kind's validation to report.
pub(crate) fn empty(name: &str) -> Value {
    strings(&SCHEMAS[name]["required"]).map(|field| (field, "")).collect()
}

/// The strings in a JSON array; nothing for any other value.
fn strings(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str)
}

/// The fields of a JSON object; nothing for any other value.
fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn is_required(schema: &Value, field: &str) -> bool {
    strings(&schema["required"]).any(|required| required == field)
}

/// Converts an entry of `SCHEMAS` into a self-contained schema: each `$ref` is replaced by its target, and optional
/// properties also allow `null`.
fn inline(source: &Value, generator: &mut SchemaGenerator) -> Schema {
    let mut inlined = source["$ref"].as_str().map(|name| schema(name, generator)).unwrap_or_default();
    for (keyword, value) in entries(source) {
        let value = match keyword.as_str() {
            "$ref" => continue,
            "items" | "additionalProperties" => inline(value, generator).to_value(),
            "properties" => entries(value)
                .map(|(field, property)| {
                    let property = inline(property, generator).to_value();
                    (field, if is_required(source, field) { property } else { nullable(property) })
                })
                .collect(),
            _ => value.clone(),
        };
        inlined.insert(keyword.clone(), value);
    }
    inlined
}

/// Allows `null`, as schemars does for an `Option`.
fn nullable(mut schema: Value) -> Value {
    schema["type"] = Value::Array(vec![schema["type"].take(), "null".into()]);
    if let Some(Value::Array(variants)) = schema.get_mut("enum") {
        variants.push(Value::Null);
    }
    schema
}

/// Reads a value that must match this schema.
#[derive(Clone, Copy)]
struct Reader(&'static Value);

impl Reader {
    /// Returns `text` as a JSON string. Fails if the schema has an `enum` that does not list it.
    fn check_enum<E: Error>(self, text: String) -> Result<Value, E> {
        match self.0.get("enum") {
            Some(variants) if !strings(variants).any(|variant| variant == text) => {
                let expected = strings(variants).collect::<Vec<_>>().join("`, `");
                Err(E::custom(format!("unknown variant `{text}`, expected one of `{expected}`")))
            }
            _ => Ok(text.into()),
        }
    }
}

impl<'de> DeserializeSeed<'de> for Reader {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        if let Some(name) = self.0["$ref"].as_str() {
            return read(name, deserializer);
        }
        match self.0["type"].as_str() {
            Some("boolean") => bool::deserialize(deserializer).map(Value::from),
            Some("integer") if self.0["format"] == "int32" => i32::deserialize(deserializer).map(Value::from),
            Some("integer") => i64::deserialize(deserializer).map(Value::from),
            Some("string") => self.check_enum(String::deserialize(deserializer)?),
            Some("array") => deserializer.deserialize_seq(self),
            Some("object") => deserializer.deserialize_map(self),
            _ => Err(Error::custom(format!("unsupported schema {}", self.0))),
        }
    }
}

impl<'de> Visitor<'de> for Reader {
    type Value = Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(if self.0["type"] == "array" { "a sequence" } else { "a map" })
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = access.next_element_seed(Self(&self.0["items"]))? {
            items.push(item);
        }
        Ok(Value::Array(items))
    }

    /// Reads an object, drops its unknown and `null` fields, and checks that the required ones are present.
    ///
    /// The fields are put in a fixed order, so that equal specs are stored as equal bytes.
    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let object_schema = self.0;
        let properties = &object_schema["properties"];
        // This is set if the object is a map with arbitrary keys, and not a struct.
        let map_value_schema = object_schema.get("additionalProperties");
        let mut fields = Map::new();
        while let Some(field) = access.next_key::<String>()? {
            let value = match properties.get(&field).or(map_value_schema) {
                Some(schema) if map_value_schema.is_some() || is_required(object_schema, &field) => {
                    Some(access.next_value_seed(Self(schema))?)
                }
                Some(schema) => access.next_value_seed(Optional(Self(schema)))?,
                None => access.next_value::<IgnoredAny>().map(|_| None)?,
            };
            fields.extend(value.map(|value| (field, value)));
        }
        if let Some(missing) = strings(&object_schema["required"]).find(|field| !fields.contains_key(*field)) {
            return Err(Error::missing_field(missing));
        }

        // Order a map by its keys, and a struct like the properties in its schema.
        if map_value_schema.is_some() {
            fields.sort_keys();
            return Ok(Value::Object(fields));
        }
        Ok(entries(properties).filter_map(|(field, _)| fields.remove_entry(field)).collect())
    }
}

/// Reads a value that may be `null`.
struct Optional(Reader);

impl<'de> DeserializeSeed<'de> for Optional {
    type Value = Option<Value>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Option<Value>, D::Error> {
        deserializer.deserialize_option(self)
    }
}

impl<'de> Visitor<'de> for Optional {
    type Value = Option<Value>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a value or null")
    }

    fn visit_none<E: Error>(self) -> Result<Option<Value>, E> {
        Ok(None)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Option<Value>, D::Error> {
        self.0.deserialize(deserializer).map(Some)
    }
}
