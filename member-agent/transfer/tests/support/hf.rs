//! A Hugging Face Hub with one repository, and its content server on another port. The system tests include this file
//! too.
//!
//! It answers as the client `huggingface_hub` 2.8 expects: `list_repo_tree` in `hf_api.py`, and the redirects, error
//! codes and rate limit headers in `utils/_http.py`.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};

use fluvial_stores::access::location::Location;
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

pub const TOKEN: &str = "hf_tester_secret";
/// The size in bytes of the largest file that the Hub serves itself. Larger files are on the content server.
const MAX_IN_GIT: usize = 2000;
const PAGE: usize = 3;

/// The id and the contents of each file.
type Files = BTreeMap<String, (String, Vec<u8>)>;

#[derive(Default)]
pub struct State {
    pub is_private: bool,
    pub is_gated: bool,
    /// Whether the server acts as a plain mirror of the Hub, which serves all files itself and with ETags of its own.
    pub is_plain_mirror: bool,
    /// Whether a listing's links to further pages point to the content server's port instead of the Hub's.
    pub pages_elsewhere: bool,
    /// How many of the next requests are over the rate limit.
    pub throttled: u32,
    /// The signature that download links must have. Changing it makes all earlier links expire.
    pub signature: u32,
    /// The method and target of each request to the Hub.
    pub requests: Vec<String>,
    /// The bytes that the content server has sent.
    pub downloaded: usize,
    pub has_leaked_token: bool,
    repository: String,
    urls: [String; 2],
    revisions: BTreeMap<String, String>,
    commits: BTreeMap<String, Files>,
}

pub struct Hub {
    pub url: String,
    state: Arc<Mutex<State>>,
}

/// A status, header lines and a body.
struct Response(u16, String, Vec<u8>);

impl Hub {
    /// Starts a fake Hub with `repository`, which is `OWNER/NAME` or `datasets/OWNER/NAME`. Requests for the owner
    /// `renamed` are redirected to `org`.
    pub fn start(repository: &str) -> Self {
        let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let urls = listeners.each_ref().map(|listener| format!("http://{}", listener.local_addr().unwrap()));
        let url = urls[0].clone();
        let state = Arc::new(Mutex::new(State { repository: repository.to_owned(), urls, ..State::default() }));
        for (listener, is_hub) in listeners.into_iter().zip([true, false]) {
            let state = state.clone();
            std::thread::spawn(move || {
                for stream in listener.incoming().flatten() {
                    let state = state.clone();
                    std::thread::spawn(move || serve(&stream, &state, is_hub));
                }
            });
        }
        Self { url, state }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Points a revision to a new commit with exactly these files, and returns its hash.
    pub fn commit<'a>(&self, revision: &str, files: impl IntoIterator<Item = (&'a str, &'a [u8])>) -> String {
        let with_id = |(path, data): (&str, &[u8])| {
            let length = if data.len() > MAX_IN_GIT { 32 } else { 20 };
            let id = Sha256::digest(data)[..length].iter().map(|byte| format!("{byte:02x}")).collect();
            (path.to_owned(), (id, data.to_vec()))
        };
        let mut state = self.state();
        let sha = format!("{:040x}", state.commits.len() + 1);
        state.commits.insert(sha.clone(), files.into_iter().map(with_id).collect());
        state.revisions.extend([revision, &sha].map(|name| (name.to_owned(), sha.clone())));
        sha
    }

    /// The location `hf://{rest}` on this server, with its token.
    pub fn location(&self, rest: &str) -> Location {
        let mut location = Location::new(format!("hf://{rest}"));
        location.options.insert("endpoint".into(), self.url.clone());
        location.secrets.insert("token".into(), TOKEN.into());
        location
    }
}

fn serve(mut stream: &TcpStream, state: &Mutex<State>, is_hub: bool) -> Option<()> {
    let head: Vec<_> =
        BufReader::new(stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let header = |prefix: &str| head.iter().find_map(|line| line.strip_prefix(prefix));
    let (method, target) = head.first()?.strip_suffix(" HTTP/1.1")?.split_once(' ')?;
    let Response(status, headers, body) = {
        let mut state = state.lock().unwrap();
        state.has_leaked_token |= !is_hub && head.concat().contains(TOKEN);
        state.requests.extend(is_hub.then(|| format!("{method} {target}")));
        let response = state.answer(target, header("authorization: Bearer "), header("range: bytes="));
        state.downloaded += if is_hub { 0 } else { response.2.len() };
        response
    };
    let head = format!("HTTP/1.1 {status} X\r\n{headers}content-length: {}\r\nconnection: close\r\n\r\n", body.len());
    stream.write_all(&[head.as_bytes(), if method == "HEAD" { &[] } else { &body }].concat()).ok()
}

fn error(status: u16, code: &str) -> Response {
    Response(status, format!("x-error-code: {code}\r\n"), Vec::new())
}

fn contents(data: &[u8], etag: &str, range: Option<&str>) -> Response {
    let etag = format!("etag: \"{etag}\"\r\n");
    let size = data.len();
    let Some((from, to)) = range.and_then(|range| range.split_once('-')) else {
        return Response(200, etag, data.to_vec());
    };
    let from = from.parse().unwrap();
    let end = size.min(to.parse::<usize>().unwrap() + 1);
    if from >= size {
        return Response(416, format!("content-range: bytes */{size}\r\n"), Vec::new());
    }
    Response(206, format!("{etag}content-range: bytes {from}-{}/{size}\r\n", end - 1), data[from..end].to_vec())
}

impl State {
    fn answer(&mut self, target: &str, token: Option<&str>, range: Option<&str>) -> Response {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let blob = |id: &str| &self.commits.values().flat_map(Files::values).find(|file| file.0 == id).unwrap().1;
        if let Some(id) = path.strip_prefix("/signed/") {
            // A download link that was signed for one byte range is valid only for that range.
            let is_valid = [None, range].into_iter().any(|range| query == self.signed(range));
            return if is_valid { contents(blob(id), &"e".repeat(64), range) } else { error(403, "") };
        } else if self.throttled > 0 {
            self.throttled -= 1;
            return Response(429, "ratelimit: \"api\";r=0;t=1\r\n".to_owned(), Vec::new());
        } else if token.map_or(self.is_private, |token| token != TOKEN) {
            return error(401, "");
        } else if let Some(id) = path.strip_prefix("/api/resolve-cache/") {
            return contents(blob(id), id, range);
        } else if path.contains("/renamed/") {
            return Response(307, format!("location: {}\r\n", target.replace("/renamed/", "/org/")), Vec::new());
        }
        let kind = if self.repository.starts_with("datasets/") { "" } else { "models/" };
        let api = if path.contains("/resolve/") { String::new() } else { format!("/api/{kind}") };
        let prefix = format!("{}/{}/", api.trim_end_matches('/'), self.repository);
        let Some(rest) = path.strip_prefix(&prefix) else { return error(404, "RepoNotFound") };
        let mut parts = rest.splitn(3, '/').map(|part| percent_decode_str(part).decode_utf8().unwrap());
        let [call, revision, below] = [(); 3].map(|()| parts.next().unwrap_or_default().into_owned());
        let Some(sha) = self.revisions.get(&revision) else { return error(404, "RevisionNotFound") };
        match (call.as_str(), self.commits[sha].get(&below)) {
            ("revision", _) => {
                let gated = if self.is_gated { json!("manual") } else { json!(false) };
                Response(200, String::new(), json!({ "sha": sha, "gated": gated }).to_string().into())
            }
            ("tree", _) => self.tree(&self.commits[sha], &below, path, query),
            _ if self.is_gated && token.is_none() => error(401, "GatedRepo"),
            (_, None) => error(404, "EntryNotFound"),
            (_, Some((_, data))) if self.is_plain_mirror => contents(data, "5f-3a", range),
            (_, Some((id, data))) => self.redirect(sha, id, data.len(), range),
        }
    }

    fn signed(&self, range: Option<&str>) -> String {
        format!("signature={}&range={}", self.signature, range.unwrap_or("any"))
    }

    fn redirect(&self, sha: &str, id: &str, size: usize, range: Option<&str>) -> Response {
        let headers = format!("x-repo-commit: {sha}\r\nx-linked-etag: \"{id}\"\r\n");
        if size <= MAX_IN_GIT {
            return Response(307, format!("{headers}location: /api/resolve-cache/{id}\r\n"), b"Redirecting".into());
        }
        let link = format!("{}/signed/{id}?{}", self.urls[1], self.signed(range));
        Response(302, format!("{headers}x-linked-size: {size}\r\nlocation: {link}\r\n"), b"Found".into())
    }

    fn tree(&self, files: &Files, directory: &str, path: &str, query: &str) -> Response {
        let prefix = if directory.is_empty() { String::new() } else { format!("{directory}/") };
        let is_recursive = query.contains("recursive=true");
        let mut entries = BTreeMap::<&str, Value>::new();
        for (name, (id, data)) in files.iter().filter(|(name, _)| name.starts_with(&prefix)) {
            for (at, _) in name.match_indices('/').filter(|(at, _)| *at > prefix.len()) {
                entries.insert(&name[..at], json!({ "type": "directory", "path": name[..at], "oid": "d", "size": 0 }));
            }
            let mut entry = json!({ "type": "file", "path": name, "oid": id[..40], "size": data.len() });
            if data.len() > MAX_IN_GIT {
                entry["lfs"] = json!({ "oid": id, "size": data.len(), "pointerSize": 134 });
            }
            entries.insert(name, entry);
        }
        entries.retain(|name, _| is_recursive || !name[prefix.len()..].contains('/'));
        if entries.is_empty() {
            return error(404, "EntryNotFound");
        }
        let start = query.split_once("cursor=").map_or(0, |(_, cursor)| cursor.parse().unwrap());
        let host = &self.urls[usize::from(self.pages_elsewhere)];
        let next = start + PAGE;
        let link = format!("link: <{host}{path}?recursive={is_recursive}&cursor={next}>; rel=\"next\"\r\n");
        let page: Vec<_> = entries.values().skip(start).take(PAGE).collect();
        Response(200, if next < entries.len() { link } else { String::new() }, json!(page).to_string().into())
    }
}
