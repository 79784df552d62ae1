//! ③ Finds settings of a location that are valid but do not do what their author is likely to expect.

use std::collections::BTreeSet;

use fluvial_base::backends;
use serde_json::Value;

use crate::dialect::{MAX_WARNINGS, UNTRIMMED_PASSWORD, is_ignored, translate};
use crate::names::printable;
use crate::uri::Uri;

/// Kubernetes' access modes.
const ACCESS_MODES: [&str; 4] = ["ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"];

/// Returns warnings about settings that are valid but have no effect or a surprising one. `spec` is that of a Dataset,
/// Storage or BackupRepository.
pub fn warnings(spec: &Value) -> Vec<String> {
    let mounts = || items(&spec["mounts"]);

    // Warn about options that folders ignore. Shared options count only if every source is a folder.
    let mut unused_options = BTreeSet::new();
    for folder in mounts().chain([spec]).filter(|location| is_folder(location)) {
        unused_options.extend(option_names(&folder["options"], &folder["encryptOptions"]));
    }
    if mounts().next().is_some() && mounts().all(is_folder) {
        unused_options.extend(option_names(&spec["sharedOptions"], &spec["sharedEncryptOptions"]));
    }
    // Skip names with a dot, because `dialect` already warns about them.
    unused_options.retain(|key| backends::FILE.option(key).is_none() && *key != UNTRIMMED_PASSWORD && !is_ignored(key));
    let mut warnings: Vec<String> = unused_options.into_iter().take(MAX_WARNINGS).map(unknown_option).collect();

    // Warn about locations that Fluvial cannot open, and about unknown access modes.
    warnings.extend(mounts().filter_map(|mount| left_to_engines(mount["mountPoint"].as_str()?)).take(MAX_WARNINGS));
    warnings.extend(mounts().chain([spec]).filter_map(|location| refused_option(location, spec)).take(MAX_WARNINGS));
    let unknown_modes =
        items(&spec["accessModes"]).filter_map(Value::as_str).filter(|mode| !ACCESS_MODES.contains(mode));
    warnings.extend(unknown_modes.take(MAX_WARNINGS).map(|mode| {
        format!("access mode `{}` is not known and allows nothing: use {}", printable(mode), ACCESS_MODES.join(", "))
    }));

    // Warn if `followLinks` is useless, or if a setting prevents the writable mount that an access mode asks for.
    let mounts_following_links = || mounts().filter(|mount| mount["followLinks"] == true);
    let follows_links = mounts_following_links().next().is_some();
    if follows_links && !mounts_following_links().any(is_folder) {
        warnings.push("followLinks has no effect: it is for folders and claims".to_owned());
    }
    let has_patterns = mounts().any(|mount| items(&mount["include"]).chain(items(&mount["exclude"])).next().is_some());
    let is_nested = mounts().count() > 1 && mounts().any(|mount| mount["path"] == "/");
    let asks_for_writes = items(&spec["accessModes"]).any(|mode| mode != "ReadOnlyMany");
    if asks_for_writes && (follows_links || has_patterns || is_nested) {
        let why = "a source has include, exclude or followLinks, or is at / with others beside it";
        warnings.push(format!("the dataset can only be mounted read-only, because {why}"));
    }
    warnings
}

/// A warning if a location has an option that will make its backend refuse to open the location.
fn refused_option(location: &Value, spec: &Value) -> Option<String> {
    let backend = backends::of_uri(location["mountPoint"].as_str().or(location["uri"].as_str())?)?;
    let location_options = option_names(&location["options"], &location["encryptOptions"]);
    let names = location_options.chain(option_names(&spec["sharedOptions"], &spec["sharedEncryptOptions"]));
    // Skip names with a dot, because `dialect` already warns about them.
    let names = names.filter(|name| !name.contains('.')).map(|name| (printable(name), ()));
    let why = backend.check_options(translate(backend.scheme, names).keys().map(String::as_str)).err()?;
    let exception = if location["mountPoint"].is_string() { ", except by an external engine" } else { "" };
    Some(format!("the location cannot be opened{exception}: {why}"))
}

/// A warning if only an external engine can mount a source, because its mount point has the scheme of one of Fluvial's
/// backends but another syntax.
fn left_to_engines(mount_point: &str) -> Option<String> {
    if !backends::of_uri(mount_point)?.is_shared_with_engines {
        return None;
    }
    let error = Uri::parse(mount_point).err()?;
    Some(format!("only an external engine can mount this source: {error}"))
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// The names of a location's options: the keys of the map `plain`, and the names in the list `secret`.
fn option_names<'a>(plain: &'a Value, secret: &'a Value) -> impl Iterator<Item = &'a str> {
    let plain = plain.as_object().into_iter().flatten().map(|(key, _)| key.as_str());
    plain.chain(items(secret).filter_map(|option| option["name"].as_str()))
}

/// Whether a mount, or the spec of a Storage or repository, names a local folder or a PersistentVolumeClaim.
fn is_folder(location: &Value) -> bool {
    let uri = location["mountPoint"].as_str().or(location["uri"].as_str());
    uri.is_some_and(|uri| Uri::parse(uri).is_ok_and(|uri| uri.is_local()))
}

/// The warning for an option that a folder ignores, with a hint at what to use instead.
fn unknown_option(key: &str) -> String {
    let hint = match key {
        "include" | "exclude" => format!("use --{key}, or the field `{key}` of a dataset's source"),
        _ if key.starts_with("follow") => {
            "use --follow-links, or the field `followLinks` of a dataset's source".to_owned()
        }
        _ => "its only options are `skip_unsupported` and `file_name`".to_owned(),
    };
    format!("option `{}` has no effect on a folder: {hint}", printable(key))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn misspelt_options_and_access_modes_are_named() {
        let dataset = |option: &str, mode: &str| {
            let mount = json!({ "mountPoint": "s3://bucket/a", "options": { option: "x" } });
            warnings(&json!({ "mounts": [mount], "accessModes": [mode] })).join("; ")
        };
        assert_eq!(dataset("region", "ReadWriteMany") + &dataset("region_name", "ReadOnlyMany"), "");
        assert!(dataset("regoin", "ReadWriteMany").contains("`regoin` is not known"));
        assert!(dataset("region", "ReadWriteMeny").contains("`ReadWriteMeny` is not known"));
        assert_eq!(warnings(&json!({ "uri": "s3://bucket", "options": { "regoin": "x" } })).len(), 1);
    }
}
