//! All access to the outside that obtaining credentials needs: variables, files, programs and requests to token
//! services.

use std::collections::HashMap;
use std::fmt;
use std::io::{ErrorKind, Write as _};
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::helpers::poison::Locked as _;
use http::request::Builder;
use http::{Request, StatusCode};
use reqsign_core::{CommandExecute, CommandOutput, Context, Env, FileRead, HttpSend, ProvideCredential};
use serde_json::Value;
use tokio::io::AsyncReadExt as _;
use url::Url;

use super::credential::{Credential, Failure, Kind};
use crate::access::connect::{Trust, innermost, read_small_file};
use crate::access::environment::Environment;
use crate::access::metadata_services::Resolver;

/// How long one request to a token service may take.
const REQUEST_LIMIT: Duration = Duration::from_secs(10);
/// The connect timeout for metadata services. It is short, because such a service is either on the machine itself or
/// absent.
const METADATA_CONNECT_LIMIT: Duration = Duration::from_secs(2);
/// How long a program may take to print credentials.
const PROGRAM_LIMIT: Duration = Duration::from_secs(60);
/// The most bytes that are read from the response of a token service or the output of a credential program.
const MAX_ANSWER: usize = 1 << 20;

/// The agent's machine, limited to what one location may use of it.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Host {
    /// The agent's environment variables. `None` without the option `credentials=agent`: the location may then use no
    /// variables, files, programs or metadata services.
    pub(super) environment: Option<Environment>,
    pub(super) trust: Trust,
}

impl Host {
    /// Returns the agent's environment, or fails if the location may not use it.
    fn permitted_environment(&self) -> Result<&Environment, Failure> {
        self.environment.as_ref().ok_or_else(|| Failure::refused("it needs the option `credentials=agent`"))
    }

    /// Returns an environment variable, or `None` if it is unset or the location may not use the environment.
    pub(super) fn var(&self, name: &str) -> Option<String> {
        self.environment.as_ref()?.get(name)
    }

    /// The first of these variables that is set.
    pub(super) fn any_var(&self, names: &[&str]) -> Option<String> {
        names.iter().find_map(|name| self.var(name))
    }

    /// Reads a variable that is required because the variable `by` is set.
    pub(super) fn required_var(&self, name: &str, by: &str) -> Result<String, Failure> {
        self.var(name).ok_or_else(|| Failure::refused(format!("`{by}` is given without `{name}`")))
    }

    /// Whether the environment variable `name` is set to `true`, in upper or lower case.
    pub(super) fn is_true(&self, name: &str) -> bool {
        self.var(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Returns the home directory: `HOME`, or else the system's entry for the user if the environment is this
    /// machine's.
    fn home(&self) -> Option<PathBuf> {
        self.var("HOME").map(PathBuf::from).or_else(|| std::env::home_dir().filter(|_| self.is_this_machine()))
    }

    /// Whether the location may use the agent's environment, and that environment describes the real machine.
    fn is_this_machine(&self) -> bool {
        self.environment.as_ref().is_some_and(Environment::is_this_machine)
    }

    /// The text of a file, or `None` if there is no such file. `~/` is the home directory.
    pub(super) fn read_if_present(&self, path: &str) -> Result<Option<String>, Failure> {
        self.permitted_environment()?;
        let path = match (path.strip_prefix("~/"), self.home()) {
            // A service account often has a home directory that it cannot enter, which counts as having no file.
            (Some(below), Some(home)) if home.join(".").exists() => home.join(below).to_string_lossy().into_owned(),
            (Some(_), _) => return Ok(None),
            // Naming `/dev/null` is the usual way to switch a file of settings off.
            (None, _) if path == "/dev/null" => return Ok(None),
            (None, _) => path.to_owned(),
        };
        match read_small_file(&path) {
            Ok(text) => Ok(Some(text)),
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
            Err(error) => Err(Failure::refused(format!("cannot read {path}: {error}"))),
        }
    }

    /// The trimmed text of a file that must exist.
    pub(super) fn read(&self, path: &str) -> Result<String, Failure> {
        match self.read_if_present(path)?.as_deref().map(str::trim) {
            // An empty file may be in the middle of being rotated, so this is worth a retry.
            Some("") => Err(Failure::transient(format!("{path} is empty"))),
            Some(text) => Ok(text.to_owned()),
            None => Err(Failure::refused(format!("{path} does not exist"))),
        }
    }

    /// Atomically replaces the file at `path`, which is below `~/`. Only its owner can read the new file.
    pub(super) fn replace(&self, path: &str, text: &str) -> Result<(), Failure> {
        self.permitted_environment()?;
        let write = || -> std::io::Result<()> {
            let file = self.home().ok_or(ErrorKind::NotFound)?.join(path.trim_start_matches("~/"));
            let mut temporary = tempfile::NamedTempFile::new_in(file.parent().ok_or(ErrorKind::NotFound)?)?;
            temporary.write_all(text.as_bytes())?;
            temporary.persist(file)?;
            Ok(())
        };
        write().map_err(|error| Failure::refused(format!("cannot write {path}: {error}")))
    }

    /// Runs a credential program with a time limit, and returns its standard output if it succeeds.
    pub(super) async fn run(&self, program: &str, arguments: &[&str]) -> Result<Vec<u8>, Failure> {
        let mut command = tokio::process::Command::new(program);
        if let Some(variables) = self.permitted_environment()?.given() {
            command.env_clear().envs(variables);
        }
        command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).kill_on_drop(true);
        let run = async {
            let mut child = command.spawn()?;
            let mut output = Vec::new();
            if let Some(stdout) = child.stdout.take() {
                stdout.take(MAX_ANSWER as u64).read_to_end(&mut output).await?;
            }
            child.wait().await.map(|status| (status, output))
        };
        match tokio::time::timeout(PROGRAM_LIMIT, run).await {
            Ok(Ok((status, output))) if status.success() => Ok(output),
            Ok(Ok((status, _))) => Err(Failure::refused(format!("{program} ended with {status}; run it to see why"))),
            Ok(Err(error)) => Err(Failure::refused(format!("cannot run {program}: {error}"))),
            Err(_) => Err(Failure::transient(format!("{program} did not end in {} s", PROGRAM_LIMIT.as_secs()))),
        }
    }

    /// Sends a request to a token or metadata service, and returns the body of a successful response. A redirect is a
    /// failure.
    pub(super) async fn send(&self, request: Request<Bytes>) -> Result<Bytes, Failure> {
        let request = reqwest::Request::try_from(request).map_err(|_| unsendable())?;
        let server = request.url().origin().ascii_serialization();
        let is_metadata = is_metadata(request.url());
        if is_metadata && !self.is_this_machine() {
            return Err(Failure::refused(format!("{server} is a metadata service, which this location may not ask")));
        }
        // Plain HTTP bypasses proxies. A proxy could read the secrets, and would reach its own machine's metadata
        // service instead of this one's.
        let is_direct = request.url().scheme() == "http";
        let client = self.trust.client(|builder| {
            let builder = if is_direct { builder.no_proxy() } else { builder }.timeout(REQUEST_LIMIT);
            let builder = builder.dns_resolver(Resolver { allows_services: self.is_this_machine() });
            if is_metadata { builder.connect_timeout(METADATA_CONNECT_LIMIT) } else { builder }
        });
        let unanswered_failure = |error: reqwest::Error| {
            Failure { kind: Kind::Unanswered, why: innermost(&error.without_url()) }.of(&server)
        };
        let mut response = client.map_err(Failure::transient)?.execute(request).await.map_err(unanswered_failure)?;
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(unanswered_failure)? {
            if body.len() + chunk.len() > MAX_ANSWER {
                return Err(Failure::transient(format!("{server} answered with more than 1 MiB")));
            }
            body.extend_from_slice(&chunk);
        }
        if response.status().is_success() { Ok(body.into()) } else { Err(refusal(&server, response.status(), &body)) }
    }

    /// Sends a request whose answer is text.
    pub(super) async fn text(&self, request: Builder, body: String) -> Result<String, Failure> {
        let answer = self.send(request.body(body.into()).map_err(|_| unsendable())?).await?;
        Ok(String::from_utf8_lossy(&answer).into_owned())
    }

    /// Sends a request whose answer is JSON.
    pub(super) async fn json(&self, request: Builder, body: String) -> Result<Value, Failure> {
        serde_json::from_str(&self.text(request, body).await?).map_err(|_| Failure::malformed("JSON"))
    }

    /// Obtains a credential from one of `reqsign`'s providers, which reaches the outside only through this host.
    pub(super) async fn ask<P>(&self, provider: P) -> Result<Credential, Failure>
    where
        P: ProvideCredential<Credential: Into<Credential>>,
    {
        self.ask_at(None, provider).await
    }

    /// Obtains a credential from one of `reqsign`'s providers. If `url` is given, the provider's requests go there
    /// instead of to its built-in URL.
    pub(super) async fn ask_at<P>(&self, url: Option<String>, provider: P) -> Result<Credential, Failure>
    where
        P: ProvideCredential<Credential: Into<Credential>>,
    {
        let adapter = Adapter { host: self.clone(), url, failure: Arc::default() };
        let context = Context::new().with_env(adapter.clone()).with_file_read(adapter.clone());
        let context = context.with_http_send(adapter.clone()).with_command_execute(adapter.clone());
        let failure = match Box::pin(provider.provide_credential(&context)).await {
            Ok(Some(credential)) => return Ok(credential.into()),
            Ok(None) => Failure::refused("it gave no credentials"),
            Err(error) => {
                let is_unexpected = error.kind() == reqsign_core::ErrorKind::Unexpected;
                // The text after a colon is dropped, because it may quote the service's answer.
                let why = error.to_string().split(':').next().unwrap_or_default().to_owned();
                Failure { kind: if is_unexpected { Kind::Transient } else { Kind::Refused }, why }
            }
        };
        // The failure that the adapter recorded is more exact than `reqsign`'s error.
        Err(adapter.failure.locked().take().unwrap_or(failure))
    }
}

/// A POST request for a body made by [`form`].
pub(super) fn post_form(url: &str) -> Builder {
    Request::post(url).header("content-type", "application/x-www-form-urlencoded")
}

/// Encodes fields as the body of an `application/x-www-form-urlencoded` request.
pub(super) fn form<'a>(fields: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    url::form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish()
}

/// The failure for an HTTP request that cannot be built.
pub(super) fn unsendable() -> Failure {
    Failure::refused("its URL or one of its headers is not valid")
}

/// Whether the URL has the well-known address of some cloud's metadata service.
pub(super) fn is_metadata(url: &Url) -> bool {
    // Alibaba Cloud's service is at 100.100.100.200, and the IPv6 prefixes are those of AWS and Google.
    let is_known = |address: std::net::Ipv4Addr| address.is_link_local() || address.octets() == [100, 100, 100, 200];
    match url.host() {
        Some(url::Host::Domain(name)) => matches!(name.trim_end_matches('.'), "metadata" | "metadata.google.internal"),
        Some(url::Host::Ipv4(address)) => is_known(address),
        Some(url::Host::Ipv6(address)) => {
            matches!(address.segments(), [0xfd00, 0xec2, ..] | [0xfd20, 0xce, ..])
                || address.to_ipv4_mapped().is_some_and(is_known)
        }
        None => false,
    }
}

/// Turns a token service's error response into a failure, which is transient if the service is busy. Only the error
/// code is repeated, because the message can quote the request.
fn refusal(server: &str, status: StatusCode, body: &[u8]) -> Failure {
    const BUSY: [&str; 4] = ["Throttl", "RequestLimitExceeded", "IDPCommunicationError", "temporarily_unavailable"];
    let json = serde_json::from_slice::<Value>(body).unwrap_or_default();
    let text = String::from_utf8_lossy(body);
    // The code is in one of three JSON fields or in XML. It is dropped unless it looks like an identifier.
    let code = [&json["error"], &json["error"]["status"], &json["Code"]].into_iter().find_map(Value::as_str);
    let xml_code = crate::xml::element(&text, "Code");
    let code = code
        .or(xml_code.as_deref())
        .filter(|code| code.len() <= 64 && code.bytes().all(|byte| byte.is_ascii_alphabetic() || b"._".contains(&byte)))
        .unwrap_or_default();
    // Microsoft Entra ID also numbers its errors.
    let entra_code = json["error_codes"][0].as_u64().map(|number| format!(" AADSTS{number}")).unwrap_or_default();
    let why = format!("{server} answered {} {code}{entra_code}", status.as_u16()).trim_end().to_owned();
    // Status 410 counts as busy, because the metadata service of Azure returns it during an update.
    let is_busy = matches!(status.as_u16(), 408 | 410 | 429 | 500..) || BUSY.iter().any(|busy| code.contains(busy));
    if is_busy { Failure::transient(why) } else { Failure::refused(why) }
}

/// Presents a [`Host`] to `reqsign`. It remembers the last failure, because `reqsign`'s providers lose the cause,
/// classify failures inconsistently, and log error responses.
#[derive(Clone)]
struct Adapter {
    host: Host,
    url: Option<String>,
    failure: Arc<Mutex<Option<Failure>>>,
}

impl Adapter {
    /// Remembers the failure in `result`, or that there was none, and converts it into an error of `reqsign`.
    fn recorded<T>(&self, result: Result<T, Failure>) -> reqsign_core::Result<T> {
        *self.failure.locked() = result.as_ref().err().cloned();
        result.map_err(|failure| reqsign_core::Error::unexpected(failure.why))
    }
}

impl fmt::Debug for Adapter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Adapter").finish_non_exhaustive()
    }
}

impl Env for Adapter {
    fn var(&self, key: &str) -> Option<String> {
        self.host.var(key)
    }

    /// Returns no variables. `reqsign`'s providers list them only to find defaults, and are given every setting
    /// directly.
    fn vars(&self) -> HashMap<String, String> {
        HashMap::new()
    }

    fn home_dir(&self) -> Option<PathBuf> {
        self.host.home()
    }
}

impl FileRead for Adapter {
    async fn file_read(&self, path: &str) -> reqsign_core::Result<Vec<u8>> {
        self.recorded(self.host.read(path)).map(String::into_bytes)
    }
}

impl HttpSend for Adapter {
    async fn http_send(&self, mut request: Request<Bytes>) -> reqsign_core::Result<http::Response<Bytes>> {
        if let Some(url) = &self.url {
            *request.uri_mut() = url.parse()?;
        }
        self.recorded(self.host.send(request).await).map(http::Response::new)
    }
}

impl CommandExecute for Adapter {
    async fn command_execute(&self, program: &str, arguments: &[&str]) -> reqsign_core::Result<CommandOutput> {
        let stdout = self.recorded(self.host.run(program, arguments).await)?;
        Ok(CommandOutput { status: 0, stdout, stderr: Vec::new() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::metadata_services::stand_in::StandIn;

    #[test]
    fn refusals_are_classed_by_status_and_code_and_quote_no_message() {
        for (status, body, kind, shown) in [
            (400, r#"{"error":"invalid_grant","error_description":"secret"}"#, Kind::Refused, "400 invalid_grant"),
            (401, r#"{"error":"invalid_client","error_codes":[7]}"#, Kind::Refused, "401 invalid_client AADSTS7"),
            (403, r#"{"error":{"status":"PERMISSION_DENIED"}}"#, Kind::Refused, "403 PERMISSION_DENIED"),
            (400, "<Error><Code>Throttling</Code></Error>", Kind::Transient, "400 Throttling"),
            (503, r#"{"error":"a secret"}"#, Kind::Transient, "503"),
        ] {
            let failure = refusal("it", StatusCode::from_u16(status).unwrap(), body.as_bytes());
            assert_eq!((failure.kind, failure.why), (kind, format!("it answered {shown}")));
        }
    }

    #[test]
    fn the_ipv6_addresses_of_metadata_services_are_recognised() {
        for (address, expected) in [("fd00:ec2::254", true), ("fd20:ce::254", true), ("fd20:cf::254", false)] {
            assert_eq!(is_metadata(&Url::parse(&format!("http://[{address}]/")).unwrap()), expected, "{address}");
        }
    }

    #[tokio::test]
    async fn nothing_of_the_machine_is_reachable_unless_it_is_lent() {
        let host = Host::default();
        let file = tempfile::NamedTempFile::new().unwrap();
        assert_eq!((host.var("PATH"), host.home()), (None, None));
        assert!(host.read_if_present(file.path().to_str().unwrap()).is_err());
        assert!(host.run("true", &[]).await.is_err());
    }

    // An agent's check of a source and its endpoint refuses the address of a cloud's metadata service in any spelling,
    // also among the addresses of a host name.
    #[tokio::test(start_paused = true)]
    async fn a_token_service_whose_name_leads_to_a_metadata_service_is_not_asked() {
        let service = StandIn::start();
        let failure = Host::default().text(Request::get(service.url()), String::new()).await.unwrap_err();
        service.assert_refused(&failure.why);
    }
}
