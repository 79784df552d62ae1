//! ① A source or target of a command, with its options.

use std::collections::BTreeMap;

use fluvial_base::storage::backends::{self, Api, Secrecy};
use fluvial_base::storage::command_environment;
use fluvial_kinds::answers::locations::SecretValues;
use fluvial_kinds::sources::lending;
use fluvial_kinds::uri::Uri;

/// The option behind `--no-sign-request`.
pub(super) const ANONYMOUS: &str = "allow_anonymous";
/// The plain options that say who signs requests. A profile is not among them, because it also has settings.
const SIGNERS: [&str; 11] = [
    lending::OPTION,
    "authority_host",
    "client_id",
    "external_id",
    "impersonate_service_account",
    "role_arn",
    "role_session_name",
    "sts_endpoint",
    "tenant_id",
    "user_name",
    "username",
];
/// The variables that choose an identity, in the order in which each cloud's are tried.
const IDENTITY_VARIABLES: [&str; 16] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_PROFILE",
    "AWS_DEFAULT_PROFILE",
    "GOOGLE_APPLICATION_CREDENTIALS",
    "AZURE_STORAGE_CONNECTION_STRING",
    "AZURE_STORAGE_KEY",
    "AZURE_STORAGE_ACCOUNT_KEY",
    "AZURE_STORAGE_SAS_TOKEN",
    "AZURE_CLIENT_SECRET",
    "AZURE_CLIENT_CERTIFICATE_PATH",
    "AZURE_FEDERATED_TOKEN_FILE",
    "ALIBABA_CLOUD_ACCESS_KEY_ID",
    "OSS_ACCESS_KEY_ID",
    "ALIBABA_CLOUD_OIDC_TOKEN_FILE",
    "ALIBABA_CLOUD_PROFILE",
];
/// The secret options and environment variables that hold a temporary token, which the agent cannot renew.
const TOKENS: [&str; 8] = [
    "session_token",
    "security_token",
    "sas_token",
    "token",
    "AWS_SESSION_TOKEN",
    "AZURE_STORAGE_SAS_TOKEN",
    "ALIBABA_CLOUD_SECURITY_TOKEN",
    "OSS_SESSION_TOKEN",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    Source,
    Target,
}

/// A location with all that is needed to open it. The options have their native names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct End {
    pub uri: Uri,
    pub side: Side,
    pub options: BTreeMap<String, String>,
    pub secrets: SecretValues,
}

/// Whether an option concerns authentication: who signs requests, or which servers are trusted. Such an option does not
/// affect what is written.
pub fn is_identity_option(name: &str) -> bool {
    chooses_signer(name)
        || [ANONYMOUS, "profile", "ca_file", "ca_cert", "host_key"].contains(&name)
        || [command_environment::OPTION, command_environment::DIGEST_OPTION].contains(&name)
}

/// Whether an option decides who signs requests: a credential, or a setting such as a role.
pub(super) fn chooses_signer(name: &str) -> bool {
    is_key(name) || SIGNERS.contains(&name)
}

/// Whether an option is a credential. The key for server-side encryption and the command's variables are secret too,
/// but do not count.
fn is_key(name: &str) -> bool {
    backends::secrecy(name) != Secrecy::None && !["sse_customer_key", command_environment::OPTION].contains(&name)
}

impl End {
    /// Adds the options (`settings`) that an agent has read from the user's cloud configuration.
    ///
    /// It also drops the command's environment variables, so that any cluster can open the location. They stay only if
    /// the location uses the agent's identity, which depends on them.
    pub fn settle(&mut self, settings: BTreeMap<String, String>) {
        self.options.extend(settings);
        if !lending::is_agent(&self.options) {
            self.options.remove(command_environment::DIGEST_OPTION);
            self.secrets.0.remove(command_environment::OPTION);
        }
    }

    /// Whether requests are signed with temporary keys that the agent cannot renew.
    pub fn has_expiring_keys(&self) -> bool {
        let variables = self.identity_variables();
        let keys = self.secrets.0.iter().filter(|(name, _)| is_key(name));
        self.api().is_some()
            && keys
                .chain(&variables)
                .any(|(name, value)| TOKENS.contains(&name.as_str()) || value.contains("SharedAccessSignature="))
    }

    /// Who signs the requests, in words that can follow "with". They contain no secret.
    pub fn identity(&self) -> String {
        let variables = self.identity_variables();
        let signer = if let Some(profile) = self.options.get("profile") {
            format!("profile {profile}")
        } else if let Some(name) = IDENTITY_VARIABLES.into_iter().find(|name| variables.contains_key(*name)) {
            if name.ends_with("_PROFILE") {
                format!("profile {}", variables[name])
            } else {
                format!("the credentials in {name}")
            }
        } else if self.has_keys() {
            "this command's keys".to_owned()
        } else if !lending::is_agent(&self.options) {
            "no credentials".to_owned()
        } else if self.has(command_environment::OPTION) {
            "your default credentials".to_owned()
        } else {
            "the agent's identity".to_owned()
        };
        match self.options.get("role_arn").or_else(|| self.options.get("impersonate_service_account")) {
            Some(role) => format!("{signer}, acting as {role}"),
            None => signer,
        }
    }

    /// The command's environment variables, if they decide the credentials. The map is empty if a profile is set or the
    /// agent's identity is not used.
    fn identity_variables(&self) -> BTreeMap<String, String> {
        let are_used = lending::is_agent(&self.options) && !self.has("profile");
        let json = self.secrets.0.get(command_environment::OPTION).filter(|_| are_used);
        json.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
    }

    /// The object store API of the URI's scheme; `None` if it is not an object store.
    pub(super) fn api(&self) -> Option<Api> {
        backends::store(self.uri.scheme()).map(|store| store.api)
    }

    /// Whether the option `name` is set, as a plain or a secret option.
    pub(super) fn has(&self, name: &str) -> bool {
        self.options.contains_key(name) || self.secrets.0.contains_key(name)
    }

    pub(super) fn has_keys(&self) -> bool {
        self.secrets.0.keys().any(|name| is_key(name))
    }

    pub(super) fn is_anonymous(&self) -> bool {
        self.options.get(ANONYMOUS).is_some_and(|value| value == "true")
    }
}
