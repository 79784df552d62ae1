//! Decides which copies are spread over the nodes, and which nodes may take part. Pure.

use std::net::IpAddr;

use fluvial_base::compatibility;
use fluvial_model::protocol::desired::Endpoint;
use fluvial_model::protocol::report::AgentReport;
use reqwest::Url;

/// Whether a copy can be spread over nodes. Every machine must see the same files at the sources, and the target must
/// accept parts that stay invisible until they are joined.
pub(super) fn can_be_shared(sources: &[Endpoint], target: &Endpoint) -> bool {
    // A source that names a retained version is read through that version's manifest, which nodes do not have. So such
    // a copy is not spread.
    let is_remote = |source: &Endpoint| !source.uri.is_local() && source.version.is_none();
    target.uri.is_object_store() && !sources.is_empty() && sources.iter().all(is_remote)
}

/// Whether a URL or `HOST:PORT` is a loopback address, which means a different server on each machine.
fn is_loopback(address: &str) -> bool {
    let rest = address.split_once("://").map_or(address, |(_, rest)| rest);
    let Ok(url) = Url::parse(&format!("http://{rest}")) else { return false };
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback() || ip.is_unspecified())
}

/// Why a node cannot take part in a copy, or `None` if it can. `ends` are the copy's sources and target.
pub(super) fn obstacle<'a>(node: &AgentReport, mut ends: impl Iterator<Item = &'a Endpoint>) -> Option<String> {
    if let Some(why) = compatibility::mismatch("the cluster's agent", "the node", node.protocol) {
        return Some(why);
    }
    if node.address.is_empty() {
        return Some("it does not listen: run it with --listen".to_owned());
    }
    // A source or target at a loopback address is reachable only for a node on this same machine.
    let loopback_end = ends.find(|end| is_loopback(end.server()) || is_loopback(end.uri.authority()))?;
    (!is_loopback(&node.address)).then(|| {
        format!("{} is at a loopback address, which on another machine means another server", loopback_end.uri)
    })
}

#[cfg(test)]
mod tests {
    use fluvial_base::compatibility::PROTOCOL;
    use fluvial_kinds::uri::Uri;

    use super::*;

    fn end(uri: &str) -> Endpoint {
        Endpoint::new(Uri::parse(uri).unwrap())
    }

    #[test]
    fn only_copies_from_servers_to_object_stores_are_shared() {
        for (sources, target, expected) in [
            (vec![end("s3://raw/a"), end("https://files.example/a")], "gs://archive/a", true),
            (vec![end("s3://raw/a"), end("file:///data")], "gs://archive/a", false),
            (vec![end("pvc://claim/a")], "s3://archive/a", false),
            (vec![Endpoint::engine()], "s3://archive/a", false),
            (vec![end("s3://raw/a")], "file:///data", false),
            (vec![], "s3://archive/a", false),
        ] {
            assert_eq!(can_be_shared(&sources, &end(target)), expected, "{sources:?} {target}");
        }
    }

    #[test]
    fn a_node_must_have_the_same_protocol_listen_and_mean_the_same_servers() {
        let why = |protocol: u32, address: &str, server: &str| {
            let node = AgentReport { protocol, address: address.to_owned(), ..AgentReport::default() };
            let mut store = end("s3://raw/a");
            store.options.insert("endpoint".to_owned(), server.to_owned());
            obstacle(&node, [&store].into_iter()).unwrap_or_default()
        };
        assert_eq!(why(PROTOCOL, "10.0.0.2:7462", "https://store.example"), "");
        assert_eq!(why(PROTOCOL, "127.0.0.1:7462", "http://127.0.0.1:9000"), "");
        assert!(why(0, "10.0.0.2:7462", "").contains("upgrade the node"));
        assert!(why(PROTOCOL, "", "").contains("--listen"));
        for server in ["http://127.0.0.1:9000", "localhost:9000", "http://[::1]:9000/"] {
            assert!(why(PROTOCOL, "10.0.0.2:7462", server).contains("loopback"), "{server}");
        }
    }
}
