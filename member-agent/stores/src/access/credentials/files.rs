//! Lists the files from which an agent may take its cloud identity, and the configuration files that choose that
//! identity.

use std::path::{Path, PathBuf};

use serde_json::Value;

use super::ini;
use crate::access::connect::read_small_file;
use crate::access::environment::Environment;

const IN_HOME: [&str; 5] = [".aws", ".azure", ".config/gcloud", ".aliyun", ".alibabacloud"];
/// The tokens that clouds project into pods.
const PROJECTED: &str = "/var/run/secrets";
const VARIABLES: [&str; 6] = [
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    "AZURE_FEDERATED_TOKEN_FILE",
    "AZURE_CLIENT_CERTIFICATE_PATH",
    "AZURE_CONFIG_DIR",
    "ALIBABA_CLOUD_OIDC_TOKEN_FILE",
];
const GCLOUD_LOGIN: &str = "application_default_credentials.json";
/// Configuration files that may name other credential files. Each has a variable that overrides its path, and a default
/// path in the home directory.
const SETTINGS: [(&str, &str); 5] = [
    ("AWS_CONFIG_FILE", ".aws/config"),
    ("AWS_SHARED_CREDENTIALS_FILE", ".aws/credentials"),
    ("GOOGLE_APPLICATION_CREDENTIALS", ".config/gcloud/application_default_credentials.json"),
    ("ALIBABA_CLOUD_CONFIG_FILE", ".aliyun/config.json"),
    ("ALIBABA_CLOUD_CREDENTIALS_FILE", ".alibabacloud/credentials"),
];
/// The settings in those files whose value is a file, and those whose value is a command.
const FILE_SETTINGS: [&str; 5] =
    ["web_identity_token_file", "file", "output_file", "oidc_token_file", "oidc_token_file_path"];
const COMMAND_SETTINGS: [&str; 2] = ["credential_process", "command"];
/// System directories. A credential command may name programs in them, such as `/bin/sh`, but those programs are not
/// part of the identity.
const SYSTEM: [&str; 3] = ["/bin", "/sbin", "/usr"];

/// The absolute paths of all credential files and directories, whether they exist or not.
pub(crate) fn all(environment: &Environment, home: Option<&Path>) -> Vec<PathBuf> {
    let in_variable = |name: &str| environment.get(name).map(PathBuf::from);
    let in_home = |name: &str| Some(home?.join(name));
    let expand_home = |path: PathBuf| match path.strip_prefix("~") {
        Ok(path_in_home) => std::path::absolute(home?.join(path_in_home)).ok(),
        Err(_) => std::path::absolute(&path).ok(),
    };
    let gcloud_directory = in_variable("CLOUDSDK_CONFIG");
    let config_files = SETTINGS.into_iter().flat_map(|(variable, default)| [in_variable(variable), in_home(default)]);
    let config_files: Vec<_> = config_files
        .chain([gcloud_directory.as_ref().map(|directory| directory.join(GCLOUD_LOGIN))])
        .flatten()
        .filter_map(expand_home)
        .collect();
    // Add the files that the configuration files name, and the well-known paths and those in variables.
    let indirect_paths: Vec<_> = config_files.iter().flat_map(|file| named_in(file)).collect();
    let direct_paths = IN_HOME
        .map(in_home)
        .into_iter()
        .chain(VARIABLES.map(in_variable))
        .chain([gcloud_directory, Some(PROJECTED.into())]);
    let all_paths = direct_paths.flatten().chain(indirect_paths).filter_map(expand_home).chain(config_files);
    // Devices are left out, because people set a path to `/dev/null` to disable a file.
    all_paths.filter(|path| !path.starts_with("/dev") || path.starts_with("/dev/shm")).collect()
}

/// Returns the credential files that a JSON or INI configuration file names, directly or in a credential command.
fn named_in(file: &Path) -> Vec<PathBuf> {
    let Some(text) = file.to_str().and_then(|file| read_small_file(file).ok()) else { return Vec::new() };
    let mut settings = Vec::new();
    match serde_json::from_str(&text) {
        Ok(json) => collect_strings(&json, &mut settings),
        Err(_) => settings.extend(ini::parse("", &text).unwrap_or_default().into_values().flatten()),
    }
    let mut files = Vec::new();
    for (name, value) in settings {
        if FILE_SETTINGS.contains(&name.as_str()) && !value.is_empty() {
            files.push(value.into());
        } else if COMMAND_SETTINGS.contains(&name.as_str()) {
            let words = shell_words::split(&value).unwrap_or_default();
            // A word may be an option such as `--token-file=/path`.
            let paths = words.iter().filter_map(|word| word.rsplit('=').next()).map(PathBuf::from);
            let is_system = |path: &Path| SYSTEM.iter().any(|system| path.starts_with(system));
            files.extend(paths.filter(|path| path.is_absolute() && !path.is_dir() && !is_system(path)));
        }
    }
    files
}

/// Collects the JSON fields that have a string value, at any depth.
fn collect_strings(json: &Value, found: &mut Vec<(String, String)>) {
    for (name, value) in json.as_object().into_iter().flatten() {
        found.extend(value.as_str().map(|text| (name.clone(), text.to_owned())));
        collect_strings(value, found);
    }
    json.as_array().into_iter().flatten().for_each(|item| collect_strings(item, found));
}

#[cfg(test)]
mod tests {
    use std::fs;

    use serde_json::json;

    use super::*;

    #[test]
    fn files_that_profiles_and_credential_files_name_are_included() {
        let folder = tempfile::tempdir().unwrap();
        let home = folder.path();
        let google = folder.path().join("google.json");
        let profiles = "[profile a]\nweb_identity_token_file = ~/token\n\
                        [profile b]\ncredential_process = /bin/sh '/opt/get keys' --from=/opt/vault /\n";
        let federated = json!({ "source_credentials": { "credential_source": { "file": "/opt/proof" } } });
        let alibaba = json!({ "profiles": [{ "oidc_token_file": "/opt/oidc" }, { "oidc_token_file": "" }] });
        for (name, text) in [
            (".aws/config", profiles.to_owned()),
            (".aliyun/config.json", alibaba.to_string()),
            ("google.json", federated.to_string()),
        ] {
            fs::create_dir_all(home.join(name).parent().unwrap()).unwrap();
            fs::write(home.join(name), text).unwrap();
        }
        let variables = [
            ("GOOGLE_APPLICATION_CREDENTIALS", google.to_str().unwrap()),
            ("AWS_SHARED_CREDENTIALS_FILE", "/dev/null"),
        ];
        let (inside, mut outside): (Vec<_>, Vec<_>) =
            all(&Environment::from_iter(variables), Some(home)).into_iter().partition(|path| path.starts_with(home));
        outside.sort();
        assert_eq!(outside, ["/opt/get keys", "/opt/oidc", "/opt/proof", "/opt/vault", PROJECTED].map(PathBuf::from));
        assert!(["token", "google.json", ".azure"].iter().all(|name| inside.contains(&home.join(name))), "{inside:?}");
    }
}
