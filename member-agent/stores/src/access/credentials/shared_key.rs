//! Signs requests as Azure's "Authorize with Shared Key" specifies. `reqsign` is not used for this, because it sorts
//! headers in another order than the service does.

use std::collections::BTreeMap;

use http::header::{AUTHORIZATION, HeaderName, HeaderValue};
use http::request::Parts;
use reqsign_core::hash::{base64_decode, base64_hmac_sha256};
use reqsign_core::time::Timestamp;

/// The headers that each get a line in the string to sign, whether the request has them or not.
const STANDARD_HEADERS: [&str; 11] = [
    "content-encoding",
    "content-language",
    "content-length",
    "content-md5",
    "content-type",
    "date",
    "if-modified-since",
    "if-match",
    "if-none-match",
    "if-unmodified-since",
    "range",
];

/// Adds the date and the Shared Key signature to a request's headers. The request must not repeat a header or a query
/// parameter.
pub(super) fn sign(request: &mut Parts, account: &str, key: &str) -> reqsign_core::Result<()> {
    request.headers.insert("x-ms-date", Timestamp::now().format_http_date().try_into()?);
    let signature = base64_hmac_sha256(&base64_decode(key)?, string_to_sign(request, account).as_bytes());
    let mut value = HeaderValue::try_from(format!("SharedKey {account}:{signature}"))?;
    value.set_sensitive(true);
    request.headers.insert(AUTHORIZATION, value);
    Ok(())
}

/// Builds the text that Shared Key signs: the method, standard headers, `x-ms-` headers, path and query, one per line.
fn string_to_sign(request: &Parts, account: &str) -> String {
    // An absent header and a content length of 0 are both signed as empty.
    let header_text = |name: &str| {
        let value = request.headers.get(name).filter(|value| name != "content-length" || *value != "0");
        value.map(|value| String::from_utf8_lossy(value.as_bytes()).trim().to_owned()).unwrap_or_default()
    };
    let mut ms_header_names: Vec<_> =
        request.headers.keys().map(HeaderName::as_str).filter(|name| name.starts_with("x-ms-")).collect();
    // Azure sorts `_`, the only punctuation in metadata names, before the digits. Replacing it with a dot gives that
    // order in ASCII.
    ms_header_names.sort_by_cached_key(|name| name.replace('_', "."));
    let query = url::form_urlencoded::parse(request.uri.query().unwrap_or_default().as_bytes());
    let query: BTreeMap<_, _> = query.map(|(name, value)| (name.to_lowercase(), value)).collect();

    let mut lines = vec![request.method.to_string()];
    lines.extend(STANDARD_HEADERS.map(header_text));
    lines.extend(ms_header_names.into_iter().map(|name| format!("{name}:{}", header_text(name))));
    lines.push(format!("/{account}{}", request.uri.path()));
    lines.extend(query.iter().map(|(name, value)| format!("{name}:{value}")));
    lines.join("\n")
}
