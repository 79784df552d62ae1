//! Tests that a mount's version numbers survive a restart of the agent, and that the hand-over stays the same.

use crate::wire;
use crate::wire::FromAgent;
use crate::wire::FromMount;
use crate::wire::NumberedVersion;
use fluvial_base::compatibility::PROTOCOL;
use fluvial_base::manifest::hash::Root;
use fluvial_base::owner::Owner;
use serde_json::json;
use std::fs::File;

use super::slot::merge_versions;
use super::*;
use crate::tree::ShownVersion;

fn version(number: u32, text: &str) -> NumberedVersion {
    NumberedVersion { number, shown: ShownVersion { root: Root::of(text.as_bytes()), top_mode: None, owner: None } }
}

#[test]
fn version_numbers_survive_agent_restart() {
    let mut versions = vec![version(1, "c")];
    assert!(!merge_versions(&mut versions, &[]));
    assert!(merge_versions(&mut versions, &[version(1, "a"), version(2, "b")]));
    assert_eq!(versions, [version(1, "a"), version(2, "b"), version(3, "c")]);
    assert!(!merge_versions(&mut versions, &[version(1, "a"), version(2, "b")]));
    let mut same = vec![version(1, "b")];
    assert!(merge_versions(&mut same, &[version(1, "a"), version(2, "b")]));
    assert_eq!(same, [version(1, "a"), version(2, "b")]);
}

#[tokio::test]
async fn process_reconnects_after_a_thousand_versions() {
    let mut seen: Vec<_> = (1..=1000).map(|number| version(number, &number.to_string())).collect();
    // Make the reconnection message as long as possible. Each version in it has either an owner or a directory mode,
    // and the owner takes more bytes, so give each the largest owner.
    seen.iter_mut().for_each(|seen| seen.shown.owner = Some(Owner { uid: u32::MAX, gid: u32::MAX }));
    let (process, agent) = UnixSeqpacket::pair().unwrap();
    let hello = FromMount::Hello {
        mount: "m".repeat(2048),
        pid: 1,
        serving: true,
        versions: wire::newest(&seen),
        protocol: PROTOCOL,
    };
    wire::send(&process, &hello, None::<&File>).await.unwrap();
    let received = wire::receive::<FromMount>(&agent).await.unwrap().unwrap();
    let FromMount::Hello { versions: known, .. } = received.message else { unreachable!() };

    let mut restarted = vec![version(1, "new")];
    merge_versions(&mut restarted, &known);
    assert_eq!(restarted[restarted.len() - 2..], [seen[999], version(1001, "new")]);
}

#[test]
fn the_messages_of_the_hand_over_never_change() {
    let root = serde_json::to_value(Root::of(b"a")).unwrap();
    let versions = json!([{ "number": 3, "root": root }]);
    let hello = json!({ "Hello": { "mount": "m", "pid": 7, "serving": true, "versions": versions } });
    let FromMount::Hello { versions, protocol: 0, .. } = serde_json::from_value(hello).unwrap() else { unreachable!() };
    assert_eq!(versions, [version(3, "a")]);
    for message in [
        json!("OpenFiles"),
        json!({ "Serving": { "init": [1, 2] } }),
        json!("Written"),
        json!({ "Held": "id" }),
        json!({ "Ended": { "problem": "" } }),
    ] {
        assert_eq!(json!(serde_json::from_value::<FromMount>(message.clone()).unwrap()), message);
    }
    let target = json!({ "path": "", "uri": "s3://b", "options": {}, "secrets": {}, "read_only": false, "hold": "id" });
    for message in [json!("Unmount"), json!({ "Homes": 1 }), json!({ "Home": target })] {
        assert_eq!(json!(serde_json::from_value::<FromAgent>(message.clone()).unwrap()), message);
    }
}
