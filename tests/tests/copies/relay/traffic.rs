//! Tests how many bytes two agents exchange during a copy, by counting them at a proxy.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

use fluvial_tests::bed::free_port;
use fluvial_tests::federation::{DEADLINE, Federation};
use fluvial_tests::machines::line::{Line, Shape};
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;

const MIB: usize = 1 << 20;

/// The members `a`, with the dataset `d`, and `b`, with the Storage `there`.
struct Ends {
    federation: Federation,
    line: Line,
    source: PathBuf,
}

impl Ends {
    fn start(listener: &str, file: &[u8]) -> Self {
        let mut federation = Federation::start(1, &[]);
        let address = format!("127.0.0.1:{}", free_port());
        let line = Line::start(&address, Shape::new(10, 10_000));
        for name in ["a", "b"] {
            let listens = ["--listen", &address, "--advertise", &line.address()].map(str::to_owned);
            federation.member_arguments = if name == listener { listens.into() } else { Vec::new() };
            federation.add_member(name);
            federation.api.wait_until("cluster", name, "/status/state", |state| state == "Ready");
        }
        let api = &federation.api;
        let source = federation.folder().join("source");
        api.wait_until("cluster", listener, "/status/address", |address| *address == line.address());
        api.path_storage("here", "a", &source);
        api.path_storage("there", "b", &federation.folder().join("there"));
        fs::write(source.join("file"), file).unwrap();
        api.path_dataset("d", &source);
        Self { federation, line, source }
    }

    /// Runs a command, and returns the bytes that have crossed the line in both directions.
    #[track_caller]
    fn bytes_of(&self, command: &str) -> usize {
        self.line.take_traffic();
        self.federation.api.fluvial(&command.split(' ').collect::<Vec<_>>()).unwrap();
        let traffic = self.line.take_traffic();
        (traffic.bytes_to_client + traffic.bytes_to_server) as usize
    }

    #[track_caller]
    fn assert_copied(&self) {
        let home = self.federation.api.home("d", "there");
        assert_eq!(tree::difference(&self.source, Path::new(home.trim_start_matches("file://"))), "");
    }
}

// A hub relays up to 1,024 connections, at most half of them for one cluster. A plan prices a relay by the Link between
// the two clusters.
#[test]
fn twelve_connections_share_the_cap_whichever_side_dials() {
    for listener in ["a", "b"] {
        let ends = Ends::start(listener, &tree::bytes(1, 40 * MIB));
        let api = &ends.federation.api;
        let link = "apiVersion: fluvial.io/v1alpha1\nkind: Link\nmetadata: { name: slow }\n\
                    spec: { from: a, to: b, bandwidthBytesPerSecond: 262144 }\n";
        api.apply(link).unwrap();
        let start = Instant::now();
        let mut connections = 0;
        let mut bytes = 0;
        api.begin_migration("over", "d", "there");
        wait_for(DEADLINE, "all connections and two batches", || {
            let traffic = ends.line.take_traffic();
            connections += traffic.connections;
            bytes += traffic.bytes_to_client + traffic.bytes_to_server;
            if connections >= 12 && bytes > 2 << 20 { Ok(()) } else { Err((connections, bytes)) }
        });
        // The bound grows with the elapsed time, so a slow machine cannot fail this check.
        assert!(bytes <= (start.elapsed().as_secs() + 2) * 262_144 + (1 << 20), "{bytes} in {:?}", start.elapsed());
        api.fluvial(&["delete", "link", "slow"]).unwrap();
        api.complete("over");
        ends.assert_copied();
    }
}

#[test]
fn text_is_compressed_and_noise_does_not_grow() {
    let text: String = (0..200_000).map(|row| format!("{row},sensor-{},2026-01-01,in order\n", row % 7)).collect();
    let ends = Ends::start("a", text.as_bytes());
    for (name, contents, most) in
        [("text", text.as_bytes(), text.len() / 2), ("noise", &tree::bytes(2, 5_000_000), 5_250_000)]
    {
        for (number, piece) in contents.chunks(16 << 10).enumerate() {
            fs::write(ends.source.join(format!("{name}-{number}")), piece).unwrap();
        }
        let bytes = ends.bytes_of("sync d --to there --wait");
        assert!((1..most).contains(&bytes), "{name} took {bytes} bytes");
        ends.assert_copied();
    }

    // Imitate model weights: 16-bit floats that share one exponent. They compress to 50% if their high and low bytes
    // are grouped separately, and otherwise to 62%.
    let weights: Vec<u8> = tree::bytes(4, 4_000_000).into_iter().flat_map(|mantissa| [mantissa, 0x3c]).collect();
    fs::write(ends.source.join("weights"), weights).unwrap();
    let bytes = ends.bytes_of("sync d --to there --wait");
    assert!((4_000_000..4_700_000).contains(&bytes), "the weights took {bytes} bytes");
    ends.assert_copied();
}

// To find changed chunks, each agent reads its version of the file once more. Files below 4 MiB are sent whole, and
// with the default `--memory` so are files above about 400 GiB. Progress counts whole, uncompressed files. A rule keeps
// only the operation of its latest pass, so the table `operations` does not add up a rule's traffic.
#[test]
fn only_changed_chunks_cross_for_a_mirror_a_repair_and_a_new_copy() {
    // The 70 MiB file is large enough to be compared in two segments.
    for (listener, verb, size) in [("b", "sync", 70 * MIB), ("a", "migrate", 12 * MIB)] {
        let mut data = tree::bytes(3, size);
        let ends = Ends::start(listener, &data);
        let copy = format!("{verb} d --to there --wait");
        assert!(ends.bytes_of(&copy) > size);
        data[size / 2] ^= 1;
        data.insert(1000, 7);
        fs::write(ends.source.join("file"), &data).unwrap();
        ends.bytes_of("dataset rescan d");
        let bytes = ends.bytes_of(&copy);
        assert!(bytes < MIB, "{verb} took {bytes} bytes");
        ends.assert_copied();

        data[size / 3] ^= 1;
        let home = ends.federation.api.home("d", "there");
        fs::write(Path::new(home.trim_start_matches("file://")).join("file"), &data).unwrap();
        let bytes = ends.bytes_of("verify d --repair");
        assert!(bytes < MIB, "the repair took {bytes} bytes");
        ends.assert_copied();
    }
}
