//! The profiles of `~/.aws/config` and `~/.aws/credentials`.
//!
//! `reqsign` cannot read them for Fluvial: it assumes a chain of roles only at AWS's own token service, does not expose
//! the sections `services` and `sso-session`, and takes an unreadable file for a missing one.

use std::collections::BTreeMap;

use reqsign_aws_v4::SSOCredentialProvider;

use super::providers::{self, Sts};
use super::{endpoints, sso};
use crate::access::credentials::cache::{Provider, Source};
use crate::access::credentials::credential::{Failure, Keys, Secret};
use crate::access::credentials::host::Host;
use crate::access::credentials::ini::{self, Section};
use crate::access::credentials::settings::{Role, server_url, url_var};

const KEYS: [&str; 3] = ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"];
/// Settings that show that a profile is meant to give credentials.
const SOURCES: [&str; 8] = [
    KEYS[0],
    KEYS[1],
    "role_arn",
    "web_identity_token_file",
    "credential_process",
    "sso_session",
    "sso_start_url",
    "login_session",
];

/// The contents of both files, and the name of the chosen profile.
#[derive(Clone, Default, Hash)]
pub(super) struct Profiles {
    chosen: String,
    /// The sections by their headings, such as `profile default` and `services local`.
    sections: BTreeMap<String, Section>,
}

impl Profiles {
    /// Reads AWS's config and credentials files, and chooses the profile. A profile that is requested, or that a
    /// variable names, must exist.
    pub(super) fn load(host: &Host, requested_profile: Option<String>) -> Result<Self, Failure> {
        let config_path = host.var("AWS_CONFIG_FILE").unwrap_or_else(|| "~/.aws/config".to_owned());
        let credentials_path =
            host.var("AWS_SHARED_CREDENTIALS_FILE").unwrap_or_else(|| "~/.aws/credentials".to_owned());
        let read_sections = |path: &str| ini::parse(path, &host.read_if_present(path)?.unwrap_or_default());
        let mut sections = read_sections(&config_path)?;
        if let Some(default) = sections.remove("default") {
            sections.entry("profile default".to_owned()).or_insert(default);
        }
        for (name, section) in read_sections(&credentials_path)? {
            sections.entry(format!("profile {name}")).or_default().extend(section);
        }
        match requested_profile.or_else(|| host.any_var(&["AWS_PROFILE", "AWS_DEFAULT_PROFILE"])) {
            Some(name) if !sections.contains_key(&format!("profile {name}")) => Err(Failure::refused(format!(
                "AWS profile {name:?} is in neither {config_path} nor {credentials_path}"
            ))),
            requested_profile => {
                Ok(Self { chosen: requested_profile.unwrap_or_else(|| "default".to_owned()), sections })
            }
        }
    }

    /// Returns the setting `name` from the section with the heading `[kind section]`, such as `[profile default]`.
    fn setting(&self, kind: &str, section: &str, name: &str) -> Option<String> {
        self.sections.get(&format!("{kind} {section}"))?.get(name).cloned()
    }

    /// A setting of the chosen profile.
    pub(super) fn get(&self, name: &str) -> Option<String> {
        self.setting("profile", &self.chosen, name)
    }

    /// Returns a setting from its environment variable (`AWS_CA_BUNDLE` for `ca_bundle`, and so on), or else from the
    /// chosen profile.
    pub(super) fn overridden(&self, host: &Host, name: &str) -> Option<String> {
        host.var(&format!("AWS_{}", name.to_ascii_uppercase())).or_else(|| self.get(name))
    }

    pub(super) fn region(&self, host: &Host) -> Option<String> {
        host.any_var(&["AWS_REGION", "AWS_DEFAULT_REGION"]).or_else(|| self.get("region"))
    }

    /// Which of AWS's endpoints to use ("Dual-stack and FIPS endpoints", AWS SDKs and Tools Reference Guide).
    pub(super) fn variant(&self, host: &Host, service: &str) -> endpoints::Variant {
        let is_set = |name: &str| {
            let value = self.overridden(host, name).or_else(|| self.get(&format!("{service}.{name}")));
            value.is_some_and(|value| value.eq_ignore_ascii_case("true"))
        };
        endpoints::Variant { is_fips: is_set("use_fips_endpoint"), is_dual_stack: is_set("use_dualstack_endpoint") }
    }

    /// The configured URL of a service ("Service-specific endpoints", AWS SDKs and Tools Reference Guide).
    pub(super) fn endpoint(&self, host: &Host, service: &str) -> Result<Option<String>, Failure> {
        if self
            .overridden(host, "ignore_configured_endpoint_urls")
            .is_some_and(|value| value.eq_ignore_ascii_case("true"))
        {
            return Ok(None);
        }
        let service_variable = format!("AWS_ENDPOINT_URL_{}", service.to_ascii_uppercase());
        if let Some(url) = url_var(host, &[&service_variable, "AWS_ENDPOINT_URL"], "https")? {
            return Ok(Some(url));
        }
        let service_setting = format!("{service}.endpoint_url");
        let url = self.get("services").and_then(|services| self.setting("services", &services, &service_setting));
        let url = url.or_else(|| self.get(&service_setting)).or_else(|| self.get("endpoint_url"));
        url.map(|url| server_url("the profile's `endpoint_url`", &url, "https")).transpose()
    }

    /// The configured URL of the instance metadata service.
    pub(super) fn metadata_endpoint(&self, host: &Host) -> Result<Option<String>, Failure> {
        let mode = self.overridden(host, "ec2_metadata_service_endpoint_mode");
        let ipv6 = mode.filter(|mode| mode.eq_ignore_ascii_case("ipv6")).map(|_| "[fd00:ec2::254]".to_owned());
        let url = self.overridden(host, "ec2_metadata_service_endpoint").or(ipv6);
        url.map(|url| server_url("AWS_EC2_METADATA_SERVICE_ENDPOINT", &url, "http")).transpose()
    }

    /// Whether the chosen profile has any setting that supplies credentials.
    pub(super) fn has_credentials(&self) -> bool {
        SOURCES.iter().any(|name| self.get(name).is_some())
    }

    /// Returns the provider of the chosen profile's credentials.
    ///
    /// The files' contents are part of its key in the credential cache, so new work sees an edit immediately. Each
    /// renewal reads the files again, so running work gets rotated keys.
    pub(super) fn provider(&self, sts: Sts) -> Provider {
        Provider::new(format!("AWS profile {:?}", self.chosen), (self.clone(), sts), |host, (opened, sts)| async move {
            let current = Self::load(&host, Some(opened.chosen))?;
            current.source(&host, &current.chosen, &sts, &[])?.fetch(&host).await
        })
    }

    /// The source of credentials of a profile. `visited` lists the profiles whose `source_profile` led to this one.
    fn source(&self, host: &Host, name: &str, sts: &Sts, visited: &[&str]) -> Result<Source, Failure> {
        let get = |setting: &str| self.setting("profile", name, setting);
        let keys = Keys::find(KEYS, get).map_err(Failure::refused)?;
        // If a source profile has both keys and a role, its keys are used. That lets a profile be its own source.
        let role = if visited.is_empty() || keys.is_none() { get("role_arn") } else { None };
        // Without a role, the profile supplies credentials directly.
        let Some(arn) = role else {
            if get("sso_account_id").is_some() {
                return self.single_sign_on(host, name).map(Source::Renewed);
            }
            return match (keys, get("credential_process")) {
                (Some(keys), _) => Ok(Source::Fixed(Secret::Keys(keys))),
                (None, _) if get("login_session").is_some() => Ok(Source::Renewed(providers::console_login(name))),
                (None, Some(command)) => Ok(Source::Renewed(providers::process(command))),
                (None, None) => Err(Failure::refused(format!(
                    "{name:?} has no keys, `role_arn`, `sso_account_id`, `login_session` or `credential_process`"
                ))),
            };
        };
        if visited.contains(&name) {
            return Err(Failure::refused(format!("`source_profile` leads in a circle back to {name:?}")));
        }
        if get("mfa_serial").is_some() {
            return Err(Failure::refused("an agent cannot ask for the code of `mfa_serial`; use `credential_process`"));
        }
        let role = Role::new(arn, get("role_session_name"), get("external_id"));
        // Find the credentials with which the role is assumed.
        let base = match (get("web_identity_token_file"), get("source_profile"), get("credential_source")) {
            (Some(file), None, None) => return Ok(Source::Renewed(providers::web_identity(file, role, sts.clone()))),
            (None, Some(source_profile), None) => {
                self.source(host, &source_profile, sts, &[visited, &[name]].concat())?
            }
            (None, None, Some(kind)) => self.credential_source(host, &kind)?,
            _ => {
                return Err(Failure::refused(
                    "`role_arn` needs exactly one of `source_profile`, `credential_source` and `web_identity_token_file`",
                ));
            }
        };
        Ok(Source::Renewed(providers::assumed_role(base, role, get("duration_seconds"), sts.clone())))
    }

    /// Returns the source that a profile's setting `credential_source` names; `kind` is the setting's value.
    fn credential_source(&self, host: &Host, kind: &str) -> Result<Source, Failure> {
        let source = match kind {
            "Environment" => providers::variables(host)?,
            "EcsContainer" => providers::container(host)?.map(Source::Renewed),
            "Ec2InstanceMetadata" => {
                let url = self.metadata_endpoint(host)?.unwrap_or_else(|| providers::METADATA.to_owned());
                Some(Source::Renewed(providers::instance(url)))
            }
            _ => {
                return Err(Failure::refused(
                    "`credential_source` must be Environment, EcsContainer or Ec2InstanceMetadata",
                ));
            }
        };
        source.ok_or_else(|| Failure::refused(format!("the variables of `credential_source` {kind} are not set")))
    }

    /// Returns the provider for a profile that uses IAM Identity Center, with the token that `aws sso login` has
    /// cached.
    fn single_sign_on(&self, host: &Host, name: &str) -> Result<Provider, Failure> {
        let session = self.setting("profile", name, "sso_session");
        let required_setting = |setting: &str| {
            let session_value = session.as_ref().and_then(|session| self.setting("sso-session", session, setting));
            let value = session_value.or_else(|| self.setting("profile", name, setting));
            value.ok_or_else(|| Failure::refused(format!("{name:?} has no `{setting}`")))
        };
        let region = required_setting("sso_region")?;
        // IAM Identity Center has no FIPS endpoints besides its ordinary ones in GovCloud.
        let variant = endpoints::Variant { is_fips: false, ..self.variant(host, "sso") };
        let portal_url =
            self.endpoint(host, "sso")?.unwrap_or_else(|| endpoints::of_aws("portal.sso", &region, variant));
        // The provider uses the start URL only to find the token's file. With an SSO session, that file is named after
        // the session instead.
        let token_key = session.clone().map_or_else(|| required_setting("sso_start_url"), Ok)?;
        let oidc_url = self.endpoint(host, "sso_oidc")?.unwrap_or_else(|| endpoints::of_aws("oidc", &region, variant));
        let input = [
            required_setting("sso_account_id")?,
            required_setting("sso_role_name")?,
            region,
            token_key,
            portal_url,
            oidc_url,
        ];
        Ok(Provider::new(
            "the session of `aws sso login`",
            input,
            |host, [account, role, region, token_key, portal_url, oidc_url]| async move {
                Box::pin(sso::refresh(&host, &token_key, &oidc_url)).await?;
                let provider =
                    SSOCredentialProvider::new().with_account_id(account).with_role_name(role).with_region(region);
                host.ask(
                    provider.with_start_url(token_key).with_endpoint(format!("{portal_url}/federation/credentials")),
                )
                .await
            },
        ))
    }
}
