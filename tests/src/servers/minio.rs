//! A real S3 server for one test: MinIO from the test bed, on a free loopback port, with its data in a temporary
//! folder.
//!
//! Invariants: ready when `start` returns; killed, waited for and its data removed on drop. Each server has a secret
//! of its own, so that a test can search for leaks of it. The few S3 calls here set up a test and inspect
//! its results; they share no code with the product's own S3 client.

use crate::bed::{bed_bin, free_port};
use crate::machines::network::Network;
use crate::wait::wait_for;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest as _, Md5};
use rusty_s3::actions::ListObjectsV2;
use rusty_s3::signing::sign;
use rusty_s3::{Bucket, Credentials, Method, S3Action, UrlStyle};
use std::env::temp_dir;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, SystemTime};
use tempfile::TempDir;

/// How long to wait for MinIO to start. It takes about 0.6 s on an idle machine, and ten times that when ten tests
/// start it on two cores.
const READY_DEADLINE: Duration = Duration::from_secs(30);
/// A request to loopback that takes longer than this has failed.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a presigned request is valid. It is sent at once, so a minute is enough.
const SIGNATURE_VALID: Duration = Duration::from_secs(60);
/// Another process can take the free port before MinIO binds it, so try three times.
const START_ATTEMPTS: u32 = 3;
/// The largest object that [`Minio::get_object`] reads into memory.
const GET_LIMIT_BYTES: u64 = 4 << 30;

/// MinIO's environment: no console and no update check. The last two variables save CPU time, with a smaller buffer
/// pool and less garbage collection.
const SETTINGS: [(&str, &str); 4] =
    [("MINIO_BROWSER", "off"), ("MINIO_UPDATE", "off"), ("MINIO_CI_CD", "1"), ("GOGC", "400")];

const LOG_FILE: &str = "minio.log";
const DATA_FOLDER: &str = "data";

/// The target of MinIO's event notifications.
pub struct Webhook {
    pub url: String,
    /// Sent as a bearer token.
    pub token: String,
    /// The CA certificates for the webhook, in PEM.
    pub ca_file: PathBuf,
}

/// A running MinIO server.
pub struct Minio {
    /// `http://HOST:PORT`, without a trailing slash.
    pub endpoint: String,
    /// The root user's access key.
    pub access_key: String,
    /// The root user's secret key: different for each server.
    pub secret_key: String,
    child: Child,
    dir: TempDir,
    agent: ureq::Agent,
}

impl Minio {
    /// The command-line options for this server, with temporary keys that are limited to a policy.
    #[track_caller]
    pub fn options_with_policy(&self, policy: &str) -> String {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:sts"]);
        curl.args(["-u", &format!("{}:{}", self.access_key, self.secret_key)]);
        curl.args(["-d", "Action=AssumeRole&Version=2011-06-15", "--data-urlencode", &format!("Policy={policy}")]);
        let output = curl.arg(&self.endpoint).output().expect("failed to run curl");
        let answer = String::from_utf8_lossy(&output.stdout);
        let value =
            |element: &str| answer.split_once(element).and_then(|halves| halves.1.split('<').next()).expect(&answer);
        format!(
            "--option endpoint={} --option access_key_id={} --option secret_access_key={} --option session_token={}",
            self.endpoint,
            value("<AccessKeyId>"),
            value("<SecretAccessKey>"),
            value("<SessionToken>")
        )
    }

    /// The region that requests are signed for.
    pub const REGION: &'static str = "us-east-1";

    /// Starts a server with no buckets and returns when it is ready.
    #[track_caller]
    pub fn start() -> Self {
        Self::start_with(None)
    }

    /// Like `start`, listening on `host`.
    #[track_caller]
    pub fn start_at(host: &str) -> Self {
        Self::start_as(&temp_dir(), host, None, || Command::new(bed_bin("minio")))
    }

    /// Like `start`, with its data below `parent`.
    #[track_caller]
    pub fn start_in(parent: &Path) -> Self {
        Self::start_as(parent, "127.0.0.1", None, || Command::new(bed_bin("minio")))
    }

    /// Like `start`, on a machine of a test network.
    #[track_caller]
    pub fn start_on(network: &Network, machine: usize) -> Self {
        Self::start_as(&temp_dir(), &network.address(machine), None, || network.command(machine, bed_bin("minio")))
    }

    /// Like `start`, with a webhook for buckets configured by [`Minio::notify`].
    #[track_caller]
    pub fn start_with(webhook: Option<&Webhook>) -> Self {
        Self::start_as(&temp_dir(), "127.0.0.1", webhook, || Command::new(bed_bin("minio")))
    }

    #[track_caller]
    fn start_as(parent: &Path, host: &str, webhook: Option<&Webhook>, program: impl Fn() -> Command) -> Self {
        for attempt in 1..=START_ATTEMPTS {
            let mut server = Self::spawn(parent, host, webhook, program());
            match server.wait_until_ready() {
                Ok(()) => return server,
                Err(exit) => assert!(attempt < START_ATTEMPTS, "MinIO did not start: {exit}\n{}", server.log()),
            }
        }
        unreachable!("the last attempt returns or panics")
    }

    pub fn process_id(&self) -> u32 {
        self.child.id()
    }

    /// Suspends the server with SIGSTOP. Connections stay open but get no responses.
    pub fn hang(&self) {
        self.signal("-STOP");
    }

    /// Resumes the server.
    pub fn resume(&self) {
        self.signal("-CONT");
    }

    /// Restarts the server with another secret key; the old one is refused from then on.
    #[track_caller]
    pub fn rotate_key(&mut self) {
        self.child.kill().and_then(|()| self.child.wait()).expect("failed to stop MinIO");
        self.secret_key.push_str("-next");
        let mut command = Command::new(bed_bin("minio"));
        command.args(["server", "--quiet", "--address", self.endpoint.trim_start_matches("http://")]);
        command.arg(self.dir.path().join(DATA_FOLDER)).env_clear().env("HOME", self.dir.path());
        command.envs([("MINIO_ROOT_USER", &self.access_key), ("MINIO_ROOT_PASSWORD", &self.secret_key)]);
        command.envs(SETTINGS);
        self.child =
            command.stdin(Stdio::null()).stdout(Stdio::null()).spawn().expect("failed to start the test bed's minio");
        self.wait_until_ready().expect("failed to restart MinIO");
    }

    fn signal(&self, signal: &str) {
        let sent = Command::new("kill").args([signal, &self.child.id().to_string()]).status();
        assert!(sent.is_ok_and(|status| status.success()), "MinIO runs");
    }

    /// The folder that holds the server's data: one folder per bucket.
    pub fn dir(&self) -> PathBuf {
        self.dir.path().join(DATA_FOLDER)
    }

    /// Creates an empty bucket. Names have three characters or more.
    #[track_caller]
    pub fn create_bucket(&self, name: &str) {
        let url = self.bucket(name).create_bucket(&self.credentials()).sign(SIGNATURE_VALID);
        self.agent.put(url.as_str()).send_empty().unwrap_or_else(|e| panic!("creating bucket `{name}` failed: {e}"));
    }

    /// Stores one object, replacing an earlier one of that key.
    #[track_caller]
    pub fn put_object(&self, bucket: &str, key: &str, body: &[u8]) {
        let url = self.bucket(bucket).put_object(Some(&self.credentials()), key).sign(SIGNATURE_VALID);
        self.agent.put(url.as_str()).send(body).unwrap_or_else(|e| panic!("putting `{bucket}/{key}` failed: {e}"));
    }

    /// The whole content of one object.
    #[track_caller]
    pub fn get_object(&self, bucket: &str, key: &str) -> Vec<u8> {
        let url = self.bucket(bucket).get_object(Some(&self.credentials()), key).sign(SIGNATURE_VALID);
        let mut response =
            self.agent.get(url.as_str()).call().unwrap_or_else(|e| panic!("getting `{bucket}/{key}` failed: {e}"));
        let body = response.body_mut().with_config().limit(GET_LIMIT_BYTES).read_to_vec();
        body.unwrap_or_else(|e| panic!("reading `{bucket}/{key}` failed: {e}"))
    }

    /// Replaces all tags of an object by a single tag.
    #[track_caller]
    pub fn set_tag(&self, bucket: &str, key: &str, name: &str, value: &str) {
        let body = format!("<Tagging><TagSet><Tag><Key>{name}</Key><Value>{value}</Value></Tag></TagSet></Tagging>");
        let sent = self.agent.put(self.tagging_url(Method::Put, bucket, key)).send(&body);
        sent.unwrap_or_else(|e| panic!("tagging `{bucket}/{key}` failed: {e}"));
    }

    /// The tags of an object, as XML.
    #[track_caller]
    pub fn tags(&self, bucket: &str, key: &str) -> String {
        let response = self.agent.get(self.tagging_url(Method::Get, bucket, key)).call();
        let tags = response.and_then(|mut response| response.body_mut().read_to_string());
        tags.unwrap_or_else(|e| panic!("reading the tags of `{bucket}/{key}` failed: {e}"))
    }

    /// Creates a bucket or an object with further headers, such as those of Object Lock.
    #[track_caller]
    pub fn put_with(&self, path: &str, headers: &[(&str, &str)], body: &[u8]) {
        self.put_signed(path, &[], headers, body);
    }

    /// Replaces a setting of an object, such as `retention` or `legal-hold`, by an XML document.
    #[track_caller]
    pub fn put_setting(&self, path: &str, name: &str, document: &str) {
        self.put_signed(path, &[(name, "")], &[], document.as_bytes());
    }

    #[track_caller]
    fn put_signed(&self, path: &str, query: &[(&str, &str)], headers: &[(&str, &str)], body: &[u8]) {
        let md5 = STANDARD.encode(Md5::digest(body));
        let mut headers = [headers, &[("content-md5", &md5)]].concat();
        headers.sort_unstable();
        let request = self.agent.put(self.signed_url(Method::Put, path, query, &headers));
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        request.send(body).unwrap_or_else(|e| panic!("putting `{path}` failed: {e}"));
    }

    #[track_caller]
    pub fn delete(&self, path: &str) {
        let deleted = self.agent.delete(self.signed_url(Method::Delete, path, &[], &[])).call();
        deleted.unwrap_or_else(|e| panic!("deleting `{path}` failed: {e}"));
    }

    /// The values of some headers of an object. A header that is missing is empty.
    #[track_caller]
    pub fn headers<const N: usize>(&self, path: &str, names: [&str; N]) -> [String; N] {
        let response = self.agent.head(self.signed_url(Method::Head, path, &[], &[])).call();
        let response = response.unwrap_or_else(|e| panic!("asking for `{path}` failed: {e}"));
        names.map(|name| {
            response.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned()
        })
    }

    fn tagging_url(&self, method: Method, bucket: &str, key: &str) -> String {
        self.signed_url(method, &format!("{bucket}/{key}"), &[("tagging", "")], &[])
    }

    fn signed_url(&self, method: Method, path: &str, query: &[(&str, &str)], headers: &[(&str, &str)]) -> String {
        let url = format!("{}/{path}", self.endpoint).parse().expect("the object has a valid URL");
        let now = SystemTime::now().try_into().expect("the timestamp is in range");
        let key = &self.access_key;
        let secret = &self.secret_key;
        let life = SIGNATURE_VALID.as_secs();
        let query = query.iter().copied();
        let headers = headers.iter().copied();
        sign(&now, method, url, key, secret, None, Self::REGION, life, query, headers).into()
    }

    /// Replaces the placeholders in a `deploy/examples` file with this server's address and keys.
    pub fn fill_in(&self, example: &str) -> String {
        example
            .replace("https://s3.example.org", &self.endpoint)
            .replace("us-east-1", Self::REGION)
            .replace("ACCESS_KEY", &self.access_key)
            .replace("SECRET_KEY", &self.secret_key)
    }

    /// Like [`Self::all_keys`], but without the records that Fluvial keeps about each copy (its owner and its
    /// description).
    #[track_caller]
    pub fn keys(&self, bucket: &str) -> Vec<String> {
        let is_record =
            |key: &String| ["claims", "catalog"].iter().any(|kind| key.contains(&format!(".fluvial-versions/{kind}/")));
        self.all_keys(bucket).into_iter().filter(|key| !is_record(key)).collect()
    }

    /// The keys of all objects of a bucket, sorted: up to a thousand.
    #[track_caller]
    pub fn all_keys(&self, bucket: &str) -> Vec<String> {
        let url = self.bucket(bucket).list_objects_v2(Some(&self.credentials())).sign(SIGNATURE_VALID);
        let found =
            ListObjectsV2::parse_response(&self.text(url.as_str())).expect("MinIO should return an object listing");
        found.contents.into_iter().map(|object| object.key).collect()
    }

    /// The ids of uploads that were begun and neither completed nor aborted.
    ///
    /// MinIO lists uploads only for an exact key, so this inspects its data directory.
    #[track_caller]
    pub fn uploads(&self) -> Vec<String> {
        let mut found = Vec::new();
        for folder in std::fs::read_dir(self.dir().join(".minio.sys/multipart")).into_iter().flatten().flatten() {
            for upload in std::fs::read_dir(folder.path()).into_iter().flatten().flatten() {
                found.push(upload.path().display().to_string());
            }
        }
        found
    }

    fn text(&self, url: &str) -> String {
        let mut response = self.agent.get(url).call().unwrap_or_else(|e| panic!("listing failed: {e}"));
        response.body_mut().read_to_string().unwrap_or_else(|e| panic!("listing failed: {e}"))
    }

    /// Sends a bucket's change events to the webhook.
    #[track_caller]
    pub fn notify(&self, bucket: &str) {
        let url = format!("{}/{bucket}", self.endpoint).parse().expect("the endpoint and bucket form a valid URL");
        let method = Method::Put;
        let query = [("notification", "")];
        let now = SystemTime::now().try_into().expect("the timestamp is in range");
        let key = &self.access_key;
        let secret = &self.secret_key;
        let life = SIGNATURE_VALID.as_secs();
        let headers = std::iter::empty::<(&str, &str)>();
        let url = sign(&now, method, url, key, secret, None, Self::REGION, life, query.into_iter(), headers);
        let events =
            ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"].map(|event| format!("<Event>{event}</Event>")).concat();
        let queue = "<Queue>arn:minio:sqs::FLUVIAL:webhook</Queue>";
        let body = format!(
            "<NotificationConfiguration><QueueConfiguration>{queue}{events}</QueueConfiguration></NotificationConfiguration>"
        );
        self.agent
            .put(url.as_str())
            .send(&body)
            .unwrap_or_else(|e| panic!("configuring notifications for `{bucket}` failed: {e}"));
    }

    fn spawn(parent: &Path, host: &str, webhook: Option<&Webhook>, mut command: Command) -> Self {
        let dir = tempfile::Builder::new()
            .prefix("minio-")
            .tempdir_in(parent)
            .expect("failed to create a temporary directory");
        let log = File::create(dir.path().join(LOG_FILE)).expect("failed to write to the new directory");
        let port = free_port();
        let access_key = "bed-root".to_owned();
        let secret_key = format!("bed-secret-{}-{port}", std::process::id());
        let certs = dir.path().join("certs");
        command
            .args(["server", "--quiet", "--address"])
            .arg(format!("{host}:{port}"))
            .arg("--certs-dir")
            .arg(&certs)
            .arg(dir.path().join(DATA_FOLDER))
            // Isolate MinIO, which reads `MINIO_*` variables and the home directory.
            .env_clear()
            .env("HOME", dir.path())
            .env("MINIO_ROOT_USER", &access_key)
            .env("MINIO_ROOT_PASSWORD", &secret_key)
            .envs(SETTINGS);
        std::fs::create_dir_all(certs.join("CAs")).expect("failed to write to the new directory");
        if let Some(Webhook { url, token, ca_file }) = webhook {
            std::fs::copy(ca_file, certs.join("CAs/hub.crt")).expect("failed to read the CA file");
            let variables = [("ENABLE", "on"), ("ENDPOINT", url.as_str()), ("AUTH_TOKEN", token.as_str())];
            command.envs(variables.map(|(name, value)| (format!("MINIO_NOTIFY_WEBHOOK_{name}_FLUVIAL"), value)));
        }
        let child = command
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("failed to clone the file handle"))
            .stderr(log)
            .spawn()
            .expect("failed to start the test bed's minio");
        let agent = ureq::Agent::config_builder().timeout_global(Some(REQUEST_TIMEOUT)).build().new_agent();
        Self { endpoint: format!("http://{host}:{port}"), access_key, secret_key, child, dir, agent }
    }

    /// Waits until a signed request for a nonexistent bucket returns 404. `/minio/health/ready` succeeds too early: the
    /// S3 API returns 503 until users are loaded.
    ///
    /// Returns `Err` if the process exits.
    #[track_caller]
    fn wait_until_ready(&mut self) -> Result<(), ExitStatus> {
        wait_for(READY_DEADLINE, "MinIO to answer S3 requests", || {
            if let Some(exit) = self.child.try_wait().expect("failed to poll the child process") {
                return Ok(Err(exit));
            }
            let url = self.bucket("nobody-made-this").head_bucket(Some(&self.credentials())).sign(SIGNATURE_VALID);
            match self.agent.head(url.as_str()).call() {
                Err(ureq::Error::StatusCode(404)) => Ok(Ok(())),
                other => Err(other.map(|response| response.status())),
            }
        })
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join(LOG_FILE)).unwrap_or_else(|e| format!("(no log: {e})"))
    }

    fn bucket(&self, name: &str) -> Bucket {
        let endpoint = self.endpoint.parse().expect("the endpoint is a valid URL");
        Bucket::new(endpoint, UrlStyle::Path, name.to_owned(), Self::REGION).expect("path style accepts any name")
    }

    fn credentials(&self) -> Credentials {
        Credentials::new(&self.access_key, &self.secret_key)
    }
}

impl Drop for Minio {
    fn drop(&mut self) {
        // Best effort: the process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
