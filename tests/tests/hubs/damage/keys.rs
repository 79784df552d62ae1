//! A hub whose `data.key` is not the fleet's.

use std::fs;

use fluvial_tests::faults::follows;
use fluvial_tests::federation::Federation;

// A hub whose `data.key` is not the fleet's exits. A Secret that no key decrypts is still listed, and can be replaced
// or deleted. Such a Secret has the label `fluvial.io/unreadable`.
#[test]
fn a_hub_with_another_key_stops_until_it_gets_the_fleets() {
    let mut federation = Federation::start(3, &[]);
    federation.stop_hub(3);
    let file = federation.hub_dir(3).join("data.key");
    let mut key = fs::read(&file).unwrap();
    key[0] = if key[0] == b'A' { b'C' } else { b'A' };
    fs::write(&file, key).unwrap();
    federation.run_hub(3);
    assert_eq!(federation.hub_ends(3).code(), Some(1));
    let log = federation.log("hub-3");
    assert!(log.contains("data.key holds the key") && log.contains("copy this file from another hub"), "{log}");

    fs::copy(federation.hub_dir(1).join("data.key"), &file).unwrap();
    federation.run_hub(3);
    follows(&federation, 3);
    federation.on(3, &["create", "secret", "generic", "later", "--from-literal=a=b"]).unwrap();
    assert_eq!(federation.on(1, &["get", "secret", "later", "-o", "jsonpath={.data.a}"]).unwrap(), "Yg==");
}
