//! The Helm value `engines`, which says which external cache engines may run as pods, and with which images.

// Profiles and classes run as pods. Their containers get Fluid's variables, `/etc/fluid/config/config.json` (also
// `/etc/fluid/config.json`) and `/etc/fluid/secrets`. Only those with a `command` get Fluvial's own variables.

use std::collections::BTreeMap;
use std::str::FromStr;

use fluvial_model::engines::ENGINES;
use serde::Deserialize;

/// The engines that may run as pods.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct Config {
    /// Whether ThinRuntimeProfiles and CacheRuntimeClasses are run.
    #[serde(default)]
    pub profiles: bool,
    /// The settings for all engine pods. They come from Helm values other than `engines`.
    #[serde(skip)]
    pub pods: PodSettings,
    /// The built-in engines, by name.
    #[serde(flatten)]
    pub images: BTreeMap<String, Images>,
}

/// The settings of every engine's pods.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PodSettings {
    /// The name of the pods' PriorityClass. Empty for none.
    pub priority_class: String,
    /// The chart's value `imagePullSecrets`.
    pub pull_secrets: Vec<serde_json::Value>,
    /// The chart's value `helperPods.env`.
    pub env: Vec<serde_json::Value>,
}

/// The images of a built-in engine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Images {
    pub image: String,
    /// The master's image, if it differs. Vineyard's master is etcd.
    pub master_image: Option<String>,
}

impl FromStr for Config {
    type Err = String;

    /// Parses the Helm value `engines` from JSON. Rejects unknown engines and empty image names.
    fn from_str(json: &str) -> Result<Self, String> {
        let config: Self = serde_json::from_str(json).map_err(|error| format!("invalid engines {json}: {error}"))?;
        let built_in = ENGINES.iter().filter(|engine| engine.template_field.is_none());
        let built_in: Vec<&str> = built_in.map(|engine| engine.name).collect();
        for (name, images) in &config.images {
            if !built_in.contains(&name.as_str()) {
                return Err(format!("unknown engine \"{name}\": use one of {}", built_in.join(", ")));
            }
            if images.master_image.iter().chain([&images.image]).any(String::is_empty) {
                return Err(format!("an image of engine {name} is empty"));
            }
        }
        Ok(config)
    }
}
