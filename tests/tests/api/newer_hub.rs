//! The command line against a hub of a later release, whose objects have states that do not exist yet.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

use fluvial_tests::federation::Api;
use serde_json::{Value, json};

use crate::copies::sync::run;

fn answer(path: &str) -> Option<Value> {
    let time = "2026-01-01T00:00:00Z";
    let object =
        |name: &str, status: Value| json!({ "metadata": { "name": name, "namespace": "default" }, "status": status });
    let version = json!({ "number": 1, "root": "r", "time": time, "cause": "teleport" });
    let (_, rest) = path.rsplit_once("/v1alpha1/").unwrap_or(("", path));
    Some(match rest.trim_start_matches("namespaces/default/") {
        "/version" => json!({ "gitVersion": "v1.99.0+fluvial" }),
        "datasets/d" => {
            let home = json!({
                "storage": "s", "cluster": "a", "uri": "file:///s", "root": "r", "bytes": 1, "files": 1,
                "state": "Frozen", "verifiedTime": time,
            });
            object("d", json!({ "phase": "Archived", "homes": [home], "versions": [version] }))
        }
        "datasets/d/versions" => json!({ "items": [version] }),
        "datasetmounts" => json!({ "items": [{ "spec": { "dataset": "d" }, "status": { "phase": "Suspended" } }] }),
        "datamigrates/m" => {
            let progress = json!({ "bottleneck": "moon" });
            object("m", json!({ "phase": "Expired", "reason": "TooLate", "finishedTime": time, "progress": progress }))
        }
        "dataloads/l" => object("l", json!({ "phase": "Warming" })),
        "dataflows/f" => object("f", json!({ "phase": "Draining", "steps": [{ "name": "s", "phase": "Deferred" }] })),
        "clusters" => json!({ "items": [object("a", json!({ "state": "Hibernating", "nodes": [{ "node": "n" }] }))] }),
        _ => return None,
    })
}

/// Serves [`answer`] until the tests end, and returns its address.
fn serve() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let head: Vec<String> =
                BufReader::new(&stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
            let path = head.first().and_then(|line| line.split([' ', '?']).nth(1)).unwrap_or_default();
            let missing = json!({ "kind": "Status", "status": "Failure", "reason": "NotFound", "code": 404 });
            let (code, body) = answer(path).map_or((404, missing.to_string()), |body| (200, body.to_string()));
            let length = body.len();
            let _ = write!(stream, "HTTP/1.1 {code} \r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}");
        }
    });
    address
}

#[test]
fn unknown_states_are_shown_and_fail_no_command() {
    let folder = tempfile::tempdir().unwrap();
    let api = &Api { kubeconfig: folder.path().join("kubeconfig") };
    let kubeconfig = json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "c",
        "clusters": [{ "name": "c", "cluster": { "server": serve() } }],
        "users": [{ "name": "c", "user": {} }],
        "contexts": [{ "name": "c", "context": { "cluster": "c", "user": "c" } }],
    });
    std::fs::write(&api.kubeconfig, kubeconfig.to_string()).unwrap();

    run(api, "dataset versions d", 0, "teleport");
    run(api, "dataset versions d -o json", 0, "\"teleport\"");
    assert!(
        run(api, "flow get f", 0, "Draining: ").lines().any(|row| row.starts_with("s ") && row.contains("Deferred"))
    );
    assert!(run(api, "node list", 0, "").lines().any(|row| row.starts_with("n ") && row.contains("Hibernating")));
    // The refusals show that the command could read the dataset and its mounts.
    run(api, "dataset rename d e", 1, "it is mounted");
    run(api, "dataset rename d e", 1, "dataset d: status.phase is Archived, which this release does not know");
    run(api, "op wait m", 1, "operation \"m\" is Expired: TooLate");
    run(api, "op wait l --timeout 1s", 1, "it has not ended");
}
