//! ① Which environment variables a client sends with a request for locations. The Python SDK has the same lists.
//!
//! Invariant: keys go only to a fleet that `fluvial up` runs on this machine. On a shared fleet, other people could
//! read them.

use std::collections::BTreeMap;

use fluvial_base::storage::command_environment::belongs_to_a_cloud;

/// The variable that holds the command's working directory.
pub const WORKING_DIRECTORY: &str = "PWD";
/// The variables that are needed to find the clouds' configuration files and helper programs.
pub const GENERAL: [&str; 2] = ["HOME", "PATH"];
/// The variables that name endpoints and regions. They hold no keys, so they are the only ones sent to a shared fleet.
const SETTINGS: [&str; 5] = [
    "AWS_ENDPOINT_URL",
    "AWS_ENDPOINT_URL_S3",
    "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS",
    "AWS_REGION",
    "AWS_DEFAULT_REGION",
];
/// These variables only forbid requests to the clouds' metadata services. A local fleet must inherit them, or its
/// agents could obtain the machine's cloud identity against the user's wish.
const PROHIBITIONS: [&str; 3] = ["AWS_EC2_METADATA_DISABLED", "NO_GCE_CHECK", "ALIBABA_CLOUD_ECS_METADATA_DISABLED"];

/// Whether an environment variable may choose a cloud's server or identity. A local fleet must not inherit such a
/// variable from the command that starts it, or it would affect later commands too.
pub fn is_cloud_variable(name: &str) -> bool {
    belongs_to_a_cloud(name) && !PROHIBITIONS.contains(&name)
}

/// Selects the environment variables to send in a request's field `environment`.
///
/// The user's own local fleet gets all cloud variables, including keys, and the working directory. A shared fleet gets
/// only endpoints and regions.
pub fn to_send(
    variables: impl Iterator<Item = (String, String)>,
    working_directory: &str,
    is_own_fleet: bool,
) -> BTreeMap<String, String> {
    let is_sent = |name: &str| {
        if is_own_fleet { belongs_to_a_cloud(name) || GENERAL.contains(&name) } else { SETTINGS.contains(&name) }
    };
    let directory = is_own_fleet.then(|| (WORKING_DIRECTORY.to_owned(), working_directory.to_owned()));
    variables.filter(|(name, value)| is_sent(name) && !value.is_empty()).chain(directory).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_go_only_to_the_own_fleet() {
        let sent = |is_own_fleet| {
            let names = ["AWS_REGION", "AWS_SECRET_ACCESS_KEY", "AZURE_STORAGE_KEY", "GITHUB_TOKEN", "HOME"];
            let variables = names.into_iter().map(|name| (name.to_owned(), "value".to_owned()));
            Vec::from_iter(to_send(variables, "/project", is_own_fleet).into_keys())
        };
        assert_eq!(sent(false), ["AWS_REGION"]);
        assert_eq!(sent(true), ["AWS_REGION", "AWS_SECRET_ACCESS_KEY", "AZURE_STORAGE_KEY", "HOME", "PWD"]);
    }
}
