//! The account of Google Cloud Storage: stored keys, and Application Default Credentials (AIP-4110 to AIP-4117).
//!
//! `reqsign` ignores a file's `token_uri` and impersonates only from a user's login, so those exchanges are made here.

// An `external_account` gets its subject token from a file, from a URL, or from AWS (the key variables or the instance
// role). With `GOOGLE_EXTERNAL_ACCOUNT_ALLOW_EXECUTABLES=1`, it can also get the token from a program.

use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::Request;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use reqsign_core::time::Timestamp;
use reqsign_google::{
    ExternalAccountConfig, ExternalAccountCredentialProvider, StaticCredentialProvider, VmMetadataCredentialProvider,
};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::{Value, json};

use super::aws::providers as aws;
use super::cache::{Provider, Source};
use super::credential::{Credential, Failure, Kind, Secret};
use super::host::{Host, form, post_form, unsendable};
use super::settings::{Resolved, Settings, plain, url_var};
use super::signer::Protocol;

const STORAGE: &str = "https://storage.googleapis.com";
const TOKENS: &str = "https://oauth2.googleapis.com/token";
const IAM: &str = "https://iamcredentials.googleapis.com";
const METADATA: &str = "metadata.google.internal";
/// GKE's metadata server may not answer a new pod for some seconds.
const METADATA_START: Duration = Duration::from_secs(60);
const STORAGE_SCOPE: &str = "https://www.googleapis.com/auth/devstorage.full_control";
/// The OAuth scope that federation and impersonation need.
const PLATFORM_SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";
const IMPERSONATE: &str = "impersonate_service_account";
const ADVICE: &str =
    "set GOOGLE_APPLICATION_CREDENTIALS, run `gcloud auth application-default login`, or attach a service account";

impl From<reqsign_google::Credential> for Credential {
    fn from(given: reqsign_google::Credential) -> Self {
        let (token, expires) = given.token.map(|token| (token.access_token, token.expires_at)).unwrap_or_default();
        Self::new(Secret::Bearer(token), expires)
    }
}

/// Finds the endpoint and the source of credentials for a location in Google Cloud Storage.
pub(super) fn resolve(settings: &Settings<'_>) -> Result<Resolved, Failure> {
    settings.one_identity(&["credential", "token"])?;
    let host = &settings.host;
    let account_to_impersonate = settings.option(IMPERSONATE);
    let configured_endpoint =
        url_var(host, &["STORAGE_EMULATOR_HOST", "CLOUDSDK_API_ENDPOINT_OVERRIDES_STORAGE"], "http")?;
    let configured_endpoint = configured_endpoint.map(|url| url.trim_end_matches("/storage/v1").to_owned());
    let endpoint = settings.url("endpoint")?.or(configured_endpoint).unwrap_or_else(|| STORAGE.to_owned());
    let scope = if account_to_impersonate.is_some() { PLATFORM_SCOPE } else { STORAGE_SCOPE };
    let mut source = if settings.is_agent() {
        Some(Source::Renewed(agent_provider(host, scope)?))
    } else if let Some(text) = settings.option("credential") {
        let input = (stored_key(&text).map_err(Failure::invalid)?, scope);
        Some(Source::Renewed(Provider::new("Google service account key", input, |host, (key, scope)| async move {
            service_account(&host, &key, scope).await
        })))
    } else {
        settings.option("token").map(|token| Source::Fixed(Secret::Bearer(token.trim().to_owned())))
    };
    // To impersonate a service account, exchange the credentials found above for a token of that account.
    if let Some(account_to_impersonate) = account_to_impersonate {
        let base =
            source.ok_or_else(|| Failure::invalid(format!("`{IMPERSONATE}` needs a key or `credentials=agent`")))?;
        let iam_url = url_var(host, &["CLOUDSDK_API_ENDPOINT_OVERRIDES_IAMCREDENTIALS"], "https")?;
        let iam_url = iam_url.as_deref().unwrap_or(IAM);
        let account_to_impersonate = plain(IMPERSONATE, &account_to_impersonate, "-_.@")?;
        let url = format!("{iam_url}/v1/projects/-/serviceAccounts/{account_to_impersonate}:generateAccessToken");
        let name = format!("impersonation of {account_to_impersonate}");
        source = Some(Source::Renewed(Provider::new(name, (base, url), |host, (base, url)| async move {
            impersonate(&host, base.fetch(&host).await?, &url, &Value::Null, STORAGE_SCOPE).await
        })));
    }
    Ok(Resolved { endpoint, region: None, name: None, protocol: Protocol::Google, source })
}

/// Checks a user's service account key. Other types are refused, because they name files, URLs and programs on the
/// agent's machine.
fn stored_key(text: &str) -> Result<Value, &'static str> {
    const WRONG: &str = "`credential` must be the JSON key of a service account, as it is or in base64";
    let text = text.trim();
    let json = if text.starts_with('{') { text.into() } else { BASE64_STANDARD.decode(text).map_err(|_| WRONG)? };
    let key: Value = serde_json::from_slice(&json).map_err(|_| WRONG)?;
    if key["type"] != "service_account" {
        return Err(WRONG);
    }
    field(&key, "client_email").map_err(|_| "`credential` has no `client_email`")?;
    PrivatePkcs8KeyDer::from_pem_slice(key["private_key"].as_str().unwrap_or_default().as_bytes())
        .map_err(|_| "`credential` has a `private_key` that is not PKCS #8 in PEM")?;
    Ok(key)
}

/// Returns the provider of the agent's own credentials: the file that `GOOGLE_APPLICATION_CREDENTIALS` names, or else
/// gcloud's login file, or else the metadata server.
fn agent_provider(host: &Host, scope: &'static str) -> Result<Provider, Failure> {
    const VARIABLE: &str = "GOOGLE_APPLICATION_CREDENTIALS";
    let explicit_path = host.var(VARIABLE);
    let gcloud_directory = host.var("CLOUDSDK_CONFIG");
    let login_file =
        format!("{}/application_default_credentials.json", gcloud_directory.as_deref().unwrap_or("~/.config/gcloud"));
    let (name, path) = match &explicit_path {
        Some(path) => (VARIABLE, path.clone()),
        None => ("Google application default credentials", login_file),
    };
    // The file's text is part of the cached identity, so that new work uses a new login immediately.
    let text = host.read_if_present(&path).map_err(|failure| failure.of(name))?;
    if explicit_path.is_some() || text.is_some() {
        return Ok(Provider::new(name, (path, scope, text), |host, (path, scope, _)| async move {
            let file = serde_json::from_str(&host.read(&path)?);
            from_file(&host, &file.map_err(|_| Failure::refused(format!("{path} is not JSON")))?, scope).await
        }));
    }
    let metadata_provider = |address: &str| {
        Provider::new("Google metadata server", address.to_owned(), |host, address| async move {
            host.ask(VmMetadataCredentialProvider::new().with_endpoint(address).with_scope(PLATFORM_SCOPE)).await
        })
    };
    Ok(match host.any_var(&["GCE_METADATA_HOST", "GCE_METADATA_ROOT", "GCE_METADATA_IP"]) {
        Some(address) => metadata_provider(address.trim_start_matches("http://").trim_end_matches('/')),
        None if host.is_true("NO_GCE_CHECK") => Provider::none(ADVICE),
        None if is_on_gke(host) => {
            metadata_provider(METADATA).starting_within(METADATA_START).unless_absent(Provider::none(ADVICE))
        }
        None => metadata_provider(METADATA).unless_absent(Provider::none(ADVICE)),
    })
}

/// Whether the agent runs in a Kubernetes pod on a Google machine.
fn is_on_gke(host: &Host) -> bool {
    host.var("KUBERNETES_SERVICE_HOST").is_some()
        && host.read("/sys/class/dmi/id/product_name").is_ok_and(|name| name.starts_with("Google"))
}

/// Returns a non-empty string field of a JSON credential file, or an error that names the field.
fn field<'a>(file: &'a Value, name: &str) -> Result<&'a str, Failure> {
    let value = file[name].as_str().filter(|value| !value.is_empty());
    value.ok_or_else(|| Failure::refused(format!("the file has no `{name}`")))
}

/// Exchanges one of the agent's own credential files for a token.
async fn from_file(host: &Host, file: &Value, scope: &str) -> Result<Credential, Failure> {
    const TARGET: &str = "service_account_impersonation_url";
    // Some types yield the final token directly. The others yield a `base` token for impersonating a service account.
    let base = match field(file, "type")? {
        "service_account" => return service_account(host, file, scope).await,
        "authorized_user" => {
            let mut fields = vec![("grant_type", "refresh_token")];
            for name in ["client_id", "client_secret", "refresh_token"] {
                fields.push((name, field(file, name)?));
            }
            return grant(host, file, form(fields)).await.map_err(|failure| match failure.kind {
                // The refresh token is refused when, for example, an organization limits the length of sessions, so ask
                // the user to log in again.
                Kind::Refused => {
                    Failure::refused(format!("{}; run `gcloud auth application-default login`", failure.why))
                }
                _ => failure,
            });
        }
        "external_account" if file[TARGET].is_null() => return federated(host, file).await,
        "external_account" => federated(host, file).await?,
        "impersonated_service_account" => {
            Box::pin(from_file(host, &file["source_credentials"], PLATFORM_SCOPE)).await?
        }
        _ => {
            return Err(Failure::refused(
                "`type` must be service_account, authorized_user, external_account or impersonated_service_account",
            ));
        }
    };
    impersonate(host, base, field(file, TARGET)?, file, scope).await.map_err(|failure| failure.of("impersonation"))
}

/// Posts an OAuth 2 grant to the token endpoint of the credential file, and returns the access token.
async fn grant(host: &Host, file: &Value, form: String) -> Result<Credential, Failure> {
    Credential::from_oauth(&host.json(post_form(field(file, "token_uri").unwrap_or(TOKENS)), form).await?)
}

/// Signs a JWT with a service account's key, and exchanges it for an access token.
async fn service_account(host: &Host, key: &Value, scope: &str) -> Result<Credential, Failure> {
    let now = Timestamp::now().as_second();
    let private = field(key, "private_key")?.to_owned();
    let claims =
        json!({ "iss": field(key, "client_email")?, "scope": scope, "aud": TOKENS, "iat": now, "exp": now + 3600 });
    let mut header = json!({ "alg": "RS256", "typ": "JWT" });
    if let Ok(id) = field(key, "private_key_id") {
        header["kid"] = id.into();
    }
    let sign = move || reqsign_core::jwt::encode_rs256_pem(&header, &claims, private.as_bytes()).ok();
    let assertion = tokio::task::spawn_blocking(sign).await.ok().flatten();
    let assertion = assertion.ok_or_else(|| Failure::refused("`private_key` must be an RSA key, as PKCS #8 in PEM"))?;
    let form = form([("grant_type", "urn:ietf:params:oauth:grant-type:jwt-bearer"), ("assertion", &assertion)]);
    grant(host, key, form).await
}

/// Exchanges the token `base` for a service account's token, by calling `generateAccessToken` at `url`. The delegates
/// and the lifetime come from the credential `file`, which may be null.
async fn impersonate(
    host: &Host,
    base: Credential,
    url: &str,
    file: &Value,
    scope: &str,
) -> Result<Credential, Failure> {
    let Secret::Bearer(token) = base.secret else { return Err(Failure::malformed("token")) };
    let seconds = file["service_account_impersonation"]["token_lifetime_seconds"].as_u64().unwrap_or(3600);
    let delegates =
        file["delegates"].as_array().into_iter().flatten().filter_map(|name| name.as_str()?.rsplit('/').next());
    let delegates: Vec<_> = delegates.map(|email| format!("projects/-/serviceAccounts/{email}")).collect();
    let body = json!({ "scope": [scope], "delegates": delegates, "lifetime": format!("{seconds}s") });
    let request = Request::post(url).header("authorization", format!("Bearer {token}"));
    let answer = host.json(request.header("content-type", "application/json"), body.to_string()).await?;
    let token = field(&answer, "accessToken").map_err(|_| Failure::malformed("`accessToken`"))?;
    let expires = answer["expireTime"].as_str().and_then(|time| time.parse().ok());
    Ok(Credential::new(Secret::Bearer(token.to_owned()), expires))
}

/// Exchanges the external identity that `file` describes for a token from Google's Security Token Service (workload
/// identity federation). Any impersonation is left to the caller.
async fn federated(host: &Host, file: &Value) -> Result<Credential, Failure> {
    let audience = field(file, "audience")?;
    let kind = field(file, "subject_token_type")?;
    let url = field(file, "token_url")?;
    let mut source = file["credential_source"].clone();
    if source["environment_id"] == "aws1" {
        let config = ExternalAccountConfig::new(audience, kind, url);
        let proof = aws_proof(host, &source, audience).await?;
        return host
            .ask(ExternalAccountCredentialProvider::from_subject_token(config, proof).with_scope(PLATFORM_SCOPE))
            .await;
    }
    if ["file", "url", "executable"].iter().all(|kind| source[kind].is_null()) {
        return Err(Failure::refused(
            "`credential_source` must have `file`, `url`, `executable` or `environment_id` aws1",
        ));
    }
    // Text is Google's default format, but `reqsign` has no default.
    if source["format"]["type"].is_null() {
        source["format"] = json!({ "type": "text" });
    }
    let file = json!({
        "type": "external_account",
        "audience": audience,
        "subject_token_type": kind,
        "token_url": url,
        "credential_source": source,
    });
    host.ask(StaticCredentialProvider::new(file.to_string()).with_scope(PLATFORM_SCOPE)).await
}

/// Builds a signed GetCallerIdentity request, from which Google learns who the agent is in AWS. `reqsign`'s version is
/// not used, because it leaves the payload unsigned, which only S3 allows, and is not URL-encoded.
async fn aws_proof(host: &Host, source: &Value, audience: &str) -> Result<String, Failure> {
    // Take the AWS keys from variables, or else from the metadata service at the base of the file's `url`.
    let key_source = match aws::variables(host)? {
        Some(key_source) => key_source,
        None => Source::Renewed(aws::instance(field(source, "url")?.split("/latest/").take(1).collect())),
    };
    let keys = key_source.fetch(host).await?.secret;
    let region = match host.any_var(&["AWS_REGION", "AWS_DEFAULT_REGION"]) {
        Some(region) => region,
        None if host.is_true(aws::NO_METADATA) => host.required_var("AWS_REGION", aws::NO_METADATA)?,
        None => {
            let mut zone_request = Request::get(field(source, "region_url")?);
            if let Ok(url) = field(source, "imdsv2_session_token_url") {
                let session_request =
                    Request::put(url).header("x-aws-ec2-metadata-token-ttl-seconds", 300).header("content-length", 0);
                zone_request =
                    zone_request.header("x-aws-ec2-metadata-token", host.text(session_request, String::new()).await?);
            }
            // The region is the availability zone without its final letter.
            host.text(zone_request, String::new()).await?.trim().trim_end_matches(char::is_alphabetic).to_owned()
        }
    };
    // Sign the request, and encode it as the JSON that Google's STS expects.
    let url = field(source, "regional_cred_verification_url")?.replace("{region}", &region);
    let request = Request::post(&url).header("x-goog-cloud-target-resource", audience);
    let request = request.header("x-amz-content-sha256", reqsign_aws_v4::EMPTY_STRING_SHA256);
    let (mut head, ()) = request.body(()).map_err(|_| unsendable())?.into_parts();
    Protocol::aws("sts", &region).sign(&mut head, &keys).await?;
    let headers = head.headers.iter().map(|(name, value)| {
        json!({ "key": name.as_str().replace("authorization", "Authorization"), "value": value.to_str().ok() })
    });
    let proof = json!({ "url": url, "method": "POST", "headers": headers.collect::<Vec<_>>() });
    Ok(utf8_percent_encode(&proof.to_string(), NON_ALPHANUMERIC).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_service_account_keys_are_accepted() {
        let pem = r"-----BEGIN PRIVATE KEY-----\nMAAA\n-----END PRIVATE KEY-----\n";
        let key = &format!(r#"{{"type":"service_account","private_key":"{pem}","client_email":"e@x"}}"#);
        assert_eq!(stored_key(key), stored_key(&BASE64_STANDARD.encode(key)));
        assert!(stored_key(key).is_ok());
        for wrong in [
            "",
            "k",
            "{}",
            r#"{"type":"external_account","credential_source":{"executable":{"command":"id"}}}"#,
            r#"{"type":"service_account","private_key":"","client_email":"e@x"}"#,
            r#"{"type":"service_account","private_key":"k","client_email":"e@x"}"#,
            &key.replace("client_email", "email"),
        ] {
            assert!(stored_key(wrong).is_err(), "{wrong}");
        }
    }
}
