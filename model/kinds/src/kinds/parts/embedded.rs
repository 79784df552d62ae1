//! ① Kubernetes types embedded in our kinds: volumes, probes, affinities, pod templates.
//!
//! They are stored as opaque JSON. The model bases no decisions on them, so it needs neither the Kubernetes types nor a
//! release for each new Kubernetes field. Each schema's title names the real type; `fluvial-operator` substitutes that
//! type's schema for API servers to validate.

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Number, Value};

macro_rules! embedded {
    ($($(#[$doc:meta])* $name:ident: $title:literal;)*) => {$(
        $(#[$doc])*
        #[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(pub Map<String, Value>);

        impl JsonSchema for $name {
            fn inline_schema() -> bool {
                true
            }

            fn schema_name() -> Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                json_schema!({ "title": $title, "type": "object", "x-kubernetes-preserve-unknown-fields": true })
            }
        }
    )*};
}

embedded! {
    /// Where a pod may run, and near which others.
    Affinity: "io.k8s.api.core.v1.Affinity";
    /// A port of a container.
    ContainerPort: "io.k8s.api.core.v1.ContainerPort";
    /// A variable of a container's environment.
    EnvVar: "io.k8s.api.core.v1.EnvVar";
    /// A container's lifecycle hooks.
    Lifecycle: "io.k8s.api.core.v1.Lifecycle";
    /// An object of the same namespace, by name.
    LocalObjectReference: "io.k8s.api.core.v1.LocalObjectReference";
    /// The nodes that a pod needs or prefers.
    NodeAffinity: "io.k8s.api.core.v1.NodeAffinity";
    /// Nodes by their labels and fields.
    NodeSelector: "io.k8s.api.core.v1.NodeSelector";
    /// A claim for a volume.
    PersistentVolumeClaim: "io.k8s.api.core.v1.PersistentVolumeClaim";
    /// A whole pod.
    PodSpec: "io.k8s.api.core.v1.PodSpec";
    /// A whole pod with its labels and annotations.
    PodTemplateSpec: "io.k8s.api.core.v1.PodTemplateSpec";
    /// A container health probe.
    Probe: "io.k8s.api.core.v1.Probe";
    /// A container's resource requests and limits.
    ResourceRequirements: "io.k8s.api.core.v1.ResourceRequirements";
    /// A pod's toleration of a taint.
    Toleration: "io.k8s.api.core.v1.Toleration";
    /// A volume of a pod.
    Volume: "io.k8s.api.core.v1.Volume";
    /// A volume's mount point in a container.
    VolumeMount: "io.k8s.api.core.v1.VolumeMount";
    /// The source of a volume.
    VolumeSource: "io.k8s.api.core.v1.VolumeSource";
}

/// A Kubernetes quantity: `2Gi`, `500m` or a number.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Quantity {
    Number(Number),
    Text(String),
}

impl Quantity {
    /// The quantity in whole bytes; `None` if it is invalid or negative.
    pub fn bytes(&self) -> Option<u64> {
        self.scaled(1.0)
    }

    /// The quantity in thousandths, as used for CPUs.
    pub fn millis(&self) -> Option<u64> {
        self.scaled(1000.0)
    }

    /// Parses the quantity, multiplies it by `factor` and rounds up. `None` if it is malformed, or the result is
    /// negative or too large.
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the range is checked")]
    fn scaled(&self, factor: f64) -> Option<u64> {
        let text = match self {
            Self::Number(number) => &number.to_string(),
            Self::Text(text) => text,
        };
        // Try a plain number first, because `E` can be either an exponent or a unit.
        let (number, unit) = match text.parse::<f64>() {
            Ok(number) => (number, 1.0),
            Err(_) => {
                let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
                let unit = suffix_multiplier(&text[digits.len()..])?;
                (digits.parse().ok()?, unit)
            }
        };
        let amount = (number * unit * factor).ceil();
        (0.0..=u64::MAX as f64).contains(&amount).then_some(amount as u64)
    }
}

/// The multiplier that a quantity's suffix stands for, such as 1024 for `Ki`; `None` for an unknown suffix.
fn suffix_multiplier(suffix: &str) -> Option<f64> {
    // A prefix's position in this list is its exponent.
    let prefixes = ["", "k", "M", "G", "T", "P", "E"];
    let power = |base: f64, prefix: &str| {
        let exponent = prefixes.iter().position(|known| *known == prefix)?;
        Some(base.powi(i32::try_from(exponent).ok()?))
    };
    match suffix {
        "n" => Some(1e-9),
        "u" => Some(1e-6),
        "m" => Some(1e-3),
        "Ki" => Some(1024.0),
        _ => match suffix.strip_suffix('i') {
            Some(prefix) => power(1024.0, prefix),
            None => power(1000.0, suffix),
        },
    }
}

/// Reads an optional number of bytes that may be written as a quantity, such as `10Ti`.
pub(crate) fn bytes<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    let value = Value::deserialize(deserializer)?;
    let bytes = match &value {
        Value::Null => return Ok(None),
        Value::Number(number) => number.as_u64().or_else(|| Quantity::Number(number.clone()).bytes()),
        Value::String(text) => text.parse().ok().or_else(|| Quantity::Text(text.clone()).bytes()),
        _ => None,
    };
    let problem = || {
        let value = fluvial_base::helpers::text::printable(&value.to_string());
        serde::de::Error::custom(format!("{value} is not a number of bytes, such as 1000000, 500G or 10Ti"))
    };
    bytes.map(Some).ok_or_else(problem)
}

/// The regular expression for a quantity string.
pub const QUANTITY: &str = r"^[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)([KMGTPE]i|[numkMGTPE]|[eE][+-]?[0-9.]+)?$";

impl JsonSchema for Quantity {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "Quantity".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "x-kubernetes-int-or-string": true, "pattern": QUANTITY })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantities_parse_with_kubernetes_units() {
        for (text, bytes) in [
            ("2Gi", Some(2 << 30)),
            ("1.5Ki", Some(1536)),
            ("3k", Some(3000)),
            ("2E", Some(2_000_000_000_000_000_000)),
            ("1e3", Some(1000)),
            ("1500m", Some(2)),
            ("7", Some(7)),
            ("-1", None),
            ("1Xi", None),
            ("", None),
        ] {
            assert_eq!(Quantity::Text(text.to_owned()).bytes(), bytes, "{text}");
        }
        assert_eq!(Quantity::Number(512.into()).bytes(), Some(512));
    }
}
