//! API discovery, and resolving the kind names that users type.

use anyhow::{Result, bail};
use fluvial_base::helpers::text::printable;
use fluvial_kinds::access::RBAC_GROUP;
use fluvial_kinds::decoding::names::NameRule;
use kube::Client;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::Value;

use crate::client::{self, Failure, JSON};

/// A kind as discovery describes it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Kind {
    /// Empty for the core group.
    pub group: String,
    pub version: String,
    pub kind: String,
    #[serde(rename = "name")]
    pub plural: String,
    #[serde(rename = "singularName")]
    pub singular: String,
    pub short_names: Vec<String>,
    pub namespaced: bool,
}

/// All kinds of objects that the hub serves.
#[derive(Debug, Clone)]
pub(crate) struct Kinds(Vec<Kind>);

impl Kinds {
    /// Asks the hub which kinds it serves, by Kubernetes API discovery.
    pub(crate) async fn discover(client: &Client) -> Result<Self, Failure> {
        let mut lists = vec![client::get(client, "/api/v1", JSON).await?];
        let groups = client::get(client, "/apis", JSON).await?;
        for group in texts(&groups, "/groups", "/preferredVersion/groupVersion") {
            // Skip this group: the hub has no real CustomResourceDefinitions, and lists some only for Terraform.
            if !group.starts_with("apiextensions.k8s.io/") {
                lists.push(client::get(client, &format!("/apis/{group}"), JSON).await?);
            }
        }
        Ok(Self(lists.iter().flat_map(read).collect()))
    }

    /// Resolves a plural, singular, kind or short name, with an optional `.GROUP` suffix.
    ///
    /// # Errors
    /// If the name is unknown or ambiguous; the message lists the choices.
    pub(crate) fn named(&self, word: &str) -> Result<&Kind> {
        let lowercase_word = word.to_ascii_lowercase();
        let (name, group) =
            lowercase_word.split_once('.').map_or((lowercase_word.as_str(), None), |(name, group)| (name, Some(group)));
        let name = crate::nouns::resource(name).unwrap_or(name);
        let is_meant = |kind: &&Kind| {
            let names = [&kind.plural, &kind.singular, &kind.kind.to_ascii_lowercase()];
            let has_name = names.iter().any(|long| *long == name) || kind.short_names.iter().any(|short| short == name);
            has_name && group.is_none_or(|group| group == kind.group)
        };
        let matching_kinds: Vec<&Kind> = self.0.iter().filter(is_meant).collect();
        match matching_kinds.as_slice() {
            [only_kind] => Ok(only_kind),
            [] => {
                let mut served_plurals: Vec<&str> = self.0.iter().map(|kind| kind.plural.as_str()).collect();
                served_plurals.sort_unstable();
                bail!("there is no kind \"{}\": the hub serves {}", printable(word), served_plurals.join(", "))
            }
            several_kinds => {
                let full_names: Vec<String> = several_kinds.iter().map(|kind| kind.resource()).collect();
                bail!("\"{}\" may mean {}: write it in full", printable(word), full_names.join(" or "))
            }
        }
    }

    /// The plural name of every kind.
    pub(crate) fn plurals(&self) -> Vec<String> {
        self.0.iter().map(|kind| kind.plural.clone()).collect()
    }

    /// Finds the kind with a manifest's `apiVersion` and `kind`; `None` if the hub does not serve it.
    pub(crate) fn of(&self, api_version: &str, kind: &str) -> Option<&Kind> {
        self.0.iter().find(|known| known.kind == kind && known.api_version() == api_version)
    }
}

impl Kind {
    pub(crate) fn api_version(&self) -> String {
        if self.group.is_empty() { self.version.clone() } else { format!("{}/{}", self.group, self.version) }
    }

    /// The plural name with its group, such as `datasets.data.fluid.io`.
    fn resource(&self) -> String {
        if self.group.is_empty() { self.plural.clone() } else { format!("{}.{}", self.plural, self.group) }
    }

    /// An object's qualified name: `dataset.data.fluid.io/d`.
    pub(crate) fn object(&self, name: &str) -> String {
        let group = if self.group.is_empty() { String::new() } else { format!(".{}", self.group) };
        format!("{}{group}/{name}", self.singular)
    }

    pub(crate) fn is_secret(&self) -> bool {
        self.group.is_empty() && self.kind == "Secret"
    }

    /// The API path of the collection, in one namespace or in all.
    pub(crate) fn collection(&self, namespace: Option<&str>) -> Result<String> {
        let root = if self.group.is_empty() { "/api".to_owned() } else { format!("/apis/{}", self.group) };
        let namespace_part = match namespace {
            Some(namespace) if self.namespaced => format!("/namespaces/{}", in_path("namespace", namespace)?),
            _ => String::new(),
        };
        Ok(format!("{root}/{}{namespace_part}/{}", self.version, self.plural))
    }

    /// The API path of one object.
    pub(crate) fn one(&self, namespace: &str, name: &str) -> Result<String> {
        let collection = self.collection(Some(namespace))?;
        if self.group != RBAC_GROUP {
            return Ok(format!("{collection}/{}", in_path(&self.singular, name)?));
        }
        // The names of roles and their bindings may contain characters such as colons, so they are percent-encoded.
        match NameRule::PathSegment.problem(name) {
            Some(problem) => bail!("{} \"{}\": {problem}", self.singular, printable(name)),
            None => Ok(format!("{collection}/{}", utf8_percent_encode(name, NON_ALPHANUMERIC))),
        }
    }
}

/// Returns `name` if it is safe to use in a URL path without escaping. `noun` is the kind of object, such as `dataset`,
/// for the error message.
///
/// # Errors
/// If it is not a valid object name.
pub fn in_path<'a>(noun: &str, name: &'a str) -> Result<&'a str> {
    let Some(problem) = NameRule::Dns1123Subdomain.problem(name) else { return Ok(name) };
    let is_valid = |part: &str| NameRule::Dns1123Label.problem(part).is_none();
    match name.split_once('/') {
        Some((namespace, bare_name)) if noun == "dataset" && is_valid(namespace) && is_valid(bare_name) => {
            bail!("dataset \"{name}\": give the namespace by itself, as in `{bare_name} -n {namespace}`")
        }
        _ if noun == "dataset" && (name.starts_with(['/', '~']) || name.starts_with("./") || name.contains("://")) => {
            bail!(
                "this command takes the name of a dataset, not a location: `fluvial dataset list -o wide` shows the names \
             with their sources, and `fluvial dataset create NAME --source LOCATION` makes one"
            )
        }
        _ => bail!("{noun} \"{}\": {problem}", printable(name)),
    }
}

/// Finds the array at the JSON pointer `list` in `value`, and returns the string at `pointer` in each of its items.
fn texts<'a>(value: &'a Value, list: &str, pointer: &'a str) -> impl Iterator<Item = &'a str> {
    let items = value.pointer(list).and_then(Value::as_array).into_iter().flatten();
    items.filter_map(move |item| item.pointer(pointer).and_then(Value::as_str))
}

/// Parses the kinds in an `APIResourceList` from discovery.
fn read(list: &Value) -> Vec<Kind> {
    let group_version = list.get("groupVersion").and_then(Value::as_str).unwrap_or_default();
    let (group, version) = group_version.split_once('/').unwrap_or(("", group_version));
    let items = list["resources"].as_array().into_iter().flatten().filter_map(|item| Kind::deserialize(item).ok());
    let kind = |item: Kind| Kind { group: group.to_owned(), version: version.to_owned(), ..item };
    // Skip subresources such as `datasets/status`.
    items.map(kind).filter(|kind| !kind.plural.is_empty() && !kind.plural.contains('/')).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn kinds() -> Kinds {
        let core = json!({ "groupVersion": "v1", "resources": [
            { "name": "secrets", "singularName": "secret", "namespaced": true, "kind": "Secret" },
        ] });
        let resource = |name: &str, singular: &str, kind: &str, short: &str| {
            json!({
                "name": name, "singularName": singular, "namespaced": true, "kind": kind, "shortNames": [short],
            })
        };
        let fluid = json!({ "groupVersion": "data.fluid.io/v1alpha1", "resources": [
            resource("datasets", "dataset", "Dataset", "ds"),
            { "name": "datasets/status", "singularName": "", "namespaced": true, "kind": "Dataset" },
            resource("things", "thing", "Thing", "t"),
        ] });
        let other = json!({ "groupVersion": "x.io/v1", "resources": [resource("things", "thing", "Thing", "xt")] });
        Kinds([core, fluid, other].iter().flat_map(read).collect())
    }

    #[test]
    fn every_name_of_a_kind_finds_it() {
        let kinds = kinds();
        for word in ["datasets", "dataset", "Dataset", "ds", "datasets.data.fluid.io"] {
            assert_eq!(kinds.named(word).unwrap().plural, "datasets", "{word}");
        }
        assert_eq!(kinds.named("xt").unwrap().group, "x.io");
        assert_eq!(kinds.of("x.io/v1", "Thing").unwrap().group, "x.io");
        assert_eq!(kinds.of("x.io/v2", "Thing"), None);
    }

    #[test]
    fn an_unknown_or_ambiguous_word_is_refused_with_the_choices() {
        let kinds = kinds();
        assert_eq!(
            kinds.named("datasetz").unwrap_err().to_string(),
            "there is no kind \"datasetz\": the hub serves datasets, secrets, things, things"
        );
        assert_eq!(
            kinds.named("thing").unwrap_err().to_string(),
            "\"thing\" may mean things.data.fluid.io or things.x.io: write it in full"
        );
    }

    #[test]
    fn api_paths_accept_only_valid_names() {
        let kinds = kinds();
        let dataset = kinds.named("ds").unwrap();
        assert_eq!(dataset.one("n", "d").unwrap(), "/apis/data.fluid.io/v1alpha1/namespaces/n/datasets/d");
        assert_eq!(kinds.named("secret").unwrap().collection(None).unwrap(), "/api/v1/secrets");
        assert!(dataset.one("n", "../x").is_err());
        assert!(dataset.one("n?x", "d").is_err());
        assert_eq!(dataset.object("d"), "dataset.data.fluid.io/d");
    }
}
