//! ① Completes the options of an end from the command's environment variables, with the precedence of the clouds'
//! tools.

use std::collections::BTreeMap;

use fluvial_base::storage::command_environment;
use fluvial_kinds::sources::cloud_variables::{GENERAL, WORKING_DIRECTORY, is_cloud_variable};
use fluvial_kinds::sources::lending;

use super::end::End;

type Variables = BTreeMap<String, String>;

/// The options of S3 that variables can give, each with its variables in order of precedence.
const SETTINGS: [(&str, [&str; 2]); 2] =
    [("endpoint", ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]), ("region", ["AWS_REGION", "AWS_DEFAULT_REGION"])];
const KEYS: [(&str, &str); 3] = [
    ("access_key_id", "AWS_ACCESS_KEY_ID"),
    ("secret_access_key", "AWS_SECRET_ACCESS_KEY"),
    ("session_token", "AWS_SESSION_TOKEN"),
];
/// The name suffixes of environment variables whose value is the path of a file or directory.
const PATH_ENDINGS: [&str; 6] =
    ["_FILE", "_CONFIG_DIR", "_CERTIFICATE_PATH", "_CA_BUNDLE", "_APPLICATION_CREDENTIALS", "CLOUDSDK_CONFIG"];

/// Adds the server, region and credentials that an end's options leave open, from the command's environment
/// (`all_variables`). Keys and files are taken from them only if `is_own_fleet`.
pub(super) fn complete(end: &mut End, all_variables: &Variables, is_own_fleet: bool) -> Result<(), String> {
    if is_own_fleet && let Some(path) = end.options.get_mut("ca_file") {
        *path = absolute(path, all_variables);
    }

    // The rest applies only to object stores, and uses only the general variables and those of the store's cloud.
    let Some(api) = end.api().filter(|_| lending::takes_identity(&end.uri)) else { return Ok(()) };
    let mut variables = all_variables.clone();
    variables.retain(|name, value| {
        !value.is_empty() && (command_environment::belongs_to(api, name) || GENERAL.contains(&name.as_str()))
    });
    add_settings(end, &variables);

    // If the user asks for the agent's identity and sets no variable of this cloud, the agent's own environment applies
    // instead of the command's.
    let uses_agent_environment = end.has(lending::OPTION) && !variables.keys().any(|name| is_cloud_variable(name));
    let uses_variables = is_own_fleet && !uses_agent_environment;

    // If no option chooses credentials, use AWS's keys from the variables, or else the agent's identity.
    if !(end.has_keys() || end.is_anonymous() || end.has(lending::OPTION)) {
        if uses_variables && !end.has("profile") && variables.contains_key("AWS_ACCESS_KEY_ID") {
            add_keys(end, &variables)?;
        } else {
            end.options.insert(lending::OPTION.to_owned(), "agent".to_owned());
        }
    }
    if !end.has(lending::OPTION)
        && let Some(profile) = end.options.remove("profile")
    {
        if !uses_variables || end.uri.scheme() != "s3" {
            return Err(format!(
                "option `profile` would have no effect on {}, which is opened with {}; give its server in the option `endpoint`",
                end.uri,
                end.identity()
            ));
        }
        // The end does not get its credentials from the profile, which only supplies the server and its settings.
        variables.insert("AWS_PROFILE".to_owned(), profile);
    }

    // Pass the variables on to the agent in a secret option, with their paths made absolute.
    if uses_variables {
        for (name, value) in &mut variables {
            if PATH_ENDINGS.iter().any(|ending| name.ends_with(ending)) {
                *value = absolute(value, all_variables);
            }
        }
        let json = serde_json::json!(variables).to_string();
        end.options.insert(command_environment::DIGEST_OPTION.to_owned(), command_environment::digest(&json));
        end.secrets.0.insert(command_environment::OPTION.to_owned(), json);
    }
    Ok(())
}

/// Takes the endpoint and the region from AWS's variables, unless the end already has these options.
fn add_settings(end: &mut End, variables: &Variables) {
    let ignores_endpoints =
        variables.get("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS").is_some_and(|value| value.eq_ignore_ascii_case("true"));
    for (option, names) in SETTINGS {
        if !(end.has(option) || (option == "endpoint" && ignores_endpoints)) {
            let value = names.into_iter().find_map(|name| variables.get(name));
            end.options.extend(value.map(|value| (option.to_owned(), value.clone())));
        }
    }
}

/// Copies AWS's access key, secret key and session token from the variables to the end's secret options.
fn add_keys(end: &mut End, variables: &Variables) -> Result<(), String> {
    if !variables.contains_key("AWS_SECRET_ACCESS_KEY") {
        return Err("AWS_ACCESS_KEY_ID is set without AWS_SECRET_ACCESS_KEY: set both or neither".to_owned());
    }
    let keys = KEYS.into_iter().filter_map(|(option, name)| Some((option.to_owned(), variables.get(name)?.clone())));
    end.secrets.0.extend(keys);
    Ok(())
}

/// Makes a path absolute, using the home or working directory from the command's `variables`. The path is returned
/// unchanged if it is already absolute or that directory is unknown.
fn absolute(path: &str, variables: &Variables) -> String {
    let (base, below) = match path.strip_prefix("~/") {
        Some(below) => ("HOME", below),
        None => (WORKING_DIRECTORY, path.trim_start_matches("./")),
    };
    match variables.get(base) {
        Some(directory) if !path.starts_with('/') => format!("{}/{below}", directory.trim_end_matches('/')),
        _ => path.to_owned(),
    }
}
