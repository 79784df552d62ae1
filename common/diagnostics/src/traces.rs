//! OpenTelemetry traces of operations, sent as OTLP over HTTP with JSON and configured by the standard variables.
//!
//! An operation's uid is its trace id, and also determines the ids of the command's span and the operation's span.
//! Commands, hubs and agents therefore pass no trace context, and a trace survives restarts and elections.
//!
//! Invariants: no work waits for the collector; spans beyond the queue's bound are dropped.

use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::helpers::proxy::{self, Proxies};
use fluvial_base::reporting::causes::chain;
use jiff::Timestamp;
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName};
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};

/// The annotation in which a tracing command records when it created the operation. The operation's span then becomes a
/// child of the command's span.
pub const TRACED_SINCE: &str = "fluvial.io/traced-since";

const QUEUE: usize = 2048;
const BATCH: usize = 256;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_DELAYS: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(5)];
/// How long an exiting process waits for the collector.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

enum Message {
    Span(Value),
    Flush(oneshot::Sender<()>),
}

static SPANS: OnceLock<mpsc::Sender<Message>> = OnceLock::new();
/// The operations that this command has created.
static CREATED: Mutex<Vec<Trace>> = Mutex::new(Vec::new());

/// The trace of one operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Trace(u128);

impl Trace {
    /// The trace of the operation with this uid. Returns `None` if tracing is off or `uid` is not a UUID.
    pub fn of(uid: &str) -> Option<Self> {
        if !is_enabled() {
            return None;
        }
        let digits = uid.replace('-', "");
        if digits.len() != 32 {
            return None;
        }
        u128::from_str_radix(&digits, 16).ok().map(Self)
    }

    /// The id of the command's span: the lower half of the trace id.
    pub const fn command_span(self) -> u64 {
        self.0 as u64
    }

    /// The id of the operation's span: the upper half of the trace id.
    pub const fn operation_span(self) -> u64 {
        (self.0 >> 64) as u64
    }

    /// Starts a span as a child of the operation's span.
    pub fn span(self, name: &str) -> Span {
        let id = rand::random();
        let parent = Some(self.operation_span());
        Span { trace: self, id, parent, name: name.to_owned(), start: Timestamp::now(), attributes: Vec::new() }
    }

    /// Records that this command has created the operation, so that `finish` adds the command's span to its trace. Also
    /// prints the trace id.
    pub fn created(self) {
        eprintln!("trace {:032x}", self.0);
        CREATED.locked().push(self);
    }
}

/// A span that has not ended.
#[derive(Debug, Clone)]
pub struct Span {
    pub trace: Trace,
    pub id: u64,
    pub parent: Option<u64>,
    pub name: String,
    pub start: Timestamp,
    pub attributes: Vec<(&'static str, Value)>,
}

impl Span {
    /// Ends the span and queues it for the collector. The span is dropped if the queue is full.
    pub fn end(self, end: Timestamp, error: Option<&str>) {
        let span = json!({
            "traceId": format!("{:032x}", self.trace.0),
            "spanId": format!("{:016x}", self.id),
            "parentSpanId": self.parent.map(|id| format!("{id:016x}")).unwrap_or_default(),
            "name": self.name,
            "kind": 1, // SPAN_KIND_INTERNAL
            "startTimeUnixNano": self.start.as_nanosecond().to_string(),
            "endTimeUnixNano": end.max(self.start).as_nanosecond().to_string(),
            "attributes": self.attributes.iter().map(|(key, value)| attribute(key, value)).collect::<Vec<_>>(),
            // Code 2 is STATUS_CODE_ERROR.
            "status": error.map_or_else(|| json!({}), |message| json!({ "code": 2, "message": message })),
        });
        if let Some(spans) = SPANS.get() {
            let _ = spans.try_send(Message::Span(span));
        }
    }
}

/// Encodes a number or a string as an OTLP attribute.
fn attribute(key: &str, value: &Value) -> Value {
    let value = match value {
        Value::Number(number) => json!({ "intValue": number.to_string() }),
        text => json!({ "stringValue": text }),
    };
    json!({ "key": key, "value": value })
}

pub fn is_enabled() -> bool {
    SPANS.get().is_some()
}

/// Starts the background task that exports spans under the name `service`. Does nothing unless the `OTEL_*` variables
/// name a collector.
///
/// # Errors
/// If a variable cannot be used. The message has none of their values, which may be secret.
pub fn start(service: &str) -> Result<(), String> {
    let variable = |name: &str| std::env::var(format!("OTEL_{name}")).ok().filter(|value| !value.is_empty());
    // As OpenTelemetry specifies, a variable for traces overrides the general one, and only the general endpoint gets a
    // path appended.
    let setting =
        |name| variable(&format!("EXPORTER_OTLP_TRACES_{name}")).or_else(|| variable(&format!("EXPORTER_OTLP_{name}")));
    let with_traces_path = |base: String| format!("{}/v1/traces", base.trim_end_matches('/'));
    let url =
        variable("EXPORTER_OTLP_TRACES_ENDPOINT").or_else(|| variable("EXPORTER_OTLP_ENDPOINT").map(with_traces_path));
    let is_off = variable("SDK_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true"))
        || variable("TRACES_EXPORTER").is_some_and(|value| value == "none");
    if is_off {
        return Ok(());
    }
    let Some(url) = url else { return Ok(()) };
    if setting("PROTOCOL").is_some_and(|protocol| protocol == "grpc") {
        return Err("OTEL_EXPORTER_OTLP_PROTOCOL is grpc: use the collector's HTTP port, usually 4318".to_owned());
    }
    let url = reqwest::Url::parse(&url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let url = url.ok_or("OTEL_EXPORTER_OTLP_ENDPOINT must begin with http:// or https://")?;

    let client = collector_client(&url, setting("HEADERS").as_deref())?;

    // Describe this process, and start the exporter.
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let service = variable("SERVICE_NAME").unwrap_or_else(|| service.to_owned());
    let resource =
        [("service.name", &*service), ("service.version", env!("CARGO_PKG_VERSION")), ("host.name", host.trim())];
    let resource = json!({ "attributes": resource.map(|(key, value)| attribute(key, &json!(value))) });
    let (spans, queue) = mpsc::channel(QUEUE);
    // A process has one exporter, so a second call starts nothing.
    if SPANS.set(spans).is_ok() {
        tokio::spawn(export(client.post(url).header(CONTENT_TYPE, "application/json"), resource, queue));
    }
    Ok(())
}

/// Builds the HTTP client for the collector at `url`. `header_list` holds `NAME=VALUE` pairs, separated by commas.
fn collector_client(url: &reqwest::Url, header_list: Option<&str>) -> Result<reqwest::Client, String> {
    let parse_header = |pair: &str| {
        let (name, value) = pair.split_once('=')?;
        let value = percent_encoding::percent_decode_str(value.trim()).decode_utf8().ok()?;
        Some((name.trim().parse::<HeaderName>().ok()?, value.parse().ok()?))
    };
    let headers: Option<HeaderMap> =
        header_list.into_iter().flat_map(|list| list.split(',')).map(parse_header).collect();
    let headers = headers.ok_or("OTEL_EXPORTER_OTLP_HEADERS must be NAME=VALUE, separated by commas")?;
    let client = reqwest::Client::builder().default_headers(headers).timeout(REQUEST_TIMEOUT);
    let proxies = Proxies::read(std::env::var);
    let client = client.proxy(reqwest::Proxy::custom(move |url| {
        proxies.for_request(url.scheme(), url.host_str()?, url.port_or_known_default()?)
    }));
    let client = if proxy::is_bypassed(url.scheme(), url.host_str()) { client.no_proxy() } else { client };
    client.redirect(reqwest::redirect::Policy::none()).build().map_err(|error| chain(&error))
}

/// Ends the command's span in the trace of each operation that it has created, and sends what is queued.
pub async fn finish(command: &str, start: Timestamp, error: Option<&str>) {
    let created = std::mem::take(&mut *CREATED.locked());
    for trace in created {
        Span { id: trace.command_span(), parent: None, start, ..trace.span(command) }.end(Timestamp::now(), error);
    }
    let Some(spans) = SPANS.get() else { return };
    let (done, flushed) = oneshot::channel();
    if spans.try_send(Message::Flush(done)).is_ok() && tokio::time::timeout(FLUSH_TIMEOUT, flushed).await.is_err() {
        tracing::warn!("the trace collector did not take the last spans within {FLUSH_TIMEOUT:?}");
    }
}

/// Sends the queued spans to the collector in batches, and acknowledges each flush after the spans before it. Only the
/// first of consecutive failures is logged.
async fn export(request: reqwest::RequestBuilder, resource: Value, mut queue: mpsc::Receiver<Message>) {
    let mut messages = Vec::new();
    let mut is_failing = false;
    while queue.recv_many(&mut messages, BATCH).await > 0 {
        let mut spans = Vec::new();
        let mut flush_waiters = Vec::new();
        for message in messages.drain(..) {
            match message {
                Message::Span(span) => spans.push(span),
                Message::Flush(waiter) => flush_waiters.push(waiter),
            }
        }
        if !spans.is_empty() {
            let scopes = json!([{ "scope": { "name": "fluvial" }, "spans": spans }]);
            let body = json!({ "resourceSpans": [{ "resource": resource, "scopeSpans": scopes }] });
            let outcome = send(&request, &body.to_string()).await;
            if let Err(why) = &outcome
                && !is_failing
            {
                tracing::warn!(why, "spans are dropped until the trace collector takes them again");
            }
            is_failing = outcome.is_err();
        }
        for waiter in flush_waiters {
            let _ = waiter.send(());
        }
    }
}

/// Sends spans to the collector, and retries the failures that the OTLP specification calls retryable.
async fn send(request: &reqwest::RequestBuilder, body: &str) -> Result<(), String> {
    let mut delays = RETRY_DELAYS.iter();
    loop {
        let request = request.try_clone().ok_or("the request cannot be repeated")?;
        let (why, is_retryable) = match request.body(body.to_owned()).send().await.map(|response| response.status()) {
            Ok(status) if status.is_success() => return Ok(()),
            Ok(status) => (format!("it answered {status}"), matches!(status.as_u16(), 429 | 502..=504)),
            Err(error) => (chain(&error.without_url()), true),
        };
        match delays.next() {
            Some(delay) if is_retryable => tokio::time::sleep(*delay).await,
            _ => return Err(why),
        }
    }
}
