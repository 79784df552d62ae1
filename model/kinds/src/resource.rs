//! ① The `Resource` trait for API kinds, and each kind's row in the table of kinds.
//!
//! The table drives routes, discovery, OpenAPI, `Table` output, validation and access rules: a new
//! kind is one file and one line in `kinds.rs`.

use std::marker::PhantomData;

use schemars::JsonSchema;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use thiserror::Error;

use crate::decoding::field::FieldErrors;
use crate::decoding::names::{DATA_GROUP, FLUVIAL_GROUP, NameRule, VERSION};
use crate::decoding::value_deserializer::{Diagnostics, JsonPosition, ValueDeserializer};
use crate::meta::{ObjectMeta, OwnerReference};

/// Whether objects of a kind live in a namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    Namespaced,
    Cluster,
}

/// Who may write a kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Writers {
    /// Users, through the API.
    Users,
    /// Only the hub; users can read it.
    Hub,
    /// Only the hub writes it; users can read it, and revoke it by deleting it.
    HubUntilDeleted,
}

/// A column of `kubectl get`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PrinterColumn {
    pub name: &'static str,
    /// OpenAPI type: `string`, `integer`, `number`, `boolean` or `date`.
    pub kind: &'static str,
    /// Path into the object, a JSON pointer. It may end with `/*/A|B`: the first field `A` or `B` of any member.
    pub pointer: &'static str,
    /// With 0 the column is always shown. With a higher value it is shown only with `-o wide`.
    pub priority: i32,
}

pub(crate) const AGE: PrinterColumn =
    PrinterColumn { name: "Age", kind: "date", pointer: "/metadata/creationTimestamp", priority: 0 };

/// The JSON pointers to the replica counts of the `/scale` subresource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Scale {
    pub wanted: &'static str,
    pub present: &'static str,
    /// A label selector as text, for autoscalers.
    pub selector: Option<&'static str>,
}

/// The names and the shape of a kind.
#[derive(Debug, Clone, Copy)]
pub struct KindInfo {
    /// The API group; empty for the core group.
    pub group: &'static str,
    pub version: &'static str,
    pub kind: &'static str,
    pub plural: &'static str,
    pub singular: &'static str,
    pub short_names: &'static [&'static str],
    pub categories: &'static [&'static str],
    pub scope: Scope,
    pub writers: Writers,
    /// Whether `/status` exists; if so, status is written only there.
    pub status: bool,
    pub name_rule: NameRule,
    pub columns: &'static [PrinterColumn],
    /// Whether the value is encrypted before it is stored.
    pub secret: bool,
}

impl KindInfo {
    /// The defaults of Fluvial's own kinds. Each kind adds its names and columns.
    pub(crate) const FLUVIAL: Self = Self {
        group: FLUVIAL_GROUP,
        version: VERSION,
        kind: "",
        plural: "",
        singular: "",
        short_names: &[],
        categories: &["fluvial"],
        scope: Scope::Namespaced,
        writers: Writers::Users,
        status: true,
        name_rule: NameRule::Dns1123Subdomain,
        columns: &[],
        secret: false,
    };

    /// The defaults of Fluid's kinds. They share the name rule of datasets, because a runtime has its dataset's name.
    pub(crate) const FLUID: Self =
        Self { group: DATA_GROUP, categories: &["fluid"], name_rule: NameRule::Dns1035Label, ..Self::FLUVIAL };

    /// `group/version`, or `version` for the core group.
    pub fn api_version(&self) -> String {
        if self.group.is_empty() { self.version.to_owned() } else { format!("{}/{}", self.group, self.version) }
    }

    /// The store key prefix of the kind.
    pub fn prefix(&self) -> String {
        let group = if self.group.is_empty() { "core" } else { self.group };
        ["/registry/", group, "/", self.plural, "/"].concat()
    }

    /// The store key prefix of the kind in one namespace.
    pub fn namespace_prefix(&self, namespace: &str) -> String {
        format!("{}{namespace}/", self.prefix())
    }

    /// The key of one object. `namespace` is ignored for cluster-scoped kinds.
    pub fn key(&self, namespace: &str, name: &str) -> String {
        match self.scope {
            Scope::Namespaced => format!("{}{namespace}/{name}", self.prefix()),
            Scope::Cluster => format!("{}{name}", self.prefix()),
        }
    }
}

/// Why a document could not be decoded as its kind.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum DecodeError {
    #[error("{path}: {problem}")]
    Type { path: String, problem: String },
}

/// A strictly decoded object and its unknown fields.
#[derive(Debug, Clone, PartialEq)]
pub struct Decoded {
    /// The object with unknown fields pruned.
    pub object: Value,
    /// Paths of fields that the kind does not have.
    pub unknown: Vec<String>,
}

/// A kind of the API.
pub trait Resource: Serialize + DeserializeOwned + JsonSchema + Clone + Send + Sync + 'static {
    const INFO: KindInfo;
    /// The fields of the `/scale` subresource; `None` if the kind has no such subresource.
    const SCALE: Option<Scale> = None;

    fn meta(&self) -> &ObjectMeta;
    fn meta_mut(&mut self) -> &mut ObjectMeta;

    /// Reports every rule of the kind that the object breaks; `old` is what an update would replace.
    fn validate(&self, _old: Option<&Self>, _errors: &mut FieldErrors) {}

    /// The key of the object in the store.
    fn key(&self) -> String {
        Self::INFO.key(&self.meta().namespace, &self.meta().name)
    }

    /// An owner reference to this object.
    fn as_owner(&self) -> OwnerReference {
        let meta = self.meta();
        OwnerReference {
            api_version: Self::INFO.api_version(),
            kind: Self::INFO.kind.to_owned(),
            name: meta.name.clone(),
            uid: meta.uid.clone(),
            ..OwnerReference::default()
        }
    }

    /// Decodes a JSON value.
    ///
    /// # Errors
    /// If the value does not match the kind's schema.
    fn from_value(value: &Value) -> Result<Self, DecodeError>;

    /// The unknown fields of a spec that has a flattened struct. Ordinary decoding does not report them.
    ///
    /// # Errors
    /// If a field of the flattened struct has an invalid value.
    fn unknown_flattened(_value: &Value) -> Result<Vec<String>, DecodeError> {
        Ok(Vec::new())
    }

    /// Decodes stored bytes.
    ///
    /// # Errors
    /// If the bytes are not JSON or do not match the kind's schema.
    fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError>;

    /// Encodes the object as a JSON value.
    ///
    /// # Errors
    /// If a number cannot be represented in JSON.
    fn to_value(&self) -> Result<Value, serde_json::Error>;

    /// Encodes the object for storage.
    ///
    /// # Errors
    /// If a number cannot be represented in JSON.
    fn to_bytes(&self) -> Result<Vec<u8>, serde_json::Error>;
}

/// Decodes a value and returns the paths of unknown fields.
pub(crate) fn read<R: DeserializeOwned>(value: &Value) -> Result<(R, Vec<String>), DecodeError> {
    let diagnostics = Diagnostics::default();
    let read = ValueDeserializer { value, position: &JsonPosition::root(&diagnostics) }.read(PhantomData::<R>);
    let path = || diagnostics.mismatch.take().unwrap_or_default();
    let object = read.map_err(|error| DecodeError::Type { path: path(), problem: error.to_string() })?;
    Ok((object, diagnostics.unknown.take()))
}

pub(crate) fn read_value<R: DeserializeOwned>(value: &Value) -> Result<R, DecodeError> {
    read(value).map(|(object, _)| object)
}

/// Decodes bytes. Tracking field paths is slow, so that is done in a second pass, only after a failure.
pub(crate) fn read_bytes<R: DeserializeOwned>(bytes: &[u8]) -> Result<R, DecodeError> {
    let problem = match serde_json::from_slice(bytes) {
        Ok(object) => return Ok(object),
        Err(error) => error.to_string(),
    };
    let not_json = |_| DecodeError::Type { path: ".".to_owned(), problem };
    read_value(&serde_json::from_slice(bytes).map_err(not_json)?)
}

/// A row of the table of kinds: the names, and the kind's functions over untyped objects.
pub struct Kind {
    pub info: KindInfo,
    pub scale: Option<Scale>,
    pub decode: fn(&Value) -> Result<Decoded, DecodeError>,
    pub validate: fn(&Value, Option<&Value>) -> Result<FieldErrors, DecodeError>,
    pub schema: fn() -> schemars::Schema,
}

impl Kind {
    /// The table row for the kind `R`.
    pub const fn of<R: Resource>() -> Self {
        Self { info: R::INFO, scale: R::SCALE, decode: decode::<R>, validate: validate::<R>, schema: schema::<R> }
    }
}

/// Decodes a value as the kind `R` and encodes it again, which drops its unknown fields. Their paths are returned too.
fn decode<R: Resource>(value: &Value) -> Result<Decoded, DecodeError> {
    let flattened = R::unknown_flattened(value)?;
    let (object, mut unknown) = read::<R>(value)?;
    unknown.extend(flattened);
    let object = object.to_value().map_err(|e| DecodeError::Type { path: ".".to_owned(), problem: e.to_string() })?;
    Ok(Decoded { object, unknown })
}

/// Decodes `new` as the kind `R`, and returns the rules that its metadata and its fields break. `old` is the object
/// that an update would replace.
pub(crate) fn validate<R: Resource>(new: &Value, old: Option<&Value>) -> Result<FieldErrors, DecodeError> {
    let new = R::from_value(new)?;
    let old = old.map(R::from_value).transpose()?;
    let mut errors = FieldErrors::default();
    new.meta().validate(R::INFO.name_rule, &mut errors);
    new.validate(old.as_ref(), &mut errors);
    Ok(errors)
}

/// Generates the OpenAPI 3 schema of `R`, with all subschemas inlined.
pub(crate) fn schema<R: JsonSchema>() -> schemars::Schema {
    let settings = schemars::generate::SchemaSettings::openapi3().with(|s| s.inline_subschemas = true);
    settings.into_generator().into_root_schema_for::<R>()
}

/// Declares the object type of a kind: `object!(Dataset, DatasetSpec, DatasetStatus)`, or without a status.
macro_rules! object {
    ($(#[$doc:meta])* $name:ident, $spec:ty, $status:ty) => {
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
        #[serde(rename_all = "camelCase")]
        pub struct $name {
            #[serde(default)]
            pub api_version: String,
            #[serde(default)]
            pub kind: String,
            #[serde(default)]
            pub metadata: $crate::meta::ObjectMeta,
            #[serde(default)]
            pub spec: $spec,
            #[serde(default, skip_serializing_if = "Option::is_none")]
            pub status: Option<$status>,
        }

        impl $name {
            /// A new object with this spec, not yet stored.
            pub fn new(namespace: &str, name: &str, spec: $spec) -> Self {
                Self {
                    api_version: <Self as $crate::resource::Resource>::INFO.api_version(),
                    kind: <Self as $crate::resource::Resource>::INFO.kind.to_owned(),
                    metadata: $crate::meta::ObjectMeta {
                        namespace: namespace.to_owned(),
                        name: name.to_owned(),
                        ..Default::default()
                    },
                    spec,
                    status: None,
                }
            }
        }
    };
}
pub(crate) use object;

/// The methods common to all kinds. Expanding them per kind compiles them once here, instead of in every crate that
/// reads or writes objects.
macro_rules! common_methods {
    () => {
        fn meta(&self) -> &$crate::meta::ObjectMeta {
            &self.metadata
        }
        fn meta_mut(&mut self) -> &mut $crate::meta::ObjectMeta {
            &mut self.metadata
        }
        fn from_value(value: &serde_json::Value) -> Result<Self, $crate::resource::DecodeError> {
            $crate::resource::read_value(value)
        }
        fn from_bytes(bytes: &[u8]) -> Result<Self, $crate::resource::DecodeError> {
            $crate::resource::read_bytes(bytes)
        }
        fn to_value(&self) -> Result<serde_json::Value, serde_json::Error> {
            serde_json::to_value(self)
        }
        fn to_bytes(&self) -> Result<Vec<u8>, serde_json::Error> {
            serde_json::to_vec(self)
        }
    };
}
pub(crate) use common_methods;
