//! The options with which a location is registered: the user's own, completed by the variables of the AWS tools.
//!
//! Invariant: keys from the environment go only to a fleet that `fluvial up` runs on this machine. On a shared fleet, other
//! people could read them.

use std::collections::BTreeMap;

use fluvial_base::place;
use fluvial_kinds::kinds::source::EncryptOption;
use fluvial_kinds::uri::Uri;
use fluvial_kinds::{dialect, lending};

use crate::commands::options::SplitOptions;

/// The options that can come from the environment, each with its variables in order of precedence.
const SETTINGS: [(&str, &[&str]); 2] =
    [("endpoint", &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]), ("region", &["AWS_REGION", "AWS_DEFAULT_REGION"])];
const KEYS: [(&str, &str); 3] = [
    ("access_key_id", "AWS_ACCESS_KEY_ID"),
    ("secret_access_key", "AWS_SECRET_ACCESS_KEY"),
    ("session_token", "AWS_SESSION_TOKEN"),
];
const PROFILE: &str = "AWS_PROFILE";

/// The environment variables that each command reads for itself. A fleet that a command starts must not inherit them,
/// or they would apply to later commands too.
pub fn variables() -> impl Iterator<Item = &'static str> {
    let settings = SETTINGS.into_iter().flat_map(|(_, names)| names.iter().copied());
    settings.chain(KEYS.map(|(_, name)| name)).chain([PROFILE])
}

/// The options for a location. `variable` reads the environment.
pub(super) fn options(
    uri: &Uri,
    given: &SplitOptions,
    is_own_fleet: bool,
    variable: impl Fn(&str) -> Option<String>,
) -> SplitOptions {
    if uri.is_folder() {
        return SplitOptions::default();
    }
    let variable = |name: &str| variable(name).filter(|value| uri.scheme() == "s3" && !value.is_empty());
    let ignores_endpoints = variable("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS").is_some_and(|it| it == "true");
    let mut options = given.clone();
    let named = dialect::options(uri.scheme(), &given.plain);
    for (option, names) in SETTINGS {
        if !(named.contains_key(option)
            || given.secret.contains_key(option)
            || option == "endpoint" && ignores_endpoints)
        {
            options.plain.extend(names.iter().find_map(|name| Some((option.to_owned(), variable(name)?))));
        }
    }
    let is_chosen =
        !given.secret.is_empty() || [lending::OPTION, "allow_anonymous"].iter().any(|it| named.contains_key(*it));
    if is_chosen || !lending::takes_identity(uri) {
        return options;
    }
    if is_own_fleet && !named.contains_key("profile") {
        if variable("AWS_ACCESS_KEY_ID").is_some() {
            let keys = KEYS.iter().filter_map(|(option, name)| Some(((*option).to_owned(), variable(name)?.into())));
            options.secret.extend(keys);
            return options;
        }
        options.plain.extend(variable(PROFILE).map(|profile| ("profile".to_owned(), profile)));
    }
    options.plain.insert(lending::OPTION.to_owned(), "agent".to_owned());
    options
}

/// Whether the options `wanted` lead to the same server as the options `known` of an existing dataset or Storage. If
/// its `secret` options hide the endpoint, the answer is no.
pub(super) fn is_same_server(
    uri: &Uri,
    wanted: &BTreeMap<String, String>,
    known: &BTreeMap<String, String>,
    secret: &[EncryptOption],
) -> bool {
    let [wanted, known] = [wanted, known].map(|options| dialect::options(uri.scheme(), options));
    let server = |options| place::server(&uri.to_string(), options, |_| false).replace("localhost", "127.0.0.1");
    // A profile may have an endpoint of its own.
    let is_same_profile = wanted.contains_key("endpoint") || wanted.get("profile") == known.get("profile");
    let is_hidden = secret.iter().any(|option| ["endpoint", "connection_string"].contains(&option.name.as_str()));
    server(&wanted) == server(&known) && is_same_profile && !is_hidden
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(text: &str) -> BTreeMap<String, String> {
        let pairs = text.split_whitespace().map(|pair| pair.split_once('=').unwrap());
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn the_environment_completes_the_options_and_its_keys_stay_on_this_machine() {
        let keys = "AWS_ACCESS_KEY_ID=a AWS_SECRET_ACCESS_KEY=b AWS_ENDPOINT_URL=e AWS_PROFILE=p";
        for (uri, given, is_own_fleet, variables, plain, secrets) in [
            ("s3://bucket", "", true, keys, "endpoint=e", 2),
            ("s3://bucket", "", false, keys, "endpoint=e credentials=agent", 0),
            ("s3://bucket", "endpoint=x profile=q", true, keys, "endpoint=x profile=q credentials=agent", 0),
            ("s3://bucket", "", true, "AWS_PROFILE=p AWS_DEFAULT_REGION=r", "profile=p region=r credentials=agent", 0),
            ("s3://bucket", "", true, "AWS_ENDPOINT_URL=e AWS_ENDPOINT_URL_S3=f", "endpoint=f credentials=agent", 0),
            ("gs://bucket", "", true, keys, "credentials=agent", 0),
            ("https://host/file", "", true, keys, "", 0),
            ("file:///data", "endpoint=x", true, keys, "", 0),
        ] {
            let (given, variables) = (SplitOptions { plain: map(given), ..SplitOptions::default() }, map(variables));
            let found = options(&Uri::parse(uri).unwrap(), &given, is_own_fleet, |name| variables.get(name).cloned());
            assert_eq!((found.plain, found.secret.len()), (map(plain), secrets), "{uri} {given:?} {variables:?}");
        }
    }

    #[test]
    fn a_bucket_of_the_same_name_on_another_server_is_another_location() {
        for (wanted, known, is_same) in [
            ("endpoint=http://localhost:9000/", "endpoint=http://127.0.0.1:9000 profile=p", true),
            ("endpoint=https://s3.eu-west-1.amazonaws.com", "", true),
            ("endpoint=http://127.0.0.1:9000", "endpoint=http://127.0.0.1:9001", false),
            ("", "endpoint=http://127.0.0.1:9000", false),
            ("profile=p", "profile=q", false),
        ] {
            let uri = Uri::parse("s3://bucket").unwrap();
            assert_eq!(is_same_server(&uri, &map(wanted), &map(known), &[]), is_same, "{wanted} | {known}");
        }
    }
}
