//! Commands and agents choose a proxy as `kubectl` does. The servers listen on a test network's address, because
//! connections to loopback addresses never use a proxy.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, channel};

use fluvial_tests::federation::{Api, DEADLINE, Federation, stdout_of};
use fluvial_tests::machines::network::Network;
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::steps::s3_options;
use serde_json::Value;

/// Starts a proxy on loopback that records the head of each request, and tunnels only to `hub`. Returns its URL, which
/// has a password, and the heads.
fn recording_proxy(hub: &str) -> (String, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://ann:secret@{}", listener.local_addr().unwrap());
    let hub = hub.trim_start_matches("https://").to_owned();
    let (record, heads) = channel();
    std::thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let lines = BufReader::new(&client).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
            let head = lines.collect::<Vec<_>>().join("\n");
            let is_for_hub = head.starts_with(&format!("CONNECT {hub} "));
            // A client may open a connection and drop it without a request.
            if !head.is_empty() && record.send(head).is_ok() && is_for_hub {
                let server = TcpStream::connect(&hub).unwrap();
                client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").unwrap();
                for (from, to) in [(client.try_clone().unwrap(), server.try_clone().unwrap()), (server, client)] {
                    std::thread::spawn(move || std::io::copy(&mut &from, &mut &to).and(to.shutdown(Shutdown::Write)));
                }
            }
        }
    });
    (url, heads)
}

#[test]
fn commands_match_no_proxy_against_the_hub_and_always_use_a_kubeconfigs_proxy() {
    let network = Network::new(0);
    let host = network.address(0);
    let federation = Federation::start_at(&host);
    let (proxy, heads) = recording_proxy(&federation.urls[0]);
    let is_proxied = |api: &Api, exceptions: &str| {
        let mut command = api.command();
        command.env("HTTPS_PROXY", &proxy).env("NO_PROXY", exceptions);
        stdout_of(command.args(["get", "namespace", "default"]).output().unwrap()).unwrap();
        heads.try_iter().count() > 0
    };
    for (exceptions, expected) in [
        (format!(",{host},"), false),
        (federation.urls[0].replace("https://", ""), false),
        (format!("{host}:1"), true),
        // This address range contains the proxy but not the hub, so the proxy is still used.
        ("127.0.0.0/8".to_owned(), true),
    ] {
        assert_eq!(is_proxied(&federation.api, &exceptions), expected, "NO_PROXY={exceptions}");
    }

    let mut config: Value = serde_yaml_ng::from_slice(&fs::read(&federation.api.kubeconfig).unwrap()).unwrap();
    config["clusters"][0]["cluster"]["proxy-url"] = proxy.as_str().into();
    let with_proxy = Api { kubeconfig: federation.folder().join("with-proxy") };
    fs::write(&with_proxy.kubeconfig, config.to_string()).unwrap();
    assert!(is_proxied(&with_proxy, "*"));
}

// In `NO_PROXY`, `corp.example` and `.corp.example` mean this host and its subdomains, and `*.corp.example` only the
// subdomains. An address or a network matches no name that resolves to it. `store.example:9000` means only this port,
// and `*` all hosts. Loopback addresses never use the proxy.
#[test]
fn an_entry_with_a_port_exempts_only_that_store() {
    let network = Network::new(0);
    let exempt = Minio::start_at(&network.address(0));
    let other = Minio::start_at(&network.address(0));
    let mut federation = Federation::start(1, &[]);
    let (proxy, heads) = recording_proxy(&federation.urls[0]);
    let exceptions = exempt.endpoint.replace("http://", ",");
    federation.agent_environment = vec![("HTTP_PROXY".into(), proxy), ("NO_PROXY".into(), exceptions)];
    federation.add_member("a");
    exempt.create_bucket("near");
    exempt.put_object("near", "file", b"text");

    federation.api.s3_dataset("near", "near", &exempt);
    assert_eq!(heads.try_recv().ok(), None);

    federation.api.fluvial_with(&["dataset", "create", "far", "--mount=s3://far"], &s3_options(&other)).unwrap();
    let head = heads.recv_timeout(DEADLINE).unwrap();
    assert!(head.contains(&other.endpoint) && head.contains("Basic YW5uOnNlY3JldA=="), "{head}");
}
