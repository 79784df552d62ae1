//! Keeps the session of `aws sso login` alive. Its access token lasts about an hour, and is renewed with the refresh
//! token beside it (CreateToken, IAM Identity Center OIDC API Reference).
//!
//! The new token is written back to the cache file, as AWS's tools do, because the service may replace the refresh
//! token.

use std::time::Duration;

use jiff::Timestamp;
use reqsign_core::hash::hex_sha1;
use serde_json::{Value, json};

use crate::access::credentials::credential::{Failure, Kind};
use crate::access::credentials::host::Host;

const RENEW_AHEAD: Duration = Duration::from_mins(5);
const LOG_IN: &str = "run `aws sso login`";

/// Makes sure that the cache file of `session` has a valid access token. `oidc` is the URL of the token service.
pub(super) async fn refresh(host: &Host, session: &str, oidc: &str) -> Result<(), Failure> {
    let path = format!("~/.aws/sso/cache/{}.json", hex_sha1(session.as_bytes()));
    let cached = read(host, &path)?;
    if lasts(&cached, RENEW_AHEAD) {
        return Ok(());
    }
    match renewed(host, cached, oidc).await {
        Ok(token) => host.replace(&path, &token.to_string()),
        // A failed renewal does no harm if the old token is still valid, or somebody else has renewed it meanwhile.
        Err(_) if lasts(&read(host, &path)?, Duration::ZERO) => Ok(()),
        Err(Failure { kind: Kind::Refused, why }) => Err(Failure::refused(format!("it has expired ({why}); {LOG_IN}"))),
        Err(failure) => Err(failure),
    }
}

/// Reads the JSON object in an SSO token's cache file. If it is missing or invalid, the error asks the user to log in.
fn read(host: &Host, path: &str) -> Result<Value, Failure> {
    let token = host.read_if_present(path)?.and_then(|text| serde_json::from_str(&text).ok());
    token.filter(Value::is_object).ok_or_else(|| Failure::refused(format!("{path} has no token; {LOG_IN}")))
}

/// Whether the cached access token will still be valid after `period`.
fn lasts(token: &Value, period: Duration) -> bool {
    let end = token["expiresAt"].as_str().and_then(|time| time.parse::<Timestamp>().ok());
    end.is_some_and(|end| end > Timestamp::now() + period)
}

/// Exchanges the refresh token for a new access token. `token` is the cache file's JSON, which is returned updated.
async fn renewed(host: &Host, mut token: Value, oidc: &str) -> Result<Value, Failure> {
    let mut body = json!({ "grantType": "refresh_token" });
    for name in ["refreshToken", "clientId", "clientSecret"] {
        body[name] = token[name].as_str().ok_or_else(|| Failure::refused(format!("there is no `{name}`")))?.into();
    }
    let request = http::Request::post(format!("{oidc}/token")).header("content-type", "application/json");
    let answer = host.json(request, body.to_string()).await?;
    let lifetime = answer["expiresIn"].as_u64().map(Duration::from_secs);
    let expiry = lifetime.and_then(|lifetime| Timestamp::now().checked_add(lifetime).ok());
    let expiry = expiry.ok_or_else(|| Failure::malformed("`expiresIn`"))?;
    token["expiresAt"] = format!("{expiry:.0}").into();
    token["accessToken"] = answer["accessToken"].as_str().ok_or_else(|| Failure::malformed("`accessToken`"))?.into();
    if let Some(replacement) = answer["refreshToken"].as_str() {
        token["refreshToken"] = replacement.into();
    }
    Ok(token)
}
