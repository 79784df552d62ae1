//! Hostile clients against a real hub: each gets an error or is disconnected, the hub's memory stays bounded, and a
//! legitimate client that keeps reconnecting is only slightly delayed.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fluvial_tests::connection::{Call, Connection, Protocol, kubeconfig_tls};
use fluvial_tests::federation::Federation;
use fluvial_tests::hostile::{
    HELLO, WellBehavedClient, connect_from, flag, frame, get, get_version, kind, open_files, padding, resident, source,
    tls_from,
};
use fluvial_tests::wait::wait_for;
use http::Method;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use rustls::ClientConfig;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

/// Maximum latency of the legitimate client. The goal is one second on a dedicated machine, but tests share two cores.
const TIMEOUT: Duration = Duration::from_secs(8);
/// Maximum memory growth of the hub.
const GROWTH: u64 = 64 << 20;
/// Timeout for any response.
const LIMIT: Duration = Duration::from_secs(60);
/// The API path where test objects are created.
const DATASETS: &str = "/apis/data.fluid.io/v1alpha1/namespaces/default/datasets";

/// A hub and its baseline resource usage.
struct Target {
    federation: Federation,
    address: String,
    tls: ClientConfig,
    before: u64,
    files: usize,
}

impl Target {
    async fn new() -> Self {
        let federation = Federation::start(1, &[]);
        let address = federation.urls[0].trim_start_matches("https://").to_owned();
        let tls = kubeconfig_tls(&federation.api.kubeconfig).unwrap();
        // Warm up, so that first-use allocations do not count as growth.
        for _ in 0..20 {
            Connection::open(&address, &tls, Protocol::Http2).await.unwrap().succeed(get("/readyz")).await.unwrap();
        }
        let process = federation.hub_process(1);
        let before = resident(process);
        let files = open_files(process);
        Self { federation, address, tls, before, files }
    }

    fn other_client(&self) -> WellBehavedClient {
        WellBehavedClient::start(&self.address, &self.federation.api.kubeconfig)
    }

    /// Asserts that memory stayed bounded, sockets were closed, and the legitimate client was served.
    async fn survives(&self, what: &str, other_client: WellBehavedClient) {
        let process = self.federation.hub_process(1);
        let grown = resident(process).saturating_sub(self.before);
        let (slowest, calls) = other_client.stop(TIMEOUT).await.unwrap_or_else(|error| panic!("{what}: {error:#}"));
        eprintln!("{what}: memory grew by {} MB, {calls} well-behaved requests, the slowest {slowest:?}", grown >> 20);
        assert!(grown <= GROWTH, "{what}: the hub's memory grew by {grown} bytes");
        // Allow for the hub's transient query and snapshot files.
        wait_for(Duration::from_secs(30), what, || {
            let open = open_files(process);
            if open <= self.files + 32 { Ok(()) } else { Err(open) }
        });
    }
}

/// Returns a TLS client configuration that has no client certificate.
fn without_certificate(target: &Target) -> ClientConfig {
    let mut roots = rustls::RootCertStore::empty();
    let config = std::fs::read_to_string(&target.federation.api.kubeconfig).unwrap();
    let config: serde_json::Value = serde_yaml_ng::from_str(&config).unwrap();
    let pem = config["clusters"][0]["cluster"]["certificate-authority-data"].as_str().unwrap();
    let pem = base64::Engine::decode(&base64::engine::general_purpose::STANDARD, pem).unwrap();
    use rustls_pki_types::pem::PemObject as _;
    for root in rustls_pki_types::CertificateDer::pem_slice_iter(&pem) {
        roots.add(root.unwrap()).unwrap();
    }
    let provider = fluvial_certs::tls::provider();
    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    config.with_root_certificates(roots).with_no_client_auth()
}

fn post(path: &str, content_type: &'static str, body: impl Into<Bytes>) -> Call {
    Call { method: Method::POST, path: path.to_owned(), content_type, body: body.into() }
}

/// A TLS ClientHello, for starting a handshake that never completes.
fn client_hello(tls: &ClientConfig) -> Vec<u8> {
    let name = "127.0.0.1".try_into().unwrap();
    let mut connection = rustls::ClientConnection::new(std::sync::Arc::new(tls.clone()), name).unwrap();
    let mut hello = Vec::new();
    connection.write_tls(&mut hello).unwrap();
    hello
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_slow_or_garbage_connections_do_not_block_others() {
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, hard, hard).unwrap();
    let target = Target::new().await;
    let other_client = target.other_client();
    let hello = client_hello(&target.tls);
    // 20 addresses keep 250 sockets each open: some idle, some sending a byte a second, some with an unfinished
    // handshake.
    let attackers: Vec<_> = (0..20_u8)
        .map(|number| {
            let address = target.address.clone();
            let hello = hello.clone();
            tokio::spawn(async move {
                let ends = Instant::now() + Duration::from_secs(12);
                let mut sockets = Vec::new();
                let mut opened = 0;
                while Instant::now() < ends {
                    sockets.retain_mut(|(socket, _): &mut (tokio::net::TcpStream, usize)| {
                        // A read of 0 bytes means that the hub closed the socket.
                        !matches!(socket.try_read(&mut [0; 4096]), Ok(0))
                    });
                    while sockets.len() < 250 {
                        let Ok(mut socket) = connect_from(source(number), &address).await else { break };
                        match opened % 3 {
                            0 => drop(socket.write_all(&hello).await),
                            1 => drop(socket.write_all(&hello[..1]).await),
                            _ => {}
                        }
                        sockets.push((socket, 1));
                        opened += 1;
                    }
                    for (index, (socket, output)) in sockets.iter_mut().enumerate() {
                        if index % 3 == 1 && *output < hello.len() {
                            let _ = socket.try_write(&hello[*output..=*output]);
                            *output += 1;
                        }
                    }
                    tokio::time::sleep(Duration::from_millis(500)).await;
                }
                // Leave the remaining sockets open until the hub times them out.
                let reaped = timeout(Duration::from_secs(30), async {
                    while !sockets.is_empty() {
                        sockets.retain_mut(|(socket, _)| {
                            matches!(socket.try_read(&mut [0; 4096]), Err(error) if error.kind() == ErrorKind::WouldBlock)
                        });
                        tokio::time::sleep(Duration::from_millis(100)).await;
                    }
                });
                (opened, reaped.await.is_ok())
            })
        })
        .collect();
    let mut opened = 0;
    for attacker in attackers {
        let (sockets, reaped) = attacker.await.unwrap();
        assert!(reaped, "stalled sockets were never closed");
        opened += sockets;
    }
    assert!(opened >= 20 * 250, "only {opened} sockets could be opened");
    target.survives("stalled sockets", other_client).await;

    let other_client = target.other_client();
    for number in 0..200_u8 {
        let mut socket = connect_from(source(number % 20), &target.address).await.unwrap();
        let garbage: Vec<u8> =
            (0..65_536_u32).map(|at| (at.wrapping_mul(2_654_435_761) >> (number % 24)) as u8).collect();
        let _ = socket.write_all(&garbage).await;
        let ended = timeout(LIMIT, async { while socket.read(&mut [0; 4096]).await.is_ok_and(|n| n > 0) {} }).await;
        assert!(ended.is_ok(), "a connection that sent garbage instead of TLS was not closed");
    }
    target.survives("garbage instead of TLS", other_client).await;
}

/// Writes the output of `next` until it ends or the hub disconnects. Returns the bytes sent, the response, and whether
/// the hub disconnected.
async fn send_until_disconnected(
    target: &Target,
    tls: &ClientConfig,
    number: u8,
    first: &[u8],
    mut next: impl FnMut(usize) -> Option<Vec<u8>> + Send,
) -> (usize, Vec<u8>, bool) {
    let stream = tls_from(source(number), &target.address, tls, Protocol::Http2).await.unwrap();
    let (mut reader, mut writer) = tokio::io::split(stream);
    let reading = tokio::spawn(async move {
        let mut output = Vec::new();
        let mut buffer = [0; 4096];
        while let Ok(count @ 1..) = reader.read(&mut buffer).await {
            // Keep only the tail, since the response may be as large as the flood.
            output.extend_from_slice(&buffer[..count]);
            let keep = output.len().saturating_sub(65_536);
            output.drain(..keep);
        }
        output
    });
    let mut sent = 0;
    let mut cut = writer.write_all(&[HELLO, first].concat()).await.is_err();
    while !cut && let Some(bytes) = next(sent) {
        let written =
            timeout(LIMIT, writer.write_all(&bytes)).await.expect("the hub should read or close the connection");
        cut = written.is_err() || reading.is_finished();
        sent += bytes.len();
    }
    let _ = writer.shutdown().await;
    let output =
        timeout(LIMIT, reading).await.expect("the hub should close a connection that the client has closed").unwrap();
    (sent, output, cut)
}

/// Builds the HTTP/2 frames of a request that is reset immediately.
fn reset_request(stream: u32) -> Vec<u8> {
    let open = frame(kind::HEADERS, flag::END_STREAM | flag::END_HEADERS, stream, &get_version());
    [open, frame(kind::RESET, 0, stream, &8_u32.to_be_bytes())].concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn floods_of_frames_are_cut_off() {
    let target = Target::new().await;
    let anonymous = without_certificate(&target);
    for (who, tls) in [("an anonymous caller", &anonymous), ("a user", &target.tls)] {
        let other_client = target.other_client();
        // Endless headers: the hub reads only 16 KiB.
        let started = frame(kind::HEADERS, flag::END_STREAM, 1, &get_version());
        let more = frame(kind::CONTINUATION, 0, 1, &padding(16_000));
        let (sent, _, cut) =
            send_until_disconnected(&target, tls, 1, &started, |sent| (sent < 64 << 20).then(|| more.clone())).await;
        assert!(cut && sent < 16 << 20, "{who}: {sent} bytes of headers were accepted");
        // A flood of empty CONTINUATION frames must get the client disconnected.
        let empty = frame(kind::CONTINUATION, 0, 1, &[]).repeat(1000);
        let (sent, _, cut) =
            send_until_disconnected(&target, tls, 2, &started, |sent| (sent < 64 << 20).then(|| empty.clone())).await;
        assert!(cut && sent < 16 << 20, "{who}: {sent} bytes of empty frames were accepted");
        // Open many streams and reset each immediately (the rapid reset attack, CVE-2023-44487).
        let mut streams = (0..40_000_u32).map(|number| 1 + 2 * number);
        let resets = |_| {
            let some: Vec<u8> = streams.by_ref().take(20).flat_map(reset_request).collect();
            (!some.is_empty()).then_some(some)
        };
        let (sent, _, cut) = send_until_disconnected(&target, tls, 3, &[], resets).await;
        eprintln!("{who}: {sent} bytes of resets, disconnected: {cut}");
        // Frames that need a reply are unlimited as long as the client reads the replies.
        for flood in [frame(kind::PING, 0, 0, &[7; 8]), frame(kind::SETTINGS, 0, 0, &[])] {
            let many = flood.repeat(1000);
            send_until_disconnected(&target, tls, 4, &[], |sent| (sent < 4 << 20).then(|| many.clone())).await;
        }
        target.survives(&format!("frames of {who}"), other_client).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ping_flood_without_reading_hits_backpressure() {
    let target = Target::new().await;
    let other_client = target.other_client();
    let mut stream = tls_from(source(1), &target.address, &target.tls, Protocol::Http2).await.unwrap();
    stream.write_all(HELLO).await.unwrap();
    let many = frame(kind::PING, 0, 0, &[7; 8]).repeat(1000);
    let mut sent = 0;
    // The hub stops reading when it cannot write, so the client blocks only itself.
    while sent < 64 << 20
        && let Ok(Ok(())) = timeout(Duration::from_secs(2), stream.write_all(&many)).await
    {
        sent += many.len();
    }
    assert!(sent < 64 << 20, "the hub keeps accepting pings whose replies are never read");
    target.survives("a ping flood with unread replies", other_client).await;
}

/// The status line of an answer over HTTP/1, whatever was sent.
async fn http1(target: &Target, tls: &ClientConfig, request: &[u8]) -> String {
    let mut stream = tls_from(source(1), &target.address, tls, Protocol::Http1).await.unwrap();
    let _ = stream.write_all(request).await;
    let mut output = vec![0; 4096];
    let count = timeout(LIMIT, stream.read(&mut output)).await.expect("an answer").unwrap_or_default();
    String::from_utf8_lossy(&output[..count]).lines().next().unwrap_or_default().to_owned()
}

// A body may have 120 levels of nesting. A JSON patch may have 10,000 operations, whose copies add at most 3 MiB. A
// response that is not read is given up after 30 s.
#[tokio::test(flavor = "multi_thread")]
async fn oversized_overnested_or_slow_requests_get_specific_errors() {
    let target = Target::new().await;
    let other_client = target.other_client();
    let tls = &target.tls;

    // Oversized request headers are refused with status 431.
    let head = |headers: &str| format!("GET /version HTTP/1.1\r\nhost: hub\r\n{headers}\r\n").into_bytes();
    let large = http1(&target, tls, &head(&format!("x: {}\r\n", "a".repeat(100_000)))).await;
    assert!(large.contains(" 431 "), "{large}");
    let many = http1(&target, tls, &head(&"a: b\r\n".repeat(10_000))).await;
    assert!(many.contains(" 431 "), "{many}");
    let mut slow = tls_from(source(2), &target.address, tls, Protocol::Http1).await.unwrap();
    let slow_head = tokio::spawn(async move {
        // Send a request's headers at one byte a second, until the hub closes the connection.
        let started = Instant::now();
        for byte in b"GET /version HTTP/1.1\r\nx: ".iter().chain(std::iter::repeat(&b'a')) {
            let over = slow.write_all(&[*byte]).await.is_err();
            let output = timeout(Duration::from_secs(1), slow.read(&mut [0; 1024])).await;
            if over || output.is_ok_and(|read| !read.is_ok_and(|count| count > 0)) {
                return started.elapsed();
            }
            assert!(started.elapsed() < LIMIT, "a client that sends one byte per second is never disconnected");
        }
        unreachable!("the loop never ends")
    });

    // Send invalid request bodies. Each error must name its cause.
    let mut connection = Connection::open(&target.address, tls, Protocol::Http2).await.unwrap();
    let aliases =
        (1..30).map(|n| format!("a{n}: &a{n} [{}]\n", vec![format!("*a{}", n - 1); 9].join(","))).collect::<String>();
    let cases = [
        ("4 MiB", "application/json", format!("{{\"a\":\"{}\"}}", "a".repeat(4 << 20)), 413),
        ("deep JSON", "application/json", "[".repeat(1 << 20), 400),
        ("deep objects", "application/json", "{\"a\":".repeat(200_000), 400),
        ("deep YAML", "application/yaml", "[".repeat(1_000_000), 400),
        ("nested YAML aliases", "application/yaml", format!("a0: &a0 [x]\n{aliases}"), 400),
        ("a million nulls", "application/json", format!("[{}0]", "0,".repeat(600_000)), 400),
        ("no JSON", "application/json", "\u{fffd}".to_owned(), 400),
        ("a query of 1 MiB", "application/json", format!("{{\"sql\":\"SELECT {}1\"}}", "1+".repeat(1 << 19)), 422),
    ];
    for (what, content_type, body, expected) in cases {
        let path = if what.starts_with("a query") { "/apis/fluvial.io/v1alpha1/query" } else { DATASETS };
        let reply = connection.call(post(path, content_type, body)).await;
        let reply = match reply {
            Ok(reply) => reply,
            // The hub may reject an oversized body while it is still being sent, which breaks the connection.
            Err(error) => {
                assert_eq!(expected, 413, "{what}: {error:#}");
                connection = Connection::open(&target.address, tls, Protocol::Http2).await.unwrap();
                continue;
            }
        };
        let output = String::from_utf8_lossy(&reply.body[..reply.body.len().min(300)]).into_owned();
        assert_eq!(reply.status.as_u16(), expected, "{what}: {output}");
        assert!(output.contains("\"kind\":\"Status\""), "{what}: {output}");
    }

    // Send malformed gRPC messages to the join service.
    for body in [&b"\0\xff\xff\xff\xff"[..], b"garbage", b"\x01\0\0\0\x01x"] {
        let call = post("/fluvial.v1.JoinService/Join", "application/grpc", Bytes::copy_from_slice(body));
        let reply = connection.call(call).await.unwrap();
        assert!(reply.grpc.is_some_and(|code| code != "0"), "{body:?}");
    }

    // An endless request body is refused with status 413, and one that stalls with status 408.
    let endless = format!("POST {DATASETS} HTTP/1.1\r\nhost: hub\r\ncontent-type: application/json\r\n");
    let chunk = format!("{:x}\r\n{}\r\n", 65_536, " ".repeat(65_536));
    let unending = format!("{endless}transfer-encoding: chunked\r\n\r\n{}", chunk.repeat(100));
    let output = http1(&target, tls, unending.as_bytes()).await;
    assert!(output.contains(" 413 "), "{output}");
    let output = http1(&target, tls, format!("{endless}content-length: 100\r\n\r\n{{").as_bytes()).await;
    assert!(output.contains(" 408 "), "{output}");

    assert!(slow_head.await.unwrap() < Duration::from_secs(30));
    target.survives("large, deep and slow requests", other_client).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_bodies_queue_for_a_permit() {
    let target = Target::new().await;
    let other_client = target.other_client();
    // Send 32 bodies of 600 KB concurrently. Each grows to ten megabytes when it is parsed.
    let body = Bytes::from(format!("{{\"spec\":[{}0]}}", "[],".repeat(200_000)));
    let senders: Vec<_> = (0..32)
        .map(|_| {
            let address = target.address.clone();
            let tls = target.tls.clone();
            let body = body.clone();
            tokio::spawn(async move {
                let mut connection = Connection::open(&address, &tls, Protocol::Http2).await.unwrap();
                // Requests that queue too long are told to retry.
                connection.call(post(DATASETS, "application/json", body)).await.map(|reply| reply.status.as_u16())
            })
        })
        .collect();
    let process = target.federation.hub_process(1);
    let mut max = 0;
    let mut answers = Vec::new();
    for sender in senders {
        while !sender.is_finished() {
            max = max.max(resident(process));
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        answers.extend(sender.await.unwrap());
    }
    let (slowest, _) = other_client.stop(TIMEOUT).await.unwrap();
    eprintln!(
        "large bodies: memory grew by at most {} MB, the slowest well-behaved request {slowest:?}",
        (max - target.before) >> 20
    );
    assert!(max - target.before < 150 << 20, "the hub's memory grew by {} MB", (max - target.before) >> 20);
    assert!(answers.iter().all(|code| matches!(code, 400 | 422 | 429)), "{answers:?}");
    assert!(answers.len() >= 16 && answers.iter().any(|code| *code != 429), "{answers:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_watches_and_queries_are_limited() {
    let target = Target::new().await;
    let other_client = target.other_client();
    let watch = || get(&format!("{DATASETS}?watch=true&timeoutSeconds=600"));
    let mut open = Vec::new();
    let mut refused = 0;
    let mut connections = Vec::new();
    for _ in 0..16 {
        let mut connection = Connection::open(&target.address, &target.tls, Protocol::Http2).await.unwrap();
        for _ in 0..128 {
            let answer = connection.begin(watch()).await.unwrap();
            match answer.status().as_u16() {
                200 => open.push(answer),
                429 => refused += 1,
                other => panic!("{other}"),
            }
        }
        connections.push(connection);
    }
    eprintln!("{} watches are open, {refused} were refused", open.len());
    assert!(open.len() >= 500 && refused >= 500, "{} watches, {refused} refused", open.len());
    target.federation.api.kubectl(&["create", "namespace", "busy"]).unwrap();
    drop((open, connections));
    // The closed watches no longer count towards the limit, so a new watch is eventually accepted.
    let mut connection = Connection::open(&target.address, &target.tls, Protocol::Http2).await.unwrap();
    let ends = Instant::now() + LIMIT;
    while connection.begin(watch()).await.unwrap().status().as_u16() != 200 {
        assert!(Instant::now() < ends, "abandoned watches still count against the limit");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    // Send 24 endless SQL queries concurrently. The hub must abort or refuse each of them.
    let series = "WITH RECURSIVE n(x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n) SELECT count(*) FROM n";
    let question = serde_json::json!({ "sql": series }).to_string();
    let askers: Vec<_> = (0..24)
        .map(|_| {
            let address = target.address.clone();
            let tls = target.tls.clone();
            let question = question.clone();
            tokio::spawn(async move {
                let mut connection = Connection::open(&address, &tls, Protocol::Http2).await.unwrap();
                let call = post("/apis/fluvial.io/v1alpha1/query", "application/json", question);
                connection.call(call).await.unwrap().status.as_u16()
            })
        })
        .collect();
    let mut answers = Vec::new();
    for asker in askers {
        answers.push(asker.await.unwrap());
    }
    assert!(answers.contains(&422) && answers.iter().all(|code| matches!(code, 422 | 429)), "{answers:?}");
    target.survives("watches and queries", other_client).await;
    assert_eq!(target.federation.api.query("SELECT 1 AS one").unwrap()[0]["one"], 1);
}
