//! ⑤ The locality profile for pod scheduling, in the format of Fluid's `webhook-plugins`. Pure.

// An administrator can change the weights, or prefer any node label such as a rack, in the ConfigMap
// `fluid-system/webhook-plugins`. It has Fluid's format:
//
//     data:
//       pluginsProfile: |
//         pluginConfig:
//           - name: NodeAffinityWithCache
//             args: |
//               preferred: [{ name: fluid.io/node, weight: 100 }, { name: example.com/rack, weight: 70 }]
//               required: [fluid.io/node]

use serde::Deserialize;
use thiserror::Error;

/// Fluid's name for node-level locality.
pub const NODE: &str = "fluid.io/node";
/// The name of Fluid's data locality plugin.
const PLUGIN: &str = "NodeAffinityWithCache";

/// A level of locality, given by a node label. Nodes with the same value of that label are near each other.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Tier {
    pub name: String,
    /// How strongly the scheduler prefers nodes that are near at this level, from 1 to 100.
    pub weight: i32,
}

/// The locality tiers to apply.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Profile {
    /// The levels of locality that a pod prefers, with their weights.
    pub preferred: Vec<Tier>,
    /// If a pod requires locality, its node must have the same values of these labels as a node that caches its data.
    pub required: Vec<String>,
}

impl Default for Profile {
    fn default() -> Self {
        let tier = |name: &str, weight| Tier { name: name.to_owned(), weight };
        let zones = [tier("topology.kubernetes.io/zone", 50), tier("topology.kubernetes.io/region", 20)];
        Self { preferred: [tier(NODE, 100)].into_iter().chain(zones).collect(), required: vec![NODE.to_owned()] }
    }
}

/// Why a profile is invalid.
#[derive(Debug, Error)]
pub enum Error {
    #[error("pluginsProfile is not valid YAML, or it has the wrong structure")]
    Yaml(#[source] serde_yaml_ng::Error),
    #[error("pluginConfig {PLUGIN}: args is not valid YAML, or it has the wrong structure")]
    Args(#[source] serde_yaml_ng::Error),
    #[error("pluginConfig {PLUGIN}: preferred \"{name}\" has weight {weight}: use a weight from 1 to 100")]
    Weight { name: String, weight: i32 },
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct File {
    plugins: Option<Plugins>,
    #[serde(default)]
    plugin_config: Vec<Config>,
}

#[derive(Deserialize)]
struct Plugins {
    #[serde(default)]
    serverful: Lists,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Lists {
    with_dataset: Vec<String>,
}

#[derive(Deserialize)]
struct Config {
    name: String,
    #[serde(default)]
    args: String,
}

impl Profile {
    /// Parses a `pluginsProfile`. A plugin list that omits the plugin disables locality.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let file: File = serde_yaml_ng::from_str(text).map_err(Error::Yaml)?;
        let lists_plugin = |plugins: &Plugins| plugins.serverful.with_dataset.iter().any(|name| name == PLUGIN);
        if file.plugins.as_ref().is_some_and(|plugins| !lists_plugin(plugins)) {
            return Ok(Self { preferred: Vec::new(), required: Vec::new() });
        }
        let Some(config) = file.plugin_config.iter().find(|config| config.name == PLUGIN) else {
            return Ok(Self::default());
        };
        // Omitted fields are empty here, rather than taking the profile's defaults.
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Args {
            preferred: Vec<Tier>,
            required: Vec<String>,
        }
        let Args { preferred, required } = serde_yaml_ng::from_str(&config.args).map_err(Error::Args)?;
        if let Some(Tier { name, weight }) = preferred.iter().find(|tier| !(1..=100).contains(&tier.weight)) {
            return Err(Error::Weight { name: name.clone(), weight: *weight });
        }
        Ok(Self { preferred, required })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn profile(plugins: &str, args: &str) -> Result<Profile, Error> {
        let args = args.replace('\n', "\n      ");
        Profile::parse(&format!(
            "plugins:\n  serverful: {{withDataset: [{plugins}], withoutDataset: []}}\npluginConfig:\n  - name: NodeAffinityWithCache\n    args: |\n      {args}"
        ))
    }

    #[test]
    fn fluid_profiles_are_parsed() {
        let args = "preferred:\n- name: fluid.io/node\n  weight: 90\n- {name: rack, weight: 40}\nrequired:\n- rack";
        let read = profile("FilePrefetcher, NodeAffinityWithCache", args).unwrap();
        let tier = |name: &str, weight| Tier { name: name.into(), weight };
        assert_eq!(read, Profile { preferred: vec![tier(NODE, 90), tier("rack", 40)], required: vec!["rack".into()] });
        let off = profile("FilePrefetcher", args).unwrap();
        assert_eq!((off.preferred.len(), off.required.len()), (0, 0));
        assert_eq!(Profile::parse("{}").unwrap(), Profile::default());
    }

    #[test]
    fn invalid_profile_error_names_the_problem() {
        let too_much = profile("NodeAffinityWithCache", "preferred:\n- {name: rack, weight: 101}").unwrap_err();
        assert!(too_much.to_string().contains("\"rack\" has weight 101"), "{too_much}");
        assert!(matches!(profile("NodeAffinityWithCache", "preferred: 3"), Err(Error::Args(_))));
        assert!(matches!(Profile::parse("plugins: 3"), Err(Error::Yaml(_))));
    }
}
