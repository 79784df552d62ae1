//! The account of Alibaba Cloud OSS, and the default credential provider chain of Alibaba Cloud's SDKs.

// Here, `_PROFILE` stands for `ALIBABA_CLOUD_PROFILE`, and so on.
//
// - A named profile: The option `profile`
// - Keys: `_ACCESS_KEY_ID`, `_ACCESS_KEY_SECRET`, `_SECURITY_TOKEN`; or `OSS_ACCESS_KEY_ID`, `OSS_ACCESS_KEY_SECRET`,
//   `OSS_SESSION_TOKEN`. If `_ROLE_ARN` is set and there is no OIDC token, the agent uses the keys to assume that role.
// - OIDC role (RRSA): `_OIDC_TOKEN_FILE`, `_OIDC_PROVIDER_ARN`, `_ROLE_ARN`, `_ROLE_SESSION_NAME`
// - A profile with keys, a role or a URI: The profile that `_PROFILE` names, or else the current profile. The agent
//   looks in `_CONFIG_FILE` (`~/.aliyun/config.json`), and then in `_CREDENTIALS_FILE` (`~/.alibabacloud/credentials`).
// - A named instance role: `_ECS_METADATA`
// - Credentials URI: `_CREDENTIALS_URI`
// - Instance role: Needs no configuration. `_ECS_METADATA_SERVICE_ENDPOINT` changes the address of the metadata
//   service, and `_ECS_METADATA_DISABLED=true` disables this source.
//
// The address of STS comes from the option `sts_endpoint`, from `_STS_ENDPOINT` or from `_STS_REGION`.

use std::collections::BTreeMap;

use reqsign_aliyun_oss::{
    AssumeRoleCredentialProvider, AssumeRoleWithOidcCredentialProvider, CredentialsUriCredentialProvider,
    EcsRamRoleCredentialProvider, RequestSigner, SigningVersion, StaticCredentialProvider,
};
use serde_json::Value;

use super::cache::{Provider, Source};
use super::credential::{Credential, Failure, Keys, Secret};
use super::host::Host;
use super::ini::{self, Section};
use super::settings::{Resolved, Role, Settings, domain_of, plain, url_var};
use super::signer::Protocol;

const KEY_VARIABLES: [[&str; 3]; 2] = [
    ["ALIBABA_CLOUD_ACCESS_KEY_ID", "ALIBABA_CLOUD_ACCESS_KEY_SECRET", "ALIBABA_CLOUD_SECURITY_TOKEN"],
    ["OSS_ACCESS_KEY_ID", "OSS_ACCESS_KEY_SECRET", "OSS_SESSION_TOKEN"],
];
const ADVICE: &str = "give it ALIBABA_CLOUD_ACCESS_KEY_ID, an OIDC role, a profile in ~/.aliyun, or an instance role";

impl From<reqsign_aliyun_oss::Credential> for Credential {
    fn from(given: reqsign_aliyun_oss::Credential) -> Self {
        let keys = Keys { id: given.access_key_id, secret: given.access_key_secret, token: given.security_token };
        Self::new(Secret::Keys(keys), given.expires_in)
    }
}

/// Finds the endpoint, the region and the source of credentials for a location in Alibaba Cloud OSS.
pub(super) fn resolve(settings: &Settings<'_>, bucket: &str) -> Result<Resolved, Failure> {
    settings.one_identity(&["access_key_id"])?;
    let host = &settings.host;
    let configured_endpoint = settings.url("endpoint")?.or(url_var(host, &["OSS_ENDPOINT"], "https")?);
    let region = settings.option("region").or_else(|| region_of(configured_endpoint.as_ref()?));
    let region = region.or_else(|| host.any_var(&["OSS_REGION", "ALIBABA_CLOUD_REGION_ID"]));
    let endpoint = match (configured_endpoint, &region) {
        (Some(endpoint), _) => endpoint,
        (None, Some(region)) => format!("https://oss-{}.aliyuncs.com", plain("region", region, "-")?),
        (None, None) => return Err(Failure::invalid("option `region` or `endpoint` is needed")),
    };
    // Find the Security Token Service (STS), at which roles are assumed.
    let sts_url = settings.url("sts_endpoint")?.or(url_var(host, &["ALIBABA_CLOUD_STS_ENDPOINT"], "https")?);
    let sts_url = sts_url.unwrap_or_else(|| match host.var("ALIBABA_CLOUD_STS_REGION") {
        Some(region) if host.is_true("ALIBABA_CLOUD_VPC_ENDPOINT_ENABLED") => {
            format!("https://sts-vpc.{region}.aliyuncs.com")
        }
        Some(region) => format!("https://sts.{region}.aliyuncs.com"),
        None => "https://sts.aliyuncs.com".to_owned(),
    });
    // Use stored keys, or else the agent's own identity if the location asks for it. A role is assumed on top of
    // either.
    let stored_keys =
        Keys::find(["access_key_id", "access_key_secret", "security_token"], |name| settings.option(name));
    let stored_keys =
        stored_keys.map_err(|_| Failure::invalid("`access_key_id` and `access_key_secret` must be given together"))?;
    let mut source = match stored_keys {
        Some(keys) => Some(Source::Fixed(Secret::Keys(keys))),
        None if settings.option("security_token").is_some() => {
            return Err(Failure::invalid("`security_token` is given without keys"));
        }
        None if settings.is_agent() => Some(agent_source(host, settings.option("profile"), &sts_url)?),
        None => None,
    };
    if let Some((base, role)) = settings.role(source.as_ref())? {
        source = Some(assumed_role(base, role, &sts_url));
    }
    let signer = match &region {
        Some(region) => RequestSigner::new(bucket).with_signing_version(SigningVersion::V4).with_region(region),
        None => RequestSigner::new(bucket),
    };
    Ok(Resolved { endpoint, region, name: None, protocol: Protocol::Oss(signer), source })
}

/// The region in `oss-REGION[-internal].aliyuncs.com` or `REGION.oss.aliyuncs.com`.
fn region_of(endpoint: &str) -> Option<String> {
    let host = domain_of(endpoint);
    let name = host.strip_suffix(".aliyuncs.com")?;
    let region = name.strip_prefix("oss-").or_else(|| name.strip_suffix(".oss"))?.trim_end_matches("-internal");
    (region.contains('-') && !region.starts_with("accelerate")).then(|| region.to_owned())
}

/// Chooses the source of the agent's own credentials: the named profile, or else the first source that is configured on
/// its machine.
fn agent_source(host: &Host, profile: Option<String>, sts: &str) -> Result<Source, Failure> {
    if profile.is_none()
        && let Some(source) = source_in_variables(host, sts)?
    {
        return Ok(source);
    }
    let role = host.var("ALIBABA_CLOUD_ECS_METADATA");
    let uri = host.var("ALIBABA_CLOUD_CREDENTIALS_URI");
    let may_use_metadata_service = !host.is_true("ALIBABA_CLOUD_ECS_METADATA_DISABLED");
    let provider = match Profiles::load(host, profile.or_else(|| host.var("ALIBABA_CLOUD_PROFILE")))? {
        Some(profiles) => profiles.provider(sts),
        None if may_use_metadata_service && role.is_some() => instance(role),
        None if let Some(uri) = uri => credentials_uri(uri),
        None if !may_use_metadata_service => Provider::none(ADVICE),
        None if host.var("ALIBABA_CLOUD_ECS_METADATA_SERVICE_ENDPOINT").is_some() => instance(None),
        None => instance(None).unless_absent(Provider::none(ADVICE)),
    };
    Ok(Source::Renewed(provider))
}

/// The credentials that environment variables configure: keys or an OIDC token, and the role to assume with them.
fn source_in_variables(host: &Host, sts: &str) -> Result<Option<Source>, Failure> {
    const TOKEN_FILE: &str = "ALIBABA_CLOUD_OIDC_TOKEN_FILE";
    const ARN: &str = "ALIBABA_CLOUD_ROLE_ARN";
    let role = |arn| Role::new(arn, host.var("ALIBABA_CLOUD_ROLE_SESSION_NAME"), host.var("ALIBABA_CLOUD_EXTERNAL_ID"));
    for names in KEY_VARIABLES {
        if let Some(keys) = Keys::find(names, |name| host.var(name)).map_err(Failure::refused)? {
            let keys = Source::Fixed(Secret::Keys(keys));
            return Ok(Some(match (host.var(ARN), host.var(TOKEN_FILE)) {
                (Some(arn), None) => assumed_role(keys, role(arn), sts),
                _ => keys,
            }));
        }
    }
    let Some(file) = host.var(TOKEN_FILE) else { return Ok(None) };
    let issuer = host.required_var("ALIBABA_CLOUD_OIDC_PROVIDER_ARN", TOKEN_FILE)?;
    Ok(Some(oidc_role(file, issuer, role(host.required_var(ARN, TOKEN_FILE)?), sts)))
}

/// Returns a source that assumes `role` at the token service `sts`, using the keys from `base`.
fn assumed_role(base: Source, role: Role, sts: &str) -> Source {
    let name = format!("Alibaba Cloud AssumeRole {}", role.arn);
    Source::Renewed(Provider::new(name, (base, role, sts.to_owned()), |host, (base, role, sts)| async move {
        let Keys { id, secret, token } = base.fetch(&host).await?.into_keys()?;
        let mut keys = StaticCredentialProvider::new(&id, &secret);
        if let Some(token) = token {
            keys = keys.with_security_token(&token);
        }
        let mut provider = AssumeRoleCredentialProvider::new().with_base_provider(keys).with_sts_endpoint(sts);
        if let Some(id) = role.external_id {
            provider = provider.with_external_id(id);
        }
        host.ask(provider.with_role_arn(role.arn).with_role_session_name(role.session)).await
    }))
}

/// Returns a source that assumes `role` with the OIDC token in `file`, as RAM Roles for Service Accounts (RRSA) does.
fn oidc_role(file: String, issuer: String, role: Role, sts: &str) -> Source {
    let name = format!("Alibaba Cloud OIDC role {}", role.arn);
    let input = (file, issuer, role, sts.to_owned());
    Source::Renewed(Provider::new(name, input, |host, (file, issuer, role, sts)| async move {
        let provider =
            AssumeRoleWithOidcCredentialProvider::new().with_oidc_token_file(file).with_oidc_provider_arn(issuer);
        host.ask(provider.with_role_arn(role.arn).with_role_session_name(role.session).with_sts_endpoint(sts)).await
    }))
}

/// Returns the provider that asks the metadata service for the keys of the ECS instance's role.
fn instance(role: Option<String>) -> Provider {
    Provider::new("Alibaba Cloud instance role", role, |host, role| async move {
        // If the role's name is empty, the provider asks the metadata service for it.
        host.ask(EcsRamRoleCredentialProvider::new().with_role_name(role.unwrap_or_default())).await
    })
}

/// Returns the provider that fetches keys from the URL `uri`.
fn credentials_uri(uri: String) -> Provider {
    Provider::new("Alibaba Cloud credentials URI", uri, |host, uri| async move {
        host.ask(CredentialsUriCredentialProvider::new().with_uri(uri)).await
    })
}

/// The profiles of the CLI's `config.json` or of the SDKs' `credentials`. `reqsign` reads only plain keys from them.
#[derive(Clone, Hash)]
struct Profiles {
    chosen: String,
    sections: BTreeMap<String, Section>,
}

impl Profiles {
    /// Loads the profiles of the first file that has the chosen profile: the CLI's JSON file, or else the SDKs' INI
    /// file.
    ///
    /// Returns `None` if neither has it, or an error if the profile was requested explicitly.
    fn load(host: &Host, requested_profile: Option<String>) -> Result<Option<Self>, Failure> {
        // Reads the file that `variable` names, which must exist, or else the optional file at `default`.
        let read_file = |variable: &str, default: &str| match host.var(variable) {
            Some(path) => host.read(&path).map(|text| Some((path, text))).map_err(|failure| failure.of(variable)),
            None => Ok(host.read_if_present(default)?.map(|text| (default.to_owned(), text))),
        };
        let choose_profile = |sections: BTreeMap<String, Section>, current: Option<&str>| {
            let chosen = requested_profile.as_deref().or(current).unwrap_or("default").to_owned();
            sections.contains_key(&chosen).then_some(Self { chosen, sections })
        };
        let mut profiles = None;
        if !host.is_true("ALIBABA_CLOUD_CLI_PROFILE_DISABLED")
            && let Some((path, text)) = read_file("ALIBABA_CLOUD_CONFIG_FILE", "~/.aliyun/config.json")?
        {
            let config: Value =
                serde_json::from_str(&text).map_err(|_| Failure::refused(format!("{path} is not JSON")))?;
            // Each profile becomes a section of its non-empty string fields.
            let sections = config["profiles"].as_array().into_iter().flatten().filter_map(|profile| {
                let string_fields = profile
                    .as_object()?
                    .iter()
                    .filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned())));
                Some((
                    profile["name"].as_str()?.to_owned(),
                    string_fields.filter(|(_, value)| !value.is_empty()).collect(),
                ))
            });
            profiles = choose_profile(sections.collect(), config["current"].as_str());
        }
        if profiles.is_none()
            && let Some((path, text)) = read_file("ALIBABA_CLOUD_CREDENTIALS_FILE", "~/.alibabacloud/credentials")?
        {
            profiles = choose_profile(ini::parse(&path, &text)?, None);
        }
        match (profiles, requested_profile) {
            (None, Some(name)) => Err(Failure::refused(format!("Alibaba Cloud profile {name:?} does not exist"))),
            (profiles, _) => Ok(profiles),
        }
    }

    /// Returns the provider of the chosen profile's credentials. Each renewal reads the file again, so that running
    /// work gets rotated keys.
    fn provider(self, sts: &str) -> Provider {
        let name = format!("Alibaba Cloud profile {:?}", self.chosen);
        Provider::new(name, (self, sts.to_owned()), |host, (opened, sts)| async move {
            let mut current = Self::load(&host, Some(opened.chosen.clone()))?.unwrap_or(opened);
            current.take_source(&current.chosen.clone(), &sts)?.fetch(&host).await
        })
    }

    /// Returns the source of credentials of a profile. The profile is removed as it is read, so that a cycle of
    /// profiles ends. The two file formats spell the same settings differently.
    fn take_source(&mut self, name: &str, sts: &str) -> Result<Source, Failure> {
        let section = self.sections.remove(name);
        let section = section.ok_or_else(|| Failure::refused(format!("{name:?} is missing, or is its own source")))?;
        let optional = |names: &[&str]| names.iter().find_map(|name| section.get(*name).cloned());
        let required = |names: &[&str]| {
            optional(names).ok_or_else(|| Failure::refused(format!("it has no {}", names.join(" or "))))
        };
        let fixed_keys = |token| -> Result<_, Failure> {
            Ok(Source::Fixed(Secret::Keys(Keys {
                id: required(&["access_key_id"])?,
                secret: required(&["access_key_secret"])?,
                token,
            })))
        };
        let session = optional(&["ram_session_name", "role_session_name"]);
        let role =
            required(&["ram_role_arn", "role_arn"]).map(|arn| Role::new(arn, session, optional(&["external_id"])));
        Ok(match required(&["mode", "type"])?.as_str() {
            "AK" | "access_key" => fixed_keys(None)?,
            "StsToken" | "sts" => fixed_keys(Some(required(&["sts_token", "security_token"])?))?,
            "RamRoleArn" | "ram_role_arn" => assumed_role(fixed_keys(None)?, role?, sts),
            "ChainableRamRoleArn" => assumed_role(self.take_source(&required(&["source_profile"])?, sts)?, role?, sts),
            "OIDC" | "oidc_role_arn" => oidc_role(
                required(&["oidc_token_file", "oidc_token_file_path"])?,
                required(&["oidc_provider_arn"])?,
                role?,
                sts,
            ),
            "EcsRamRole" | "ecs_ram_role" => Source::Renewed(instance(optional(&["ram_role_name", "role_name"]))),
            "CredentialsURI" => Source::Renewed(credentials_uri(required(&["credentials_uri"])?)),
            other => {
                return Err(Failure::refused(format!("mode {other:?} is not supported; use keys, a role or a URI")));
            }
        })
    }
}
