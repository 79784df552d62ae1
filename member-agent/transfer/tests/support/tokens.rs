//! The token and metadata services of four clouds on one loopback port. Each wants the method, headers and fields that
//! its documentation requires, and none verifies a signature.
//!
//! - AWS: STS API Reference (AssumeRole, AssumeRoleWithWebIdentity); IAM Identity Center (GetRoleCredentials, CreateToken);
//!   "Container credential provider"; "Retrieve security credentials from instance metadata".
//! - Google: AIP-4112 to AIP-4117; IAM Service Account Credentials API (generateAccessToken).
//! - Azure: "OAuth 2.0 client credentials flow"; "Managed identities" of virtual machines and of App Service.
//! - Alibaba Cloud: STS API reference (AssumeRole, AssumeRoleWithOIDC); "Instance RAM roles".

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use serde_json::json;

/// The content of every token file, client secret and refresh token that the services accept.
pub const PROOF: &str = "hidden-proof";

/// A request's headers and the fields of its query and form, with `method`, `path` and `body`.
pub type Asked = BTreeMap<String, String>;

#[derive(Default)]
pub struct State {
    pub asked: Vec<Asked>,
    /// Every issued token and its expiry. A token is the name of the service and a number, such as `gce-1`.
    pub issued: BTreeMap<String, Instant>,
    /// If set, every request fails with this response: a status with any further header lines, and a body.
    pub failure: Option<(String, String)>,
    /// The access key id and secret that the fake AWS and Alibaba Cloud services issue, for a store that checks
    /// signatures. If they are set, AWS issues no session token, because MinIO would refuse it.
    pub keys: Option<(String, String)>,
}

#[derive(Clone)]
pub struct Tokens {
    pub url: String,
    life: Duration,
    state: Arc<Mutex<State>>,
}

impl Tokens {
    /// Starts the fake token services, which run until the process exits. The tokens that they issue are valid for
    /// `life`.
    pub fn start(life: Duration) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let tokens = Self { url: format!("http://{}", listener.local_addr().unwrap()), life, state: Arc::default() };
        let server = tokens.clone();
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let server = server.clone();
                std::thread::spawn(move || server.serve(client));
            }
        });
        tokens
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Whether a store should accept the token now.
    pub fn is_valid(&self, token: &str) -> bool {
        self.state().issued.get(token).is_some_and(|end| Instant::now() < *end)
    }

    /// Returns environment variables that point each cloud's token and metadata services at this server. If no others
    /// are set, each cloud uses the machine's identity.
    pub fn variables(&self) -> Vec<(String, String)> {
        let names = [
            "AWS_EC2_METADATA_SERVICE_ENDPOINT",
            "AWS_ENDPOINT_URL_STS",
            "AWS_ENDPOINT_URL_SSO",
            "AWS_ENDPOINT_URL_SSO_OIDC",
            "CLOUDSDK_API_ENDPOINT_OVERRIDES_IAMCREDENTIALS",
            "AZURE_AUTHORITY_HOST",
            "AZURE_POD_IDENTITY_AUTHORITY_HOST",
            "ALIBABA_CLOUD_ECS_METADATA_SERVICE_ENDPOINT",
            "ALIBABA_CLOUD_STS_ENDPOINT",
        ];
        let gce = ("GCE_METADATA_HOST".to_owned(), self.url.replace("http://", ""));
        names.into_iter().map(|name| (name.to_owned(), self.url.clone())).chain([gce]).collect()
    }

    fn serve(&self, mut client: TcpStream) -> Option<()> {
        let asked = read(&client)?;
        self.state().asked.push(asked.clone());
        let failure = self.state().failure.clone();
        let (status, body) = failure
            .or_else(|| Some(("200 OK".to_owned(), self.answer(&asked)?)))
            .unwrap_or_else(|| ("400 Bad Request".to_owned(), json!({ "error": "invalid_request" }).to_string()));
        let answer = format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        client.write_all(answer.as_bytes()).ok()
    }

    fn issue(&self, service: &str) -> String {
        let mut state = self.state();
        let token = format!("{service}-{}", state.issued.len() + 1);
        state.issued.insert(token.clone(), Instant::now() + self.life);
        token
    }

    fn answer(&self, asked: &Asked) -> Option<String> {
        let get = |name: &str| asked.get(name).map_or("", String::as_str);
        let end = jiff::Timestamp::now() + self.life;
        let keys = self.state().keys.clone();
        let (id, secret) = keys.clone().unwrap_or(("ASIAISSUED".to_owned(), "hidden-key".to_owned()));
        let session = |service| {
            let token = self.issue(service);
            if keys.is_none() { token } else { String::new() }
        };
        let aws = |service| json!({ "Code": "Success", "AccessKeyId": id, "SecretAccessKey": secret, "Token": session(service), "Expiration": end });
        let alibaba = |service| {
            let token = self.issue(service);
            json!({ "Code": "Success", "AccessKeyId": id, "AccessKeySecret": secret, "SecurityToken": token, "Expiration": end })
        };
        let oauth = |service| json!({ "access_token": self.issue(service), "expires_in": self.life.as_secs() });
        let managed =
            |service| json!({ "access_token": self.issue(service), "expires_on": end.as_second().to_string() });
        let has_session = [get("x-aws-ec2-metadata-token"), get("x-aliyun-ecs-metadata-token")].contains(&"session");
        let is_for_blobs = [get("resource"), get("scope")].concat().starts_with("https://storage.azure.com/");
        let answer = match (get("method"), get("path")) {
            ("PUT", "/latest/api/token") => return Some("session".to_owned()),
            ("GET", path) if has_session => match path.strip_prefix("/latest/meta-data/")? {
                "placement/availability-zone" => return Some("eu-west-1b".to_owned()),
                "placement/region" => return Some("eu-west-1".to_owned()),
                "iam/security-credentials/" | "ram/security-credentials/" => return Some("role".to_owned()),
                "iam/security-credentials/role" => aws("ec2"),
                "ram/security-credentials/role" => alibaba("ecs"),
                _ => return None,
            },
            ("GET", "/container") if get("authorization") == PROOF => aws("container"),
            ("GET", "/federation/credentials") if get("x-amz-sso_bearer_token") == PROOF => {
                json!({ "roleCredentials": {
                "accessKeyId": id, "secretAccessKey": secret, "sessionToken": session("sso"), "expiration": end.as_millisecond(),
            } })
            }
            ("POST", "/") if get("Version") == "2011-06-15" && !get("RoleSessionName").is_empty() => {
                let action = get("Action");
                let token = match action {
                    "AssumeRole" if get("authorization").contains("/sts/aws4_request") => session("role"),
                    "AssumeRoleWithWebIdentity" if get("WebIdentityToken") == PROOF => session("web"),
                    _ => return None,
                };
                return Some(format!(
                    "<{action}Response><{action}Result><Credentials><AccessKeyId>{id}</AccessKeyId>\
                     <SecretAccessKey>{secret}</SecretAccessKey><SessionToken>{token}</SessionToken>\
                     <Expiration>{end}</Expiration></Credentials></{action}Result></{action}Response>"
                ));
            }
            (_, "/") if get("Version") == "2015-04-01" => match get("Action") {
                "AssumeRole" if !get("Signature").is_empty() => json!({ "Credentials": alibaba("ram") }),
                "AssumeRoleWithOIDC" if get("OIDCToken") == PROOF => json!({ "Credentials": alibaba("oidc") }),
                _ => return None,
            },
            ("GET", "/uri") => alibaba("uri"),
            ("GET", "/computeMetadata/v1/instance/service-accounts/default/token")
                if get("metadata-flavor") == "Google" =>
            {
                oauth("gce")
            }
            ("GET", "/subject") => json!({ "value": PROOF }),
            ("POST", "/token") if is_sso_refresh(get("body")) => {
                json!({ "accessToken": PROOF, "expiresIn": self.life.as_secs(), "refreshToken": "replaced" })
            }
            ("POST", "/token") => match get("grant_type").trim_start_matches("urn:ietf:params:oauth:grant-type:") {
                "jwt-bearer" if get("assertion").split('.').count() == 3 => oauth("key"),
                "refresh_token" if get("refresh_token") == PROOF => oauth("user"),
                "token-exchange" if get("subject_token") == PROOF => oauth("federated"),
                "token-exchange" if get("subject_token").contains("%2Fsts%2F") => oauth("aws"),
                _ => return None,
            },
            ("POST", path)
                if path.ends_with(":generateAccessToken")
                    && self.is_valid(get("authorization").strip_prefix("Bearer ")?) =>
            {
                json!({ "accessToken": self.issue("impersonated"), "expireTime": end })
            }
            ("POST", "/tenant/oauth2/v2.0/token") if is_for_blobs => {
                match (get("client_secret"), get("client_assertion")) {
                    (PROOF, "") => oauth("principal"),
                    ("", PROOF) => oauth("workload"),
                    ("", signed) if signed.split('.').count() == 3 => oauth("certificate"),
                    _ => return None,
                }
            }
            ("GET", "/metadata/identity/oauth2/token") if is_for_blobs && get("metadata") == "true" => managed("vm"),
            ("GET", "/app") if is_for_blobs && get("x-identity-header") == PROOF => managed("app"),
            _ => return None,
        };
        Some(answer.to_string())
    }
}

fn is_sso_refresh(body: &str) -> bool {
    let expected =
        json!({ "grantType": "refresh_token", "clientId": "c", "clientSecret": PROOF, "refreshToken": PROOF });
    serde_json::from_str::<serde_json::Value>(body).is_ok_and(|sent| sent == expected)
}

fn read(client: &TcpStream) -> Option<Asked> {
    client.set_read_timeout(Some(Duration::from_secs(60))).ok()?;
    let mut reader = BufReader::new(client);
    let head: Vec<_> = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let mut words = head.first()?.split(' ');
    let method = words.next()?;
    let target = words.next()?;
    let headers = head[1..].iter().filter_map(|line| line.split_once(": "));
    let mut asked: Asked = headers.map(|(name, value)| (name.to_ascii_lowercase(), value.to_owned())).collect();
    let mut body = String::new();
    reader
        .take(asked.get("content-length").map_or(0, |length| length.parse().unwrap()))
        .read_to_string(&mut body)
        .ok()?;
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    asked.extend(url::form_urlencoded::parse(format!("{query}&{body}").as_bytes()).into_owned());
    asked
        .extend([("method", method), ("path", path), ("body", &body)].map(|(name, value)| (name.into(), value.into())));
    Some(asked)
}
