//! Hubs and clients with different protocol numbers.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Shutdown, TcpListener};
use std::process::Command;
use std::sync::mpsc;

use fluvial_base::compatibility::{HEADER, PROTOCOL};
use fluvial_tests::federation::{Api, Federation};

// A hub and a command or SDK with different protocol numbers refuse each other, and say which to upgrade. Clients that
// state no number, such as kubectl, are served, and so are health probes.
#[test]
fn a_hub_refuses_only_fluvial_clients_with_another_number() {
    let fleet = Federation::start(1, &[]);
    let ask = |path: &str, headers: &[&str]| {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--include", "--insecure", "--noproxy", "*"]);
        curl.args(headers.iter().flat_map(|header| ["--header", *header])).arg(format!("{}{path}", fleet.urls[0]));
        let answer = String::from_utf8(curl.output().unwrap().stdout).unwrap();
        assert!(answer.contains(&format!("{HEADER}: {PROTOCOL}")), "{answer}");
        answer
    };
    let newer = format!("{HEADER}: {}", PROTOCOL + 1);
    assert!(ask("/apis", &[&newer]).contains(": upgrade the hub"));
    assert!(ask("/apis", &["User-Agent: fluvial-python/0.6.0"]).contains(": upgrade this client"));
    assert!(ask("/apis", &["User-Agent:", "fluvial-hubs: ?"]).contains(": upgrade this client"));
    assert!(!ask("/apis", &[]).contains("ProtocolMismatch"));
    assert!(ask("/version", &[&newer]).contains("+fluvial"));
    assert!(!ask("/readyz", &[&newer]).contains("ProtocolMismatch"));
}

/// Starts a stand-in for a hub that answers every request with `head` and a hub's version. Returns its URL and the
/// request lines.
fn stand_in(head: String) -> (String, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (sender, requests) = mpsc::channel();
    std::thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let mut line = String::new();
            BufReader::new(&client).read_line(&mut line).unwrap();
            let _ = sender.send(line);
            let _ = write!(client, "HTTP/1.1 {head}\r\nconnection: close\r\n\r\n{{\"gitVersion\":\"v1.0.0+fluvial\"}}");
            let _ = client.shutdown(Shutdown::Write);
            // Closing with unread input would reset the connection, and could discard the answer.
            let _ = std::io::copy(&mut client, &mut std::io::sink());
        }
    });
    (url, requests)
}

// A hub and a command or SDK with different protocol numbers refuse each other, and say which to upgrade. The client
// first tries its other hubs, and `status --wait` waits.
#[test]
fn a_command_writes_only_to_a_hub_with_its_number() {
    let fleet = Federation::start(1, &[]);
    let settings = std::fs::read_to_string(&fleet.api.kubeconfig).unwrap();
    let api = Api { kubeconfig: fleet.folder().join("stand-in.kubeconfig") };
    for (head, expected) in [
        ("200 OK".to_owned(), ": upgrade the hub at http://"),
        (format!("200 OK\r\n{HEADER}: {}", PROTOCOL + 1), ": upgrade this command"),
        ("502 Bad Gateway".to_owned(), "answered 502"),
    ] {
        let (url, requests) = stand_in(head);
        std::fs::write(&api.kubeconfig, settings.replace(&fleet.urls[0], &url)).unwrap();
        let error = api.fluvial(&["namespace", "create", "team"]).unwrap_err();
        assert!(error.contains(expected), "{error}");
        assert!(requests.try_iter().all(|line| line.starts_with("GET /version ")));
    }

    // `status --wait` waits for an upgrade, and any command goes on to a hub that has had it.
    let (url, _requests) = stand_in("200 OK".to_owned());
    let settings = settings.replace(&fleet.urls[0], &url);
    std::fs::write(&api.kubeconfig, &settings).unwrap();
    let error = api.fluvial(&["status", "--wait", "--timeout", "1s"]).unwrap_err();
    assert!(error.contains("after 1s: the hub at"), "{error}");
    let mut settings: serde_json::Value = serde_yaml_ng::from_str(&settings).unwrap();
    settings["clusters"][0]["cluster"]["extensions"] =
        serde_json::json!([{ "name": "fluvial.io/hubs", "extension": { "servers": fleet.urls } }]);
    std::fs::write(&api.kubeconfig, settings.to_string()).unwrap();
    api.fluvial(&["namespace", "create", "team"]).unwrap();
}
