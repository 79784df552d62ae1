//! ① The fields that the specs of all operation kinds share.

use schemars::{JsonSchema, Schema};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_with::skip_serializing_none;

use crate::kinds::parts::trigger::{Repetition, Trigger};
use crate::resource::{DecodeError, read};

/// Whether, when and how urgently an operation runs. In JSON, these fields appear directly in `spec`.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct CommonSpec {
    /// Only plan: the status says what would be done, and the operation ends Complete. A flow runs each step as a dry
    /// run.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// Pauses the operation until this is unset, and keeps its progress. A flow starts no more steps. The pods of a
    /// process cannot be suspended: they are stopped, and start over.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub pause: bool,
    /// Stops the operation, and a flow's running steps. An unfinished new copy or restore is removed, and a backup
    /// writes no snapshot. A mirror stays, and so does data that was already loaded.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cancel: bool,
    /// Queued operations with a higher priority start first. Defaults to 0, or for a flow's step to the flow's
    /// priority.
    pub priority: Option<i32>,
    /// The operation is deleted this many seconds after it has finished.
    pub ttl_seconds_after_finished: Option<i64>,
    /// When to run: `Once`, on a schedule (`Cron`), or on events (`OnEvent`).
    #[serde(skip_serializing_if = "String::is_empty")]
    #[schemars(with = "Policy")]
    pub policy: String,
    /// The cron expression for `policy: Cron`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub schedule: String,
    /// Settings for the `Cron` and `OnEvent` policies.
    pub trigger: Option<Trigger>,
}

/// When an operation runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Policy {
    #[default]
    Once,
    Cron,
    OnEvent,
}

impl CommonSpec {
    /// The recurrence; `None` if the operation runs once.
    pub fn repetition(&self) -> Option<Repetition> {
        Repetition::of(&self.policy, &self.schedule, self.trigger.as_ref())
            .map(|repetition| repetition.suspended_if(self.pause))
    }

    /// The settings for one run of a recurring operation: these settings without the schedule, the trigger and the
    /// pause.
    pub fn of_run(&self) -> Self {
        Self { pause: false, policy: String::new(), schedule: String::new(), trigger: None, ..self.clone() }
    }
}

/// Marks `Once` as the default of `policy` in a spec's schema, as Fluid's CRDs do.
pub(crate) fn default_to_once(spec: &mut Schema) {
    if let Some(policy) = spec.pointer_mut("/properties/policy") {
        policy["x-fluvial-default"] = "Once".into();
    }
}

/// Decodes one flattened struct of an operation's spec by itself, and returns the paths of all other fields.
///
/// This is needed because serde buffers the fields of a flattened struct, which hides both unknown fields and the path
/// of an invalid value.
pub(crate) fn read_flattened<T: DeserializeOwned + Default>(operation: &Value) -> Result<Vec<String>, DecodeError> {
    #[derive(Deserialize)]
    struct Operation<S> {
        #[serde(default, rename = "spec")]
        _spec: S,
    }
    read::<Operation<T>>(operation).map(|(_, paths)| paths)
}

/// Decodes the common fields of an operation, and returns the paths of the spec's fields that `schema` does not have.
pub(crate) fn unknown_fields(operation: &Value, schema: &Schema) -> Result<Vec<String>, DecodeError> {
    let mut paths = read_flattened::<CommonSpec>(operation)?;
    let fields = &schema.as_value()["properties"];
    paths.retain(|path| path.strip_prefix("spec.").is_some_and(|field| fields.get(field).is_none()));
    Ok(paths)
}

/// Implements [`Resource::unknown_flattened`](crate::resource::Resource::unknown_flattened) for the kind with this
/// spec. Further arguments are the structs that the spec flattens besides [`CommonSpec`].
macro_rules! unknown_flattened {
    ($spec:ty $(, $flattened:ty)*) => {
        fn unknown_flattened(value: &serde_json::Value) -> Result<Vec<String>, $crate::resource::DecodeError> {
            static SCHEMA: std::sync::LazyLock<schemars::Schema> =
                std::sync::LazyLock::new($crate::resource::schema::<$spec>);
            let unknown = $crate::kinds::parts::common_spec::unknown_fields(value, &SCHEMA)?;
            $($crate::kinds::parts::common_spec::read_flattened::<$flattened>(value)?;)*
            Ok(unknown)
        }
    };
}
pub(crate) use unknown_flattened;
