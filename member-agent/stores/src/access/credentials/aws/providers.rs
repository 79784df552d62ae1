//! The exchanges that obtain AWS keys.

use reqsign_aws_v4::{AssumeRoleWithWebIdentityCredentialProvider, ECSCredentialProvider, IMDSv2CredentialProvider};
use reqsign_core::hash::hex_sha256;
use serde::Deserialize;
use url::Url;

use super::endpoints;
use crate::access::connect::is_loopback;
use crate::access::credentials::cache::{Provider, Source};
use crate::access::credentials::credential::{Credential, Failure, Keys, Secret};
use crate::access::credentials::host::{Host, form, is_metadata, post_form, unsendable};
use crate::access::credentials::settings::{Role, plain};
use crate::access::credentials::signer::Protocol;

pub(super) const METADATA: &str = "http://169.254.169.254";
pub(in crate::access::credentials) const NO_METADATA: &str = "AWS_EC2_METADATA_DISABLED";
const TASK_METADATA: &str = "http://169.254.170.2";

impl From<reqsign_aws_v4::Credential> for Credential {
    fn from(given: reqsign_aws_v4::Credential) -> Self {
        let token = given.session_token.filter(|token| !token.is_empty());
        Self::new(
            Secret::Keys(Keys { id: given.access_key_id, secret: given.secret_access_key, token }),
            given.expires_in,
        )
    }
}

/// The Security Token Service.
#[derive(Clone, Hash)]
pub(super) struct Sts {
    /// The service's URL; `None` for AWS's own service in the region.
    pub(super) url: Option<String>,
    pub(super) region: String,
    pub(super) variant: endpoints::Variant,
}

impl Sts {
    /// Returns the configured URL, or else that of AWS's own service in the region.
    fn url(&self) -> Result<String, Failure> {
        match &self.url {
            Some(url) => Ok(url.clone()),
            None => Ok(endpoints::of_aws("sts", plain("region", &self.region, "-")?, self.variant)),
        }
    }
}

/// Keys as STS and `credential_process` write them.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Issued {
    version: Option<u32>,
    access_key_id: String,
    secret_access_key: String,
    session_token: Option<String>,
    expiration: Option<String>,
}

impl Issued {
    /// Converts the issued keys to a credential. Returns `None` if their expiration time cannot be parsed.
    fn into_credential(self) -> Option<Credential> {
        let Self { access_key_id, secret_access_key, session_token, expiration, .. } = self;
        let expires_in = expiration.map(|time| time.parse()).transpose().ok()?;
        Some(reqsign_aws_v4::Credential { access_key_id, secret_access_key, session_token, expires_in }.into())
    }
}

/// Returns the keys in the standard AWS environment variables, if they are set.
pub(in crate::access::credentials) fn variables(host: &Host) -> Result<Option<Source>, Failure> {
    let keys = Keys::find(["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"], |name| host.var(name));
    Ok(keys.map_err(Failure::refused)?.map(|keys| Source::Fixed(Secret::Keys(keys))))
}

/// Returns the provider that assumes `role` with the web identity token in `file`.
pub(super) fn web_identity(file: String, role: Role, sts: Sts) -> Provider {
    let name = format!("AWS web identity for {}", role.arn);
    Provider::new(name, (file, role, sts), |host, (file, role, sts)| async move {
        let provider = AssumeRoleWithWebIdentityCredentialProvider::with_config(role.arn, file.into());
        host.ask_at(Some(sts.url()?), provider.with_role_session_name(role.session)).await
    })
}

/// Returns a provider that assumes `role` through STS with the credentials of `base`, for `seconds` if given.
///
/// `reqsign`'s AssumeRole is not used, because it accepts only AWS's own endpoints and role names.
pub(super) fn assumed_role(base: Source, role: Role, seconds: Option<String>, sts: Sts) -> Provider {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Response {
        assume_role_result: Assumed,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Assumed {
        credentials: Issued,
    }
    let name = format!("AssumeRole {}", role.arn);
    Provider::new(name, (base, role, seconds, sts), |host, (base, role, seconds, sts)| async move {
        let mut fields = vec![("Action", "AssumeRole"), ("Version", "2011-06-15")];
        fields.extend([("RoleArn", role.arn.as_str()), ("RoleSessionName", &role.session)]);
        fields.extend(role.external_id.as_deref().map(|id| ("ExternalId", id)));
        fields.extend(seconds.as_deref().map(|seconds| ("DurationSeconds", seconds)));
        let body = form(fields);
        let request = post_form(&sts.url()?).header("x-amz-content-sha256", hex_sha256(body.as_bytes()));
        let (mut head, body) = request.body(body.into()).map_err(|_| unsendable())?.into_parts();
        Protocol::aws("sts", &sts.region).sign(&mut head, &base.fetch(&host).await?.secret).await?;
        let answer = host.send(http::Request::from_parts(head, body)).await?;
        let answer: Option<Response> = quick_xml::de::from_reader(&*answer).ok();
        let credential = answer.and_then(|answer| answer.assume_role_result.credentials.into_credential());
        credential.ok_or_else(|| Failure::malformed("`Credentials`"))
    })
}

/// Runs a `credential_process`. `reqsign`'s provider is not used, because it does not handle quotes in the command, and
/// repeats the program's output in errors.
pub(super) fn process(command: String) -> Provider {
    program("credential_process".to_owned(), command)
}

/// Returns a provider that gets the keys of an `aws login` session by running the AWS CLI, which also renews the
/// session.
pub(super) fn console_login(profile: &str) -> Provider {
    let command =
        shell_words::join(["aws", "configure", "export-credentials", "--profile", profile, "--format", "process"]);
    program(format!("the session of `aws login`, through `{command}`"), command)
}

/// Returns a provider that runs `command` and reads keys from its output, in the format of `credential_process`.
fn program(name: String, command: String) -> Provider {
    const WRONG: &str =
        "it must print JSON with `Version` 1, `AccessKeyId`, `SecretAccessKey` and any `Expiration` in RFC 3339";
    Provider::new(name, command, |host, command| async move {
        let words = shell_words::split(&command).map_err(|_| Failure::refused("a quote is not closed"))?;
        let words: Vec<_> = words.iter().map(String::as_str).collect();
        let (program, arguments) = words.split_first().ok_or_else(|| Failure::refused("it names no program"))?;
        let issued_keys = serde_json::from_slice::<Issued>(&host.run(program, arguments).await?).ok();
        let issued_keys = issued_keys.filter(|issued_keys| issued_keys.version == Some(1));
        issued_keys.and_then(Issued::into_credential).ok_or_else(|| Failure::refused(WRONG))
    })
}

/// Returns the provider for the task role of ECS or the pod identity of EKS, or `None` if their variables are not set.
pub(super) fn container(host: &Host) -> Result<Option<Provider>, Failure> {
    let relative_uri = host.var("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI");
    let task_url = relative_uri.map(|path| format!("{TASK_METADATA}/{}", path.trim_start_matches('/')));
    let Some(url) = task_url.or_else(|| host.var("AWS_CONTAINER_CREDENTIALS_FULL_URI")) else { return Ok(None) };
    if !Url::parse(&url).is_ok_and(|url| url.scheme() == "https" || is_metadata(&url) || is_loopback(&url)) {
        return Err(Failure::refused(
            "AWS_CONTAINER_CREDENTIALS_FULL_URI must be HTTPS, or a loopback or link-local address",
        ));
    }
    Ok(Some(Provider::new("AWS container credentials", url, |host, url| async move {
        let mut provider = ECSCredentialProvider::new().with_endpoint(url);
        // The token file takes priority over AWS_CONTAINER_AUTHORIZATION_TOKEN. The provider would prefer the variable
        // unless it is given the file.
        if let Some(file) = host.var("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE") {
            provider = provider.with_auth_token_file(file);
        }
        host.ask(provider).await
    })))
}

/// Returns the provider that asks the metadata service at `url` for the keys of the EC2 instance's role.
pub(in crate::access::credentials) fn instance(url: String) -> Provider {
    Provider::new("AWS instance role", url, |host, url| async move {
        if host.is_true(NO_METADATA) {
            return Err(Failure::refused(format!("{NO_METADATA} is set")));
        }
        host.ask(IMDSv2CredentialProvider::new().with_endpoint(url)).await
    })
}

/// Asks the instance metadata service at `url` for the instance's region.
pub(super) async fn instance_region(host: &Host, url: &str) -> Result<String, Failure> {
    let session = http::Request::put(format!("{url}/latest/api/token"));
    let session = session.header("x-aws-ec2-metadata-token-ttl-seconds", 60).header("content-length", 0);
    let token = host.text(session, String::new()).await?;
    let request = http::Request::get(format!("{url}/latest/meta-data/placement/region"));
    let region = host.text(request.header("x-aws-ec2-metadata-token", token), String::new()).await?;
    plain("region", region.trim(), "-").map(str::to_owned)
}
