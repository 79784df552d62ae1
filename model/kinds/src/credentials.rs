//! ③ Finds credentials that a spec contains in plain text.
//!
//! Validation rejects the known secret options, and passwords in URIs of the schemes that Fluvial reads. Credentials
//! that an external engine reads are valid, so they only get a warning, which never quotes the value.

use fluvial_base::helpers::text::printable;
use serde_json::Value;

use crate::kinds::parts::source::is_secret_option;
use crate::sources::dialect::MAX_WARNINGS;
use crate::sources::source_warnings::has_password;

/// Returns a warning for each field that shows a secret in plain text, up to `MAX_WARNINGS`. `spec` is that of a
/// Dataset, Storage or BackupRepository.
pub fn warnings(spec: &Value) -> Vec<String> {
    let mounts = spec["mounts"].as_array().into_iter().flatten().enumerate();
    let locations = mounts.map(|(index, mount)| (format!("spec.mounts[{index}]"), mount));
    // Each entry is the path of a field that shows a secret, and the name of the field to use instead.
    let mut exposed = Vec::new();
    for (path, location) in locations.chain([("spec".to_owned(), spec)]) {
        if location["mountPoint"].as_str().is_some_and(has_password) {
            exposed.push((format!("{path}.mountPoint"), "encryptOptions"));
        }
        for (plain_field, secret_field) in [("options", "encryptOptions"), ("sharedOptions", "sharedEncryptOptions")] {
            for (key, value) in location[plain_field].as_object().into_iter().flatten() {
                if is_spelling_of_secret(key) || value.as_str().is_some_and(has_password) {
                    exposed.push((format!("{path}.{plain_field}.{}", printable(key)), secret_field));
                }
            }
        }
    }
    let warning = |(field, remedy)| {
        format!("{field} shows a secret to everyone who can read the object: put it in a Secret and use {remedy}")
    };
    exposed.into_iter().take(MAX_WARNINGS).map(warning).collect()
}

/// Whether `key` is a secret option, with hyphens or with underscores.
fn is_spelling_of_secret(key: &str) -> bool {
    is_secret_option(&key.replace('-', "_")) || is_secret_option(&key.replace('_', "-"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn passwords_are_told_from_ports_and_paths() {
        for text in ["redis://:pw@r:6379/1", "postgres://u:a/b@c@db/x", "u:1234@db", "ftp://u:pw@[::1]/"] {
            assert!(has_password(text), "{text}");
        }
        for text in ["redis://r:6379/1", "postgres://u:@db", "sftp://u@h:22/", "nfs://h:2049/a@b", "h:/a@b", "/a:b@c"] {
            assert!(!has_password(text), "{text}");
        }
    }

    #[test]
    fn warnings_name_the_field_and_not_the_value() {
        let spec = json!({
            "mounts": [
                { "mountPoint": "juicefs:///", "options": { "metaurl": "redis://:hunter2@r", "storage": "s3" } },
                { "mountPoint": "ftp://ann:hunter2@host/data" },
            ],
            "sharedOptions": { "session-token": "hunter2", "secret_key": "hunter2" },
        });

        let warnings = warnings(&spec);

        let mut fields: Vec<_> = warnings.iter().filter_map(|warning| warning.split(' ').next()).collect();
        fields.sort_unstable();
        let expected = [
            "spec.mounts[0].options.metaurl",
            "spec.mounts[1].mountPoint",
            "spec.sharedOptions.secret_key",
            "spec.sharedOptions.session-token",
        ];
        assert_eq!(fields, expected);
        assert!(warnings[3].ends_with("use sharedEncryptOptions"), "{warnings:?}");
        assert!(!warnings.concat().contains("hunter2"), "{warnings:?}");
    }
}
