//! ③ Finds settings of a location that cannot work, or do not do what their author is likely to expect.

use fluvial_base::helpers::text::printable;
use fluvial_base::storage::backends;
use serde_json::Value;

use crate::decoding::field::{FieldErrors, Path};
use crate::sources::dialect::{MAX_WARNINGS, translate};
use crate::uri::Uri;

/// Kubernetes' access modes.
const ACCESS_MODES: [&str; 4] = ["ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"];

/// Returns the options and access modes of `spec` that cannot work, except those that the stored spec `old` has too.
/// `spec` is that of a Dataset, Storage or BackupRepository.
pub fn refusals(spec: &Value, old: Option<&Value>) -> FieldErrors {
    let stored = old.map(mistakes).unwrap_or_default();
    let mut errors = FieldErrors::default();
    for (path, why) in mistakes(spec) {
        if errors.0.len() < MAX_WARNINGS && stored.iter().all(|(_, stored_why)| *stored_why != why) {
            errors.push(&path, why);
        }
    }
    errors
}

/// The options that a folder ignores, a backend refuses or that show a password, and the unknown access modes, each with
/// its field.
fn mistakes(spec: &Value) -> Vec<(Path, String)> {
    let root = Path::root("spec");
    let mounts = || items(&spec["mounts"]);
    let mut found = Vec::new();
    let locations = mounts().enumerate().map(|(index, mount)| (root.key("mounts").index(index), mount));
    for (path, location) in locations.chain([(root.clone(), spec)]) {
        let mut reasons = Vec::new();
        if is_folder(location) {
            reasons.extend(option_names(&location["options"], &location["encryptOptions"]).filter_map(unused_option));
        } else if !may_be_for_engine(location) {
            reasons = refused_options(location, spec);
        }
        reasons.extend(options_with_passwords(location, spec));
        found.extend(reasons.into_iter().map(|why| (path.key("options"), why)));
    }
    // Shared options are unused only if every source is a folder.
    if mounts().next().is_some() && mounts().all(is_folder) {
        let unused = option_names(&spec["sharedOptions"], &spec["sharedEncryptOptions"]).filter_map(unused_option);
        found.extend(unused.map(|why| (root.key("sharedOptions"), why)));
    }
    for mode in items(&spec["accessModes"]).filter_map(Value::as_str).filter(|mode| !ACCESS_MODES.contains(mode)) {
        let why = format!("access mode `{}` is not known: use {}", printable(mode), ACCESS_MODES.join(", "));
        found.push((root.key("accessModes"), why));
    }
    found
}

/// Returns warnings about settings that are valid but have no effect or a surprising one. `spec` is that of a Dataset,
/// Storage or BackupRepository.
pub fn warnings(spec: &Value) -> Vec<String> {
    let mounts = || items(&spec["mounts"]);

    // Warn about sources that only an external engine can open.
    let mut warnings: Vec<String> =
        mounts().filter_map(|mount| left_to_engines(mount["mountPoint"].as_str()?)).take(MAX_WARNINGS).collect();
    let refused = mounts().filter(|mount| may_be_for_engine(mount)).flat_map(|mount| refused_options(mount, spec));
    warnings
        .extend(refused.take(MAX_WARNINGS).map(|why| format!("only an external engine can mount this source: {why}")));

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

/// Says for each option that the location's backend refuses why it does.
fn refused_options(location: &Value, spec: &Value) -> Vec<String> {
    let uri = location["mountPoint"].as_str().or(location["uri"].as_str());
    let Some(backend) = uri.and_then(backends::of_uri) else { return Vec::new() };
    let location_options = option_names(&location["options"], &location["encryptOptions"]);
    let names = location_options.chain(option_names(&spec["sharedOptions"], &spec["sharedEncryptOptions"]));
    // Skip names with a dot, because `dialect` already warns about them.
    let names = names.filter(|name| !name.contains('.')).map(|name| (printable(name), ()));
    translate(backend.scheme, names).keys().filter_map(|name| backend.check_options([name.as_str()]).err()).collect()
}

/// Says for each plain option of the location's backend that has a password why it is refused. The options of external
/// engines only get a warning.
fn options_with_passwords(location: &Value, spec: &Value) -> Vec<String> {
    let uri = location["mountPoint"].as_str().or(location["uri"].as_str());
    let Some(backend) = uri.and_then(backends::of_uri) else { return Vec::new() };
    let plain = [&location["options"], &spec["sharedOptions"]].into_iter().filter_map(Value::as_object).flatten();
    let refusal = |(key, value): (&String, &Value)| {
        let (name, text) = translate(backend.scheme, [(key.clone(), value.as_str()?)]).pop_first()?;
        backend.option(&name).and_then(|_| password_refusal(&name, text))
    };
    plain.filter_map(refusal).collect()
}

/// Refuses a backend's plain option if its value is an address with a password. The message never quotes the value.
pub fn password_refusal(name: &str, value: &str) -> Option<String> {
    // Other values, such as headers and the names of roles, may have a colon before an `@` too.
    let is_address = name.ends_with("endpoint") || (value.contains("://") && !value.contains(char::is_whitespace));
    (is_address && has_password(value)).then(|| {
        format!(
            "option `{name}` has a password, which would be stored in plain text: leave USER:PASSWORD@ out of the \
             address, and give the keys with --secret-option or encryptOptions"
        )
    })
}

/// Whether `text` has the form `[SCHEME://][USER]:PASSWORD@HOST`.
pub(crate) fn has_password(text: &str) -> bool {
    let rest = text.split_once("://").map_or(text, |(_, rest)| rest);
    let Some((user, password)) = rest.rsplit_once('@').and_then(|(login, _)| login.split_once(':')) else {
        return false;
    };
    // In `HOST:PORT/a@b` and `HOST:/a@b`, the `@` is part of a path.
    let is_path = user.contains('/') || password.trim_start_matches(|c: char| c.is_ascii_digit()).starts_with('/');
    !password.is_empty() && !is_path
}

/// Whether a location is a mount that may have an external engine's own syntax and options.
fn may_be_for_engine(location: &Value) -> bool {
    location["mountPoint"].as_str().and_then(backends::of_uri).is_some_and(|backend| backend.is_shared_with_engines)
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

/// If a folder ignores this option, says so, with a hint at what to use instead.
fn unused_option(key: &str) -> Option<String> {
    // A name with a dot may be meant for an external engine.
    if backends::FILE.option(key).is_some() || key.contains('.') {
        return None;
    }
    let hint = match key {
        "include" | "exclude" => format!("use --{key}, or the field `{key}` of a dataset's source"),
        _ if key.starts_with("follow") => {
            "use --follow-links, or the field `followLinks` of a dataset's source".to_owned()
        }
        _ => "its only options are `skip_unsupported` and `file_name`".to_owned(),
    };
    Some(format!("option `{}` has no effect on a folder: {hint}", printable(key)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn refused(spec: &Value, old: Option<&Value>) -> String {
        refusals(spec, old).0.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn misspelt_options_and_access_modes_are_refused() {
        let dataset = |option: &str, mode: &str| {
            let mount = json!({ "mountPoint": "s3://bucket/a", "options": { option: "x" } });
            refused(&json!({ "mounts": [mount], "accessModes": [mode] }), None)
        };
        assert_eq!(dataset("region", "ReadWriteMany") + &dataset("region_name", "ReadOnlyMany"), "");
        assert!(dataset("regoin", "ReadWriteMany").starts_with("spec.mounts[0].options: option `regoin` is not known"));
        assert!(dataset("region", "ReadWriteMeny").contains("`ReadWriteMeny` is not known"));
        assert_eq!(refusals(&json!({ "uri": "s3://bucket", "options": { "regoin": "x" } }), None).0.len(), 1);
    }

    #[test]
    fn a_password_in_an_address_is_refused_and_not_quoted() {
        for options in [json!({ "endpoint": "https://u:hush@host" }), json!({ "fs.s3a.endpoint": "u:hush@host" })] {
            for spec in [
                json!({ "uri": "s3://bucket", "options": options }),
                json!({ "mounts": [{ "mountPoint": "s3://bucket", "options": options }] }),
                json!({ "mounts": [{ "mountPoint": "s3://bucket" }], "sharedOptions": options }),
            ] {
                let why = refused(&spec, None);
                assert!(why.contains("`endpoint` has a password") && !why.contains("hush"), "{why}");
                assert_eq!(refused(&spec, Some(&spec)), "");
            }
        }
        assert_eq!(password_refusal("headers", "x-amz-meta-owner: ann@example.com"), None);
    }

    #[test]
    fn an_update_may_keep_a_stored_mistake_but_not_add_one() {
        for uri in ["s3://bucket", "file:///data"] {
            let stored = json!({ "uri": uri, "options": { "regoin": "x" } });
            assert_eq!(refused(&stored, Some(&stored)), "");
            let changed = refused(&json!({ "uri": uri, "options": { "regoin": "x", "zone": "x" } }), Some(&stored));
            assert!(changed.contains("`zone`") && !changed.contains("`regoin`"), "{changed}");
        }
    }

    #[test]
    fn options_that_may_be_for_an_engine_only_get_a_warning() {
        let spec = json!({ "mounts": [{ "mountPoint": "sftp://host/data", "options": { "ciphers": "x" } }] });
        assert_eq!(refused(&spec, None), "");
        assert!(warnings(&spec).concat().contains("`ciphers` is not known"));
    }
}
