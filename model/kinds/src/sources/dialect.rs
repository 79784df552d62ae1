//! ③ Translates the object store option names of Fluid's engines, so that a Dataset written for one of them works here
//! too.
//!
//! Covers Alluxio, Jindo, Hadoop's S3A, JuiceFS, Curvine and Fluid's ThinRuntime example. The native name takes
//! precedence over an alias.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::helpers::text::printable;
use serde_json::Value;

/// An option and its aliases.
struct Name {
    schemes: &'static [&'static str],
    own: &'static str,
    others: &'static [&'static str],
    is_secret: bool,
}

const NAMES: [Name; 8] = [
    Name {
        schemes: &["s3"],
        own: "endpoint",
        others: &["alluxio.underfs.s3.endpoint", "fs.s3.endpoint", "fs.s3a.endpoint", "endpoint_url", "minio-url"],
        is_secret: false,
    },
    Name {
        schemes: &["s3"],
        own: "region",
        others: &[
            "alluxio.underfs.s3.region",
            "alluxio.underfs.s3.endpoint.region",
            "fs.s3.region",
            "fs.s3a.endpoint.region",
            "region_name",
        ],
        is_secret: false,
    },
    Name {
        schemes: &["s3"],
        own: "secret_access_key",
        others: &[
            "aws.secretKey",
            "s3a.secretKey",
            "fs.s3.accessKeySecret",
            "fs.s3a.secret.key",
            "secret-key",
            "minio-access-secret",
            "secret",
        ],
        is_secret: true,
    },
    Name { schemes: &["s3"], own: "session_token", others: &["fs.s3a.session.token"], is_secret: true },
    Name { schemes: &["oss"], own: "endpoint", others: &["fs.oss.endpoint", "oss-endpoint"], is_secret: false },
    Name {
        schemes: &["oss"],
        own: "access_key_secret",
        others: &["fs.oss.accessKeySecret", "oss-secret-key", "secret-key"],
        is_secret: true,
    },
    Name { schemes: &["oss"], own: "security_token", others: &["fs.oss.securityToken"], is_secret: true },
    Name {
        schemes: &["s3", "oss"],
        own: "access_key_id",
        others: &[
            "aws.accessKeyId",
            "s3a.accessKeyId",
            "fs.s3.accessKeyId",
            "fs.s3a.access.key",
            "fs.oss.accessKeyId",
            "oss-access-key",
            "minio-access-key",
            "access-key",
            "access",
        ],
        is_secret: true,
    },
];

/// Prefixes of engine-specific options.
const ENGINES: [&str; 3] = ["alluxio.", "fs.", "aws."];

/// The maximum edit distance at which a name counts as a misspelling of an alias.
const MAX_TYPOS: usize = 2;
/// The maximum number of warnings of one kind for one object. Warnings are sent as headers, and clients limit the
/// number of headers.
pub(crate) const MAX_WARNINGS: usize = 10;

fn aliases() -> impl Iterator<Item = &'static str> {
    NAMES.into_iter().flat_map(|name| name.others.iter().copied())
}

/// A secret option of a repository that holds the untrimmed text of its password file, because the repository may have
/// been encrypted with that text. The dot in the name makes the S3 backend ignore the option.
pub const UNTRIMMED_PASSWORD: &str = "password.untrimmed";

/// Whether `key` is a dotted name that no backend reads. It cannot be refused, because an external engine may know it.
pub(crate) fn is_ignored(key: &str) -> bool {
    key.contains('.') && key != UNTRIMMED_PASSWORD && !aliases().any(|alias| alias == key)
}

/// A "did you mean" hint for an option that no backend reads, if its name is close to another engine's name for a known
/// option.
pub fn misspelling(key: &str) -> Option<String> {
    if !is_ignored(key) {
        return None;
    }
    let similar = aliases().filter(|alias| alias.len().abs_diff(key.len()) <= MAX_TYPOS);
    let (typos, alias) = similar.map(|alias| (strsim::osa_distance(key, alias), alias)).min()?;
    (typos <= MAX_TYPOS).then(|| format!("option `{}` is not known: did you mean `{alias}`?", printable(key)))
}

/// Warnings for the ignored options in the spec of a Dataset, Storage or BackupRepository.
pub fn warnings(spec: &Value) -> Vec<String> {
    let mut keys = BTreeSet::new();
    for location in spec["mounts"].as_array().into_iter().flatten().chain([spec]) {
        for (plain, secret) in [("options", "encryptOptions"), ("sharedOptions", "sharedEncryptOptions")] {
            keys.extend(location[plain].as_object().into_iter().flatten().map(|(key, _)| key.as_str()));
            keys.extend(location[secret].as_array().into_iter().flatten().filter_map(|option| option["name"].as_str()));
        }
    }
    let warning = |key: &str| {
        misspelling(key)
            .unwrap_or_else(|| format!("option `{}` has no effect unless an external engine reads it", printable(key)))
    };
    keys.into_iter().filter(|key| is_ignored(key)).take(MAX_WARNINGS).map(warning).collect()
}

/// Whether `key` is an alias of a secret option.
pub fn is_secret(key: &str) -> bool {
    NAMES.iter().any(|name| name.is_secret && name.others.iter().any(|other| other.eq_ignore_ascii_case(key)))
}

/// Translates the non-secret options of a location to their native names and formats.
pub fn options(scheme: &str, given: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut translated = translate(scheme, given.clone());
    // An endpoint that was given under another engine's name also follows that engine's syntax.
    if !given.contains_key("endpoint")
        && let Some(endpoint) = translated.get_mut("endpoint")
    {
        *endpoint = endpoint_url(endpoint);
    }
    translated
}

/// Translates option names for a scheme to the native ones, and drops engine-specific options.
pub fn translate<V>(scheme: &str, options: impl IntoIterator<Item = (String, V)>) -> BTreeMap<String, V> {
    let mut translated = BTreeMap::new();
    for (key, value) in options {
        let has_alias = |name: &&Name| name.schemes.contains(&scheme) && name.others.contains(&key.as_str());
        // An alias only fills a gap, whereas the native name overwrites an alias.
        match NAMES.iter().find(has_alias) {
            Some(name) => drop(translated.entry(name.own.to_owned()).or_insert(value)),
            None if ENGINES.iter().any(|engine| key.starts_with(engine)) => {}
            None => drop(translated.insert(key, value)),
        }
    }
    translated
}

/// Adds `http://` to an endpoint that has no scheme and a port other than 443, because Fluid's engines read it that
/// way. Any other endpoint is returned unchanged.
fn endpoint_url(endpoint: &str) -> String {
    let port = || endpoint.trim_end_matches('/').rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
    let is_plain_http = !endpoint.contains("://") && port().is_some_and(|port| port != 443);
    if is_plain_http { format!("http://{endpoint}") } else { endpoint.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(scheme: &str, options: &[(&str, &str)]) -> Vec<(String, String)> {
        let options = options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        translate(scheme, options).into_iter().collect()
    }

    fn own(options: &[(&str, &str)]) -> Vec<(String, String)> {
        options.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn aliases_are_translated_and_native_names_take_precedence() {
        let place = ("endpoint", "http://m:9000");
        let keys = [("access_key_id", "a"), ("secret_access_key", "b")];
        for options in [
            &[
                ("alluxio.underfs.s3.endpoint", "http://m:9000"),
                ("alluxio.underfs.s3.disable.dns.buckets", "true"),
                ("aws.accessKeyId", "a"),
                ("aws.secretKey", "b"),
            ][..],
            &[("endpoint", "http://m:9000"), ("s3a.accessKeyId", "a"), ("s3a.secretKey", "b")],
            &[("minio-url", "http://m:9000"), ("minio-access-key", "a"), ("minio-access-secret", "b")],
            &[("endpoint_url", "http://m:9000"), ("access", "a"), ("secret", "b")],
            &[("fs.s3.endpoint", "x"), ("endpoint", "http://m:9000"), ("access-key", "a"), ("secret-key", "b")],
            &[("endpoint", "http://m:9000"), ("fs.s3a.endpoint", "x"), ("access-key", "a"), ("secret-key", "b")],
        ] {
            assert_eq!(read("s3", options), own(&[keys[0], place, keys[1]]), "{options:?}");
        }
        let oss = [("fs.oss.endpoint", "e"), ("fs.oss.accessKeyId", "a"), ("fs.oss.accessKeySecret", "b")];
        assert_eq!(read("oss", &oss), own(&[("access_key_id", "a"), ("access_key_secret", "b"), ("endpoint", "e")]));
        assert_eq!(
            read("webhdfs", &[("access", "a"), ("user_name", "u")]),
            own(&[("access", "a"), ("user_name", "u")])
        );
    }

    #[test]
    fn missing_endpoint_scheme_is_inferred_from_the_port() {
        for (name, text, expected) in [
            ("fs.s3.endpoint", "minio.default.svc:9000", "http://minio.default.svc:9000"),
            ("fs.s3.endpoint", "s3.eu-1.example.org", "s3.eu-1.example.org"),
            ("fs.s3.endpoint", "store:443", "store:443"),
            ("fs.s3.endpoint", "https://store:9000", "https://store:9000"),
            ("endpoint", "store:9000", "store:9000"),
        ] {
            let given = BTreeMap::from([(name.to_owned(), text.to_owned())]);
            assert_eq!(options("s3", &given)["endpoint"], expected);
        }
    }

    #[test]
    fn ignored_dotted_options_are_named_in_warnings() {
        let spec = serde_json::json!({
            "mounts": [{ "options": { "fs.s3a.endpiont": "e", "fs.s3.region": "r", "region": "r", "x.y": "z" } }],
            "sharedEncryptOptions": [{ "name": "aws.secretkey" }, { "name": "aws.accessKeyId" }],
        });
        let expected = [
            "option `aws.secretkey` is not known: did you mean `aws.secretKey`?",
            "option `fs.s3a.endpiont` is not known: did you mean `fs.s3a.endpoint`?",
            "option `x.y` has no effect unless an external engine reads it",
        ];
        assert_eq!(warnings(&spec), expected);
    }

    #[test]
    fn secret_options_are_recognized_by_alias() {
        assert!(["aws.secretKey", "minio-access-secret", "fs.oss.accesskeysecret"].into_iter().all(is_secret));
        assert!(!is_secret("minio-url"));
    }
}
