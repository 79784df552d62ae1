//! Clients of an agent's S3 endpoint and of its socket.

use std::fs::File;
use std::time::Duration;

use fluvial_mount::wire;
use fluvial_tests::federation::Api;
use http::Response;
use rusty_s3::actions::ListObjectsV2;
use rusty_s3::{Bucket, Credentials, S3Action as _, UrlStyle};
use serde_json::{Value, json};
use tokio_seqpacket::UnixSeqpacket;

const VALID: Duration = Duration::from_secs(600);

pub fn request(method: &str, url: &str, headers: &[(&str, &str)]) -> Result<Response<Vec<u8>>, ureq::Error> {
    let agent =
        ureq::Agent::new_with_config(ureq::Agent::config_builder().proxy(None).http_status_as_error(false).build());
    let request = http::Request::builder().method(method).uri(url);
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    let (head, mut body) = agent.run(request.body(())?)?.into_parts();
    Ok(Response::from_parts(head, body.read_to_vec()?))
}

/// The connection settings that `fluvial dataset s3` prints, as JSON.
#[derive(Clone)]
pub struct Settings(pub Value);

impl Settings {
    pub fn of(api: &Api, arguments: &[&str]) -> Self {
        let printed = api.fluvial(&[&["dataset", "s3", "--format=json"], arguments].concat()).unwrap();
        Self(serde_json::from_str(&printed).unwrap())
    }

    pub fn field(&self, name: &str) -> &str {
        self.0[name].as_str().unwrap()
    }

    pub fn with(&self, name: &str, value: &str) -> Self {
        let mut changed = self.clone();
        changed.0[name] = json!(value);
        changed
    }

    fn bucket(&self) -> (Bucket, Credentials) {
        let bucket = Bucket::new(self.field("url").parse().unwrap(), UrlStyle::Path, "default", "us-east-1").unwrap();
        (bucket, Credentials::new(self.field("accessKeyId"), self.field("secretAccessKey")))
    }

    pub fn url(&self, method: &str, key: &str) -> String {
        let (bucket, keys) = self.bucket();
        match method {
            "HEAD" => bucket.head_object(Some(&keys), key).sign(VALID).into(),
            "DELETE" => bucket.delete_object(Some(&keys), key).sign(VALID).into(),
            _ => bucket.get_object(Some(&keys), key).sign(VALID).into(),
        }
    }

    /// The status of a `HEAD` of one version of an object.
    pub fn head_version(&self, key: &str, root: &str) -> u16 {
        let (bucket, keys) = self.bucket();
        let mut action = bucket.head_object(Some(&keys), key);
        action.query_mut().insert("versionId", root);
        request("HEAD", action.sign(VALID).as_str(), &[]).unwrap().status().as_u16()
    }

    /// Returns an object's contents, or the HTTP status if the request fails.
    pub fn get(&self, key: &str) -> Result<Vec<u8>, u16> {
        let response = request("GET", &self.url("GET", key), &[]).unwrap();
        if response.status() == 200 { Ok(response.into_body()) } else { Err(response.status().as_u16()) }
    }

    /// Lists the bucket page by page, and returns all keys and common prefixes.
    pub fn list(&self, prefix: &str, delimiter: &str, page_size: usize) -> Vec<String> {
        let (bucket, keys) = self.bucket();
        let mut all = Vec::new();
        let mut token = None::<String>;
        loop {
            let mut action = bucket.list_objects_v2(Some(&keys));
            action.with_prefix(prefix);
            action.with_max_keys(page_size);
            action.query_mut().insert("delimiter", delimiter);
            if let Some(token) = token {
                action.with_continuation_token(token);
            }
            let text =
                String::from_utf8(request("GET", action.sign(VALID).as_str(), &[]).unwrap().into_body()).unwrap();
            let page = ListObjectsV2::parse_response(&text).expect(&text);
            let mut names: Vec<_> = page.contents.into_iter().map(|object| object.key).collect();
            assert!(names.is_sorted(), "{names:?}");
            names.extend(page.common_prefixes.into_iter().map(|common| common.prefix));
            names.sort();
            all.extend(names);
            token = page.next_continuation_token;
            if token.is_none() {
                return all;
            }
        }
    }

    /// Asks the agent's socket to open `DATASET/PATH`. Returns the file descriptor if the reply passes one, or the
    /// reply's error code.
    pub fn open(&self, key: &str, fetch: bool) -> Result<Option<File>, u64> {
        let (dataset, path) = key.split_once('/').unwrap();
        let mut request = self.with("namespace", "default").with("dataset", dataset).with("path", path).0;
        request["fetch"] = json!(fetch);
        let reply = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
            let socket = UnixSeqpacket::connect(self.field("socket").replace('@', "\0")).await.unwrap();
            wire::send(&socket, &request, None::<&File>).await.unwrap();
            wire::receive::<Value>(&socket).await.unwrap().unwrap()
        });
        reply.message["code"].as_u64().map_or(Ok(reply.file.map(File::from)), Err)
    }
}
