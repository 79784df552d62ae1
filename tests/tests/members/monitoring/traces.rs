//! One operation is one trace, from the command to the transfer. The collector answers as OTLP 1.x says under "OTLP/HTTP".

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

use fluvial_tests::bed::free_port;
use fluvial_tests::federation::{DEADLINE, Federation};
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use serde_json::Value;

/// Starts a collector that answers its first request with "busy". Returns its URL and the spans that it receives, each
/// with its `service`.
fn collector() -> (String, Arc<Mutex<Vec<Value>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let spans = Arc::<Mutex<Vec<Value>>>::default();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let received = spans.clone();
    std::thread::spawn(move || {
        for (number, stream) in listener.incoming().enumerate() {
            let mut stream = BufReader::new(stream.unwrap());
            let head: Vec<String> =
                stream.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
            assert!(
                head[0].starts_with("POST /v1/traces ") && head.iter().any(|line| line == "x-key: a b"),
                "{head:?}"
            );
            let mut body =
                vec![0; head.iter().find_map(|line| line.strip_prefix("content-length: ")).unwrap().parse().unwrap()];
            stream.read_exact(&mut body).unwrap();
            let batch = &serde_json::from_slice::<Value>(&body).unwrap()["resourceSpans"][0];
            if number > 0 {
                for mut span in batch["scopeSpans"][0]["spans"].as_array().unwrap().clone() {
                    span["service"] = batch["resource"]["attributes"][0]["value"]["stringValue"].clone();
                    received.lock().unwrap().push(span);
                }
            }
            let status = if number == 0 { "503 Service Unavailable" } else { "200 OK" };
            write!(stream.get_mut(), "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: 2\r\n\r\n{{}}")
                .unwrap();
        }
    });
    (url, spans)
}

// Spans are sent when they end, in JSON. `OTEL_EXPORTER_OTLP_TRACES_ENDPOINT`, `OTEL_EXPORTER_OTLP_HEADERS`,
// `OTEL_SERVICE_NAME`, `OTEL_SDK_DISABLED`, `HTTPS_PROXY` and `NO_PROXY` apply.
#[test]
fn an_operation_is_one_trace_from_the_command_to_the_transfer() {
    let (url, spans) = collector();
    let variables = [("OTEL_EXPORTER_OTLP_ENDPOINT", &*url), ("OTEL_EXPORTER_OTLP_HEADERS", "x-key=a%20b")];
    let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
    let mut fleet = Federation::start(1, &[]);
    fleet.hub_environment.insert(1, variables.clone());
    fleet.agent_environment.clone_from(&variables);
    fleet.stop_hub(1);
    fleet.run_hub(1);
    wait_for(DEADLINE, "the hub", || fleet.serves(1));
    for name in ["a", "b"] {
        fleet.member_arguments = vec![format!("--listen=127.0.0.1:{}", free_port())];
        fleet.add_member(name);
        fleet.api.wait_until("cluster", name, "/status/state", |state| state == "Ready");
    }
    let api = &fleet.api;
    let source = fleet.folder().join("source");
    std::fs::create_dir(&source).unwrap();
    std::fs::write(source.join("file"), tree::bytes(1, 4 << 20)).unwrap();
    api.path_storage("disk", "a", &source);
    api.path_dataset("set", &source);
    api.path_storage("archive", "b", &fleet.folder().join("archive"));
    // Limit the bandwidth, so that the stage `transfer` lasts long enough to get a span in the trace.
    let link = "{apiVersion: fluvial.io/v1alpha1, kind: Link, metadata: {name: slow}, \
                spec: {from: a, to: b, bandwidthBytesPerSecond: 1000000}}";
    api.apply(link).unwrap();
    let sync = ["sync", "set", "--to=archive", "--name=traced", "--wait"];
    let done = api.command().args(sync).envs(variables).output().unwrap();
    let trace = api.get("datamigrate", "traced").unwrap()["metadata"]["uid"].as_str().unwrap().replace('-', "");
    assert!(
        done.status.success() && String::from_utf8_lossy(&done.stderr).contains(&format!("trace {trace}")),
        "{done:?}"
    );

    let path = wait_for(DEADLINE, "the spans from the transfer up to the command", || {
        let spans = spans.lock().unwrap();
        let mut path = vec![spans.iter().find(|span| span["name"] == "transfer").ok_or_else(|| format!("{spans:?}"))?];
        while let Some(parent) = Some(&path[path.len() - 1]["parentSpanId"]).filter(|id| *id != "") {
            path.push(spans.iter().find(|span| span["spanId"] == *parent).ok_or_else(|| format!("{spans:?}"))?);
        }
        assert!(path.iter().all(|span| span["traceId"] == trace.as_str()));
        Ok::<Vec<_>, String>(
            path.iter().map(|span| format!("{} {}", span["service"], span["name"]).replace('"', "")).collect(),
        )
    });
    assert_eq!(
        path,
        ["fluvial-member transfer", "fluvial-member migrate", "fluvial-hub DataMigrate", "fluvial fluvial sync"]
    );
}
