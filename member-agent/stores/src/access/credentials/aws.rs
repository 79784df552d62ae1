//! The account of an S3 store, and the order in which AWS's SDKs look for credentials ("Standardized credential
//! providers", AWS SDKs and Tools Reference Guide).

// Sessions are renewed until they end, an `sso_session` in `~/.aws/sso/cache`.

pub(crate) mod endpoints;
mod profiles;
pub(super) mod providers;
mod sso;

use self::profiles::Profiles;
use self::providers::Sts;
use super::cache::{Provider, Source};
use super::credential::{Failure, Keys, Secret};
use super::host::Host;
use super::settings::{Resolved, Role, Settings, plain};
use super::signer::Protocol;

const DEFAULT_REGION: &str = "us-east-1";
const TOKEN_FILE: &str = "AWS_WEB_IDENTITY_TOKEN_FILE";
/// The longest CA bundle that is copied into an option.
const MAX_COPIED_BUNDLE: usize = 16 << 10;
const ADVICE: &str = "give it AWS_ACCESS_KEY_ID, a web identity, a profile in ~/.aws, or a container or instance role";

/// Finds the endpoint, the region and the source of credentials for a location with the S3 API.
pub(super) fn resolve(settings: &mut Settings<'_>) -> Result<Resolved, Failure> {
    settings.one_identity(&["access_key_id"])?;
    let scheme = settings.location.uri.split(':').next().unwrap_or_default();
    let vendor_domain = endpoints::vendor_domain(scheme);
    if vendor_domain.is_some() && settings.is_agent() {
        return Err(Failure::invalid(format!("{scheme}:// takes stored keys, not `credentials=agent`")));
    }
    // This machine's AWS profiles apply only to a location that uses the agent's own identity.
    let profiles = if settings.is_agent() {
        Profiles::load(&settings.host, settings.option("profile"))?
    } else {
        Profiles::default()
    };
    if let Some(path) = profiles.overridden(&settings.host, "ca_bundle") {
        settings.host.trust.add_file(&path).map_err(|why| Failure::refused(why).of("AWS_CA_BUNDLE or `ca_bundle`"))?;
    }
    // The location's options take priority over the profile, both for the endpoint and for the region.
    let host = &settings.host;
    let configured_endpoint = settings.url("endpoint")?.or(profiles.endpoint(host, "s3")?);
    let profile_region = profiles.region(host);
    let region = settings
        .option("region")
        .or_else(|| endpoints::region_of(configured_endpoint.as_ref()?))
        .or(profile_region.clone());
    if vendor_domain.is_some() && region.is_none() && configured_endpoint.is_none() {
        return Err(Failure::invalid("option `region` or `endpoint` is needed"));
    }
    let region = region.map_or_else(|| DEFAULT_REGION.to_owned(), |region| region.trim().to_owned());
    let variant = profiles.variant(host, "s3");
    let endpoint = match (configured_endpoint, vendor_domain) {
        (Some(endpoint), _) => endpoint,
        (None, Some(domain)) => format!("https://{scheme}.{}{domain}", plain("region", &region, "-")?),
        (None, None) if variant.is_fips && region.starts_with("cn-") => {
            return Err(Failure::refused(format!("{region} has no FIPS endpoint; turn `use_fips_endpoint` off")));
        }
        (None, None) => endpoints::of_aws("s3", plain("region", &region, "-")?, variant),
    };
    // Configure the Security Token Service (STS), at which roles are assumed.
    let mut sts = Sts {
        url: settings.url("sts_endpoint")?.or(profiles.endpoint(host, "sts")?),
        region: profile_region.unwrap_or_else(|| region.clone()),
        // A location with stored keys has no profile, so only its S3 endpoint shows which variant, such as FIPS, is
        // wanted.
        variant: endpoints::Variant::of_s3(&endpoint, &region)
            .filter(|_| !settings.is_agent())
            .unwrap_or_else(|| profiles.variant(host, "sts")),
    };
    let region = if endpoints::is_r2_without(&endpoint, &region) { endpoints::R2_REGION.to_owned() } else { region };
    // Choose the credentials: a named profile, or else the agent's own identity, or else stored keys.
    let stored_keys = Keys::find(["access_key_id", "secret_access_key", "session_token"], |name| settings.option(name));
    let mut source = stored_keys.map_err(Failure::invalid)?.map(|keys| Source::Fixed(Secret::Keys(keys)));
    if settings.option("profile").is_some() {
        source = Some(Source::Renewed(profiles.provider(sts.clone())));
    } else if settings.is_agent() {
        source = Some(agent_source(host, &profiles, sts.clone())?);
    }
    // A role is assumed last, with whichever credentials were found above.
    if let Some((base, role)) = settings.role(source.as_ref())? {
        if sts.url.is_none() && !endpoints::is_aws(&endpoint) {
            // MinIO and Ceph serve STS where they serve S3, and their keys mean nothing to AWS.
            sts = Sts { url: Some(endpoint.clone()), region: region.clone(), ..sts };
        }
        source = Some(Source::Renewed(providers::assumed_role(base, role, None, sts)));
    }
    Ok(Resolved { endpoint, protocol: Protocol::aws("s3", &region), region: Some(region), name: None, source })
}

/// Converts the AWS profile's CA bundle and STS endpoint into options, for a location that will not read the profile
/// again.
pub(super) fn connection_options(settings: &Settings<'_>) -> Result<Vec<(&'static str, String)>, Failure> {
    let host = &settings.host;
    let profiles = Profiles::load(host, None)?;
    let mut options = Vec::new();
    if let Some(path) = profiles.overridden(host, "ca_bundle") {
        // The text is preferred, because agents on other machines do not have the file.
        let text = host.read(&path)?;
        let is_copied = text.len() <= MAX_COPIED_BUNDLE && !text.contains("PRIVATE KEY");
        options.push(if is_copied { ("ca_cert", text) } else { ("ca_file", path) });
    }
    if settings.option("role_arn").is_some() {
        options.extend(profiles.endpoint(host, "sts")?.map(|url| ("sts_endpoint", url)));
    }
    Ok(options)
}

/// Returns the options `endpoint` and `region` for the region of this EC2 instance.
///
/// The list is empty if the settings already name a region or a server, or if an identity other than the instance role
/// is configured.
pub(super) async fn instance_options(settings: &Settings<'_>) -> Result<Vec<(&'static str, String)>, Failure> {
    let host = &settings.host;
    let profiles = Profiles::load(host, settings.option("profile"))?;
    let servers =
        [settings.option("endpoint"), settings.option("region"), profiles.endpoint(host, "s3")?, profiles.region(host)];
    let has_other_identity = host.any_var(&["AWS_ACCESS_KEY_ID", TOKEN_FILE]).is_some()
        || profiles.has_credentials()
        || providers::container(host)?.is_some();
    if servers.iter().any(Option::is_some) || has_other_identity || host.is_true(providers::NO_METADATA) {
        return Ok(Vec::new());
    }
    let url = profiles.metadata_endpoint(host)?.unwrap_or_else(|| providers::METADATA.to_owned());
    // Ignore a failure: if this machine is not an EC2 instance, the first request to the store reports the missing
    // identity.
    let Ok(region) = providers::instance_region(host, &url).await else { return Ok(Vec::new()) };
    Ok(vec![("endpoint", endpoints::of_aws("s3", &region, profiles.variant(host, "s3"))), ("region", region)])
}

/// Returns the first source of credentials that is configured on the agent's machine, in the SDKs' order: keys in
/// variables, web identity, profile, container role, instance role.
fn agent_source(host: &Host, profiles: &Profiles, sts: Sts) -> Result<Source, Failure> {
    if let Some(keys) = providers::variables(host)? {
        return Ok(keys);
    }
    Ok(Source::Renewed(if let Some(file) = host.var(TOKEN_FILE) {
        let role = Role::new(host.required_var("AWS_ROLE_ARN", TOKEN_FILE)?, host.var("AWS_ROLE_SESSION_NAME"), None);
        providers::web_identity(file, role, sts)
    } else if profiles.has_credentials() {
        profiles.provider(sts)
    } else if let Some(container) = providers::container(host)? {
        container
    } else if host.is_true(providers::NO_METADATA) {
        Provider::none(ADVICE)
    } else {
        match profiles.metadata_endpoint(host)? {
            Some(url) => providers::instance(url),
            None => providers::instance(providers::METADATA.to_owned()).unless_absent(Provider::none(ADVICE)),
        }
    }))
}
