//! A proxy in front of a store that records requests and alters them according to a rule.
//!
//! One request per connection. Bodies are read in full, so an injected response never cuts a request short.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// A request without its body.
pub struct ProxiedRequest {
    pub method: String,
    /// The path and query.
    pub target: String,
    pub head: String,
}

impl ProxiedRequest {
    /// Whether it is about an object, not about the bucket.
    pub fn object(&self) -> bool {
        self.target.split('?').next().unwrap().trim_matches('/').contains('/')
    }

    /// Whether it uploads a part or a block with data of a file.
    pub fn is_part(&self) -> bool {
        let is_block =
            self.target.contains("blockid=") && self.value("content-length").is_some_and(|bytes| bytes != "1");
        is_block || self.target.contains("partNumber=")
    }

    /// Whether it reads the contents of an object.
    pub fn is_download(&self) -> bool {
        let is_plain = !self.target.contains('?') && !self.target.starts_with("/storage/v1/");
        self.method == "GET" && self.object() && (is_plain || self.target.contains("alt=media"))
    }

    pub fn has(&self, header: &str) -> bool {
        self.head.to_ascii_lowercase().lines().any(|line| line.starts_with(&format!("{header}:")))
    }

    pub fn value(&self, header: &str) -> Option<String> {
        let line = self.head.lines().find(|line| line.to_ascii_lowercase().starts_with(&format!("{header}:")))?;
        Some(line.split_once(':')?.1.trim().to_owned())
    }
}

/// Rewrites or drops a response header line.
pub type Edit = Box<dyn Fn(&str) -> Option<String>>;

/// What is done with a request.
pub enum Act {
    Pass,
    /// Corrupts one byte of the request body.
    DamageRequest,
    /// Replaces the request's path and query.
    Ask(String),
    /// Replaces the first string in the request body with the second, of equal length.
    Swap(&'static str, &'static str),
    /// Rewrites the response header lines, dropping those mapped to `None`.
    EditAnswer(Edit),
    /// Forwards the request but drops the response.
    Lose,
    /// Closes the connection after this many bytes of the response's body.
    Truncate(u64),
    /// Forwards the request, and answers 200 with this body.
    ReplaceAnswer(String),
    /// Responds with this status and headers, without contacting the store.
    Answer(String),
    /// Answered with this status and body, without asking the store.
    Reply(u16, String),
}

pub struct Proxy {
    pub port: u16,
    pub asked: Arc<Mutex<Vec<String>>>,
}

impl Proxy {
    pub fn start(store: u16, rule: impl Fn(&ProxiedRequest) -> Act + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let asked = Arc::new(Mutex::new(Vec::new()));
        let given = asked.clone();
        let rule = Arc::new(rule);
        // The listener thread is never joined. It ends when the test process exits.
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let asked = given.clone();
                let rule = rule.clone();
                std::thread::spawn(move || pass(client, store, &asked, &*rule));
            }
        });
        Self { port, asked }
    }

    /// Counts the requests for objects that had this HTTP method. An empty `method` counts all of them.
    pub fn count(&self, method: &str) -> usize {
        self.asked.lock().unwrap().iter().filter(|line| line.starts_with(method)).count()
    }

    /// Waits until all forwarded requests have finished, including abandoned ones.
    #[track_caller]
    pub fn settled(&self) {
        let deadline = Instant::now() + Duration::from_secs(60);
        // References are held by each in-flight request, the listener and `self`.
        while Arc::strong_count(&self.asked) > 2 {
            assert!(Instant::now() < deadline, "requests are still in flight after a minute");
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}

fn head(stream: &mut TcpStream) -> Option<(String, Vec<u8>)> {
    let mut bytes = Vec::new();
    let mut buffer = [0; 16 << 10];
    loop {
        if let Some(end) = bytes.windows(4).position(|four| four == b"\r\n\r\n") {
            let rest = bytes.split_off(end + 4);
            return Some((String::from_utf8_lossy(&bytes).into_owned(), rest));
        }
        let read = stream.read(&mut buffer).ok().filter(|read| *read > 0)?;
        bytes.extend_from_slice(&buffer[..read]);
    }
}

fn pass(
    mut client: TcpStream,
    store: u16,
    seen: &Mutex<Vec<String>>,
    rule: &dyn Fn(&ProxiedRequest) -> Act,
) -> Option<()> {
    client.set_read_timeout(Some(Duration::from_secs(60))).ok()?;
    let (head_text, mut body) = head(&mut client)?;
    let mut words = head_text.split(' ').map(str::to_owned);
    let asked = ProxiedRequest { method: words.next()?, target: words.next()?, head: head_text };
    let length: usize = asked.value("content-length").and_then(|length| length.parse().ok()).unwrap_or(0);
    let mut rest = vec![0; length.saturating_sub(body.len())];
    client.read_exact(&mut rest).ok()?;
    body.extend(rest);
    if asked.object() {
        seen.lock().unwrap().push(format!("{} {}", asked.method, asked.target));
    }
    let act = rule(&asked);
    match &act {
        Act::Answer(answer) => {
            let text = format!("HTTP/1.1 {answer}\r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
            return client.write_all(text.as_bytes()).ok();
        }
        Act::Reply(status, body) => {
            let text =
                format!("HTTP/1.1 {status} Reply\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            return client.write_all(text.as_bytes()).ok();
        }
        Act::DamageRequest => *body.last_mut()? ^= 1,
        Act::Swap(from, to) => {
            let at = body.windows(from.len()).position(|word| word == from.as_bytes())?;
            body[at..at + from.len()].copy_from_slice(to.as_bytes());
        }
        _ => {}
    }
    let mut upstream = TcpStream::connect(("127.0.0.1", store)).ok()?;
    let mut once = asked.head.replacen("\r\n\r\n", "\r\nconnection: close\r\n\r\n", 1);
    if let Act::Ask(other) = &act {
        once = once.replacen(&asked.target, other, 1);
    }
    upstream.write_all(once.as_bytes()).ok()?;
    upstream.write_all(&body).ok()?;
    let (answer, first) = head(&mut upstream)?;
    if matches!(act, Act::Lose) {
        return None;
    }
    let answer = match &act {
        Act::ReplaceAnswer(body) => {
            std::io::copy(&mut upstream, &mut std::io::sink()).ok()?;
            let text = format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            return client.write_all(text.as_bytes()).ok();
        }
        Act::EditAnswer(edit) => {
            let lines: Vec<_> = answer.trim_end().split("\r\n").filter_map(edit).collect();
            format!("{}\r\n\r\n", lines.join("\r\n"))
        }
        _ => answer,
    };
    client.write_all(answer.as_bytes()).ok()?;
    let most = if let Act::Truncate(length) = act { length } else { u64::MAX };
    std::io::copy(&mut first.as_slice().chain(upstream).take(most), &mut client).ok().map(drop)
}
