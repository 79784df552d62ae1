//! Graceful rolling restarts of hubs, as in an upgrade, while clients write, read and watch.

use fluvial_tests::clients::Clients;
use fluvial_tests::federation::{Api, DEADLINE, Federation, HUBS};
use fluvial_tests::wait::wait_for;

/// Waits for `more` further acknowledged writes.
#[track_caller]
fn wait_for_writes(clients: &Clients, more: u64) {
    let aim = clients.acknowledged() + more;
    wait_for(DEADLINE, "writes to be acknowledged", || {
        let now = clients.acknowledged();
        if now >= aim { Ok(()) } else { Err(now) }
    });
}

#[test]
fn rolling_restart_under_load_loses_nothing() {
    let mut federation = Federation::start(3, &[]);
    let clients = Clients::start(&federation, &federation.running(), 6, 4);
    wait_for_writes(&clients, 50);
    // Restart each hub once, preferring the current leader, so that at least one leader is restarted.
    let mut waiting = vec![1, 2, 3];
    while !waiting.is_empty() {
        let leader = federation.leader();
        let hub = if waiting.contains(&leader) { leader } else { waiting[0] };
        waiting.retain(|other| *other != hub);
        let ended = federation.stop_hub(hub);
        assert_eq!(ended.code(), Some(0), "hub {hub}: {}", federation.last_log_lines(&format!("hub-{hub}")).join("\n"));
        let log = federation.log(&format!("hub-{hub}"));
        assert!(!log.contains("no other hub took over"), "{log}");
        wait_for_writes(&clients, 50);
        federation.run_hub(hub);
        wait_for(DEADLINE, "the hub to come back", || federation.serves(hub));
        wait_for_writes(&clients, 50);
    }
    let outcome = clients.judge();
    assert!(outcome.writes + outcome.reads > 300, "{outcome:?}");
    eprintln!("{outcome:?}");
}

#[test]
fn a_leader_that_is_removed_hands_over_first_and_no_write_fails() {
    let mut federation = Federation::start(3, &[]);
    let leader = federation.leader();
    let others: Vec<usize> = (1..=3).filter(|hub| *hub != leader).collect();
    let link = |name: &str| {
        format!(
            "apiVersion: fluvial.io/v1alpha1\nkind: Link\nmetadata: {{name: {name}}}\nspec: {{from: '*', to: '*'}}\n"
        )
    };
    let file = federation.folder().join("link.yaml");
    let created = |number: usize, federation: &Federation| {
        std::fs::write(&file, link(&format!("l{number}"))).unwrap();
        federation.on(others[number % 2], &["create", "-f", file.to_str().unwrap()]).unwrap();
    };
    created(0, &federation);
    // The command returns once the hub is removed; writes continue meanwhile.
    let id = format!("hub-{leader}");
    // Go through a remaining hub: the leaving one never sees the removal complete.
    let kubeconfig = federation.folder().join("others.kubeconfig");
    let text = std::fs::read_to_string(&federation.api.kubeconfig).unwrap();
    std::fs::write(&kubeconfig, text.replace(&federation.urls[0], &federation.urls[others[0] - 1])).unwrap();
    let mut removing = Api { kubeconfig }.command().args(["hub", "remove", &id, "--timeout", "60s"]).spawn().unwrap();
    let mut number = 1;
    while removing.try_wait().unwrap().is_none() || number < 10 {
        created(number, &federation);
        number += 1;
    }
    assert!(removing.wait().unwrap().success());
    let members = federation.on(others[0], &["get", "--raw", HUBS]).unwrap();
    assert!(!members.contains(&format!("\"{id}\"")) && members.matches("\"voter\"").count() == 2, "{members}");
    assert_ne!(federation.leader_seen_by(others[0]).unwrap(), leader);
    let all = federation.on(others[1], &["get", "links", "-o", "name"]).unwrap();
    assert_eq!(all.lines().count(), number, "{all}");
    federation.kill_hub(leader);
    created(number, &federation);
}

#[test]
fn a_peer_outage_is_logged_once_at_its_start_and_once_at_its_end() {
    let mut federation = Federation::start(3, &[]);
    let away = federation.leader() % 3 + 1;
    let others: Vec<String> = (1..=3).filter(|hub| *hub != away).map(|hub| format!("hub-{hub}")).collect();
    let before: Vec<usize> = others.iter().map(|hub| federation.log(hub).len()).collect();
    let until_logged = |federation: &Federation, message: &str| {
        wait_for(DEADLINE, message, || {
            let new = others.iter().zip(&before).map(|(hub, from)| federation.log(hub).split_off(*from));
            let new: String = new.collect();
            if new.contains(message) { Ok(new) } else { Err(new) }
        })
    };
    federation.stop_hub(away);
    federation.on(away % 3 + 1, &["create", "namespace", "missed"]).unwrap();
    until_logged(&federation, "the peer is unreachable");
    federation.run_hub(away);
    let log = until_logged(&federation, "the peer is reachable again");
    assert!(log.lines().count() <= 8, "{log}");
}

// Removing a hub needs a majority of the remaining voters. A removal that cannot begin within `--timeout` is cancelled.
#[test]
fn a_removal_that_would_leave_no_majority_is_cancelled_at_its_deadline() {
    let mut federation = Federation::start(3, &[]);
    federation.until_voters(1, 3);
    let leader = federation.leader();
    let followers: Vec<usize> = (1..=3).filter(|hub| *hub != leader).collect();
    federation.kill_hub(followers[1]);

    let leaving = federation.hub_id(followers[0]).to_string();
    let error = federation.api.fluvial(&["hub", "remove", &leaving, "--timeout", "2s"]).unwrap_err();
    assert!(error.contains("is still in the fleet"), "{error}");
    wait_for(DEADLINE, "the removal to be cancelled", || {
        let cancelled = federation.api.query("select name from audit where verb = 'cancel' and resource = 'hubs'")?;
        if cancelled[0]["name"] == leaving.as_str() { Ok(()) } else { Err(cancelled.to_string()) }
    });

    // With this hub back, the cancelled removal could succeed. It must not be resumed, so all three voters remain.
    federation.run_hub(followers[1]);
    wait_for(DEADLINE, "the hub to come back", || federation.serves(followers[1]));
    federation.until_voters(1, 3);
}
