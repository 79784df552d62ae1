//! Online rotation of the keys shared by all hubs.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use fluvial_tests::clients::Clients;
use fluvial_tests::faults::{follows, more};
use fluvial_tests::federation::{Api, DEADLINE, Federation};
use fluvial_tests::wait::wait_for;
use serde_json::Value;

/// Clients that keep calling each hub on new connections and must never fail.
struct Callers {
    stop: Arc<AtomicBool>,
    answered: Arc<AtomicU64>,
    threads: Vec<JoinHandle<Vec<String>>>,
}

impl Callers {
    fn start(api: &Api, urls: &[String]) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let answered = Arc::new(AtomicU64::new(0));
        let threads = urls.iter().map(|url| {
            let stop = stop.clone();
            let answered = answered.clone();
            let url = url.clone();
            let api = api.clone();
            std::thread::spawn(move || {
                let mut failures = Vec::new();
                while !stop.load(Ordering::Relaxed) {
                    match api.kubectl(&["--server", &url, "get", "--raw", "/api/v1/namespaces/default"]) {
                        Ok(_) => _ = answered.fetch_add(1, Ordering::Relaxed),
                        Err(error) => failures.push(format!("{url}: {error}")),
                    }
                    std::thread::sleep(Duration::from_secs(1));
                }
                failures
            })
        });
        let threads = threads.collect();
        Self { stop, answered, threads }
    }

    #[track_caller]
    fn end(self) {
        let answered = wait_for(DEADLINE, "more than ten calls", || match self.answered.load(Ordering::Relaxed) {
            few @ ..=10 => Err(few),
            enough => Ok(enough),
        });
        self.stop.store(true, Ordering::Relaxed);
        let failures: Vec<String> = self.threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect();
        assert!(failures.is_empty(), "{failures:?}");
        eprintln!("{answered} calls on new connections, none failed");
    }
}

/// A certificate's issuer.
fn issuer(file: &Path) -> String {
    let openssl = Command::new("openssl").args(["x509", "-noout", "-issuer", "-in"]).arg(file).output().unwrap();
    String::from_utf8(openssl.stdout).unwrap()
}

fn keys(api: &Api) -> Result<Value, String> {
    Ok(serde_json::from_str(&api.fluvial(&["hub", "keys", "-o", "json"])?).unwrap())
}

/// Waits until hubs and the agents of these clusters have certificates from this CA.
#[track_caller]
fn issued_by(federation: &Federation, hubs: &[usize], members: &[&str], authority: &str) {
    let of_hubs = hubs.iter().map(|hub| federation.hub_dir(*hub));
    let of_members = members.iter().map(|member| federation.member_dir(member));
    for folder in of_hubs.chain(of_members) {
        let file = folder.join("cert.pem");
        wait_for(DEADLINE, &format!("a certificate issued by {authority} in {}", folder.display()), || {
            let found = issuer(&file);
            if found.contains(&authority[..16]) { Ok(()) } else { Err(found) }
        });
    }
}

fn kept(federation: &Federation, hub: usize) -> usize {
    std::fs::read_dir(federation.hub_dir(hub).join("keys")).map(Iterator::count).unwrap_or_default()
}

// During a key rotation, no hub uses the new CA before all hubs have it, and Secrets stay readable. Afterwards, the
// hubs delete the old key, and reject the old CA's certificates even on open connections.
#[test]
fn ca_rotation_under_load_drops_no_requests() {
    let mut federation = Federation::start_with(3, &["alpha", "gamma"], &["--certificate-lifetime", "60s"]);
    let early = federation.token(&["--cluster", "beta"]);
    let before = keys(&federation.api).unwrap()["authority"]["inUse"].as_str().unwrap().to_owned();
    // One agent and one hub are down when the rotation starts.
    federation.kill_member("gamma");
    federation.kill_hub(3);
    let waits = federation.api.fluvial(&["hub", "rotate", "authority", "--timeout", "3s"]).unwrap_err();
    assert!(waits.contains("hub 3 does not have the next key yet"), "{waits}");
    let again = federation.api.fluvial(&["hub", "rotate", "authority"]).unwrap_err();
    assert!(again.contains("is already being rotated"), "{again}");
    issued_by(&federation, &[1, 2], &["alpha"], &before);
    federation.run_hub(3);
    let callers = Callers::start(&federation.api, &federation.urls[..2]);
    let clients = Clients::start(&federation, &[1, 2], 4, 3).throttled();
    let next = wait_for(DEADLINE, "the new CA to be used", || {
        let state = keys(&federation.api)?["authority"].clone();
        let used = state["phase"] == "Use" && state["settlesAt"].is_string();
        if used { Ok(state["inUse"].as_str().unwrap().to_owned()) } else { Err(state.to_string()) }
    });
    assert_ne!(next, before);
    issued_by(&federation, &[1, 2, 3], &["alpha"], &next);
    more(&federation, &clients, "writes with the new CA in use");
    // Agents that know only the old CA can still connect: one that was down, and one that joins with an earlier token.
    federation.run_member("gamma");
    federation.join_member("beta", &early).unwrap();
    federation.run_member("beta");
    for member in ["alpha", "beta", "gamma"] {
        federation.api.wait_until("cluster", member, "/status/state", |state| state == "Ready");
    }
    issued_by(&federation, &[], &["beta", "gamma"], &next);
    let joined = federation.add_hub();
    federation.until_voters(1, 4);
    issued_by(&federation, &[joined], &[], &next);
    clients.judge();
    callers.end();
    // Administrators cannot lock themselves out by mistake.
    let refused = federation.api.fluvial(&["hub", "rotate", "authority", "--finish"]).unwrap_err();
    assert!(refused.contains("your own certificate is from the CA that is being retired"), "{refused}");
    let kubeconfig = federation.folder().join("renewed.kubeconfig");
    let file = kubeconfig.to_str().unwrap();
    federation.api.fluvial(&["user", "create", "root2", "--group", "system:masters", "-f", file]).unwrap();
    let former = std::mem::replace(&mut federation.api, Api { kubeconfig });
    federation.api.kubectl(&["delete", "links", "--all"]).unwrap();
    let callers = Callers::start(&federation.api, &federation.urls[..2]);
    let clients = Clients::start(&federation, &[1, 2], 4, 3).throttled();
    let done = federation.api.fluvial(&["hub", "rotate", "authority", "--finish", "--timeout", "150s"]).unwrap();
    assert!(done.contains("the previous key is retired"), "{done}");
    more(&federation, &clients, "writes after the old CA is retired");
    clients.judge();
    callers.end();
    wait_for(DEADLINE, "the old administrator certificate to be rejected", || {
        match former.kubectl(&["get", "namespaces"]) {
            Ok(output) => Err(output),
            Err(_) => Ok(()),
        }
    });
    for hub in [1, 2, 3, joined] {
        let folder = federation.hub_dir(hub);
        wait_for(DEADLINE, "the old key to be deleted from disk", || {
            let roots = std::fs::read_to_string(folder.join("ca.pem")).unwrap();
            let roots = roots.matches("BEGIN CERTIFICATE").count();
            let kept = kept(&federation, hub);
            if (roots, kept) == (1, 0) { Ok(()) } else { Err((roots, kept)) }
        });
    }
    for hub in [1, 2, 3, joined] {
        federation.kill_hub(hub);
    }
    for hub in [1, 2, 3, joined] {
        federation.run_hub(hub);
    }
    federation.until_voters(1, 4);
    for member in ["alpha", "beta", "gamma"] {
        federation.api.wait_until("cluster", member, "/status/state", |state| state == "Ready");
    }
    let audit_log = federation.api.fluvial(&["audit", "--limit", "100000", "-o", "json"]).unwrap();
    for verb in ["rotate", "finish", "retire"] {
        assert!(
            audit_log.contains(&format!("\"verb\":\"{verb}\"")) || audit_log.contains(&format!("\"verb\": \"{verb}\"")),
            "{verb} is not in the audit log"
        );
    }
}

#[test]
fn ca_rotation_can_be_undone_before_and_after_activation() {
    let mut federation = Federation::start(2, &["alpha"]);
    let before = keys(&federation.api).unwrap()["authority"]["inUse"].clone();
    federation.api.fluvial(&["hub", "rotate", "authority"]).unwrap();
    let used = keys(&federation.api).unwrap()["authority"]["inUse"].clone();
    assert_ne!(used, before);
    issued_by(&federation, &[1, 2], &["alpha"], used.as_str().unwrap());
    federation.api.fluvial(&["hub", "rotate", "authority", "--undo"]).unwrap();
    assert_eq!(keys(&federation.api).unwrap()["authority"]["inUse"], before);
    issued_by(&federation, &[1, 2], &["alpha"], before.as_str().unwrap());
    // After the undo, the administrator's certificate is from the CA that is kept, so `--finish` is not refused.
    federation.api.fluvial(&["hub", "rotate", "authority", "--finish", "--now"]).unwrap();
    let state = keys(&federation.api).unwrap();
    assert_eq!((&state["authority"]["phase"], &state["authority"]["inUse"]), (&"Steady".into(), &before));
    federation.api.wait_until("cluster", "alpha", "/status/state", |state| state == "Ready");
    federation.kill_hub(2);
    let waits = federation.api.fluvial(&["hub", "rotate", "authority", "--timeout", "2s"]);
    // A rotation cannot start without a quorum, which one hub of two lacks.
    assert!(waits.is_err());
    federation.run_hub(2);
    federation.until_voters(1, 2);
    federation.api.fluvial(&["hub", "rotate", "authority", "--undo"]).ok();
    wait_for(DEADLINE, "no rotation to be in progress", || {
        let state = keys(&federation.api)?["authority"].clone();
        if state["phase"] == "Steady" { Ok(()) } else { Err(state.to_string()) }
    });
    let none = federation.api.fluvial(&["hub", "rotate", "authority", "--undo"]).unwrap_err();
    assert!(none.contains("no rotation of the authority key is under way"), "{none}");
}

// Secrets stay readable during a key rotation. Afterwards, the hubs delete the old key.
#[test]
fn secret_key_rotates_during_writes_and_the_old_key_is_retired() {
    const SECRETS: usize = 300;
    let mut federation = Federation::start(3, &[]);
    let of = |number: usize, value: &str| {
        format!(
            "---\napiVersion: v1\nkind: Secret\nmetadata: {{name: s{number}}}\nstringData: {{value: '{value}-{number}'}}\n"
        )
    };
    let all: String = (0..SECRETS).map(|number| of(number, "first")).collect();
    federation.api.create(&all).unwrap();
    let data_key =
        |federation: &Federation, hub| std::fs::read_to_string(federation.hub_dir(hub).join("data.key")).unwrap();
    let former = data_key(&federation, 1);
    // Update some Secrets while all are being re-encrypted.
    let api = federation.api.clone();
    let changed = (0..SECRETS).step_by(10);
    let changes: String = changed.clone().map(|number| of(number, "second")).collect();
    let writer = std::thread::spawn(move || api.apply(&changes).map(|_| ()));
    let done = federation.api.fluvial(&["hub", "rotate", "secrets", "--timeout", "150s"]).unwrap();
    assert!(done.contains("the previous key is retired"), "{done}");
    writer.join().unwrap().unwrap();
    for hub in 1..=3 {
        wait_for(DEADLINE, "the old key to be deleted from disk", || {
            let kept = kept(&federation, hub);
            if kept == 0 { Ok(()) } else { Err(kept) }
        });
        assert_ne!(data_key(&federation, hub), former);
        assert_eq!(data_key(&federation, hub), data_key(&federation, 1));
    }
    // The Secrets remain readable after all hubs restart, and on a hub that joins later.
    for hub in 1..=3 {
        federation.kill_hub(hub);
    }
    for hub in 1..=3 {
        federation.run_hub(hub);
    }
    federation.until_voters(1, 3);
    // Wait for each hub to serve. The list of voters is not proof enough, because hub 1 takes it from its own log
    // before the others are up.
    for hub in 1..=3 {
        follows(&federation, hub);
    }
    let joined = federation.add_hub();
    federation.until_voters(1, 4);
    for hub in [1, 2, 3, joined] {
        let template = "{{range .items}}{{.metadata.name}} {{.data.value | base64decode}}\n{{end}}";
        let found = federation.on(hub, &["get", "secrets", "-o", &format!("go-template={template}")]).unwrap();
        for number in 0..SECRETS {
            let value = if number % 10 == 0 { "second" } else { "first" };
            let line = format!("s{number} {value}-{number}");
            assert!(found.lines().any(|found| found == line), "hub {hub}: {line} is missing in {found}");
        }
    }
}
