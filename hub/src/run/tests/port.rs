//! Tests that a starting hub waits for its port while another process, such as a killed hub, still holds it.

use fluvial_hub_fleet::error::RunError;
use tokio::net::TcpListener;

use crate::run::{PORT_TIMEOUT, listen};

#[tokio::test(start_paused = true)]
async fn listen_waits_for_a_busy_port_then_times_out() {
    let before = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = before.local_addr().unwrap();
    let waiting = tokio::spawn(listen(address));
    tokio::time::sleep(PORT_TIMEOUT / 2).await;
    assert!(!waiting.is_finished());
    drop(before);
    let taken = waiting.await.unwrap().unwrap();

    let refused = listen(address).await;
    assert!(matches!(&refused, Err(RunError::Listen { address: named, .. }) if *named == address.to_string()));
    drop(taken);
}
