//! What people see while hubs are down: commands go on to the next hub, and a lone survivor saves a snapshot.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc;

use fluvial_base::compatibility::{HEADER, PROTOCOL};
use fluvial_tests::bed::{bed_bin, free_port};
use fluvial_tests::federation::{Api, DEADLINE, Federation};
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

fn hubs(api: &Api) -> Vec<Value> {
    serde_json::from_str(&api.fluvial(&["hub", "members", "-o", "json"]).unwrap()).unwrap()
}

// Without a majority, or with `--data-dir` for a stopped hub, a snapshot holds what one hub has applied. It may lack
// the last writes, so it never overwrites a newer snapshot of the same fleet.
// A command tries the next hub if one is dead or hangs.
// `--keep N` deletes only snapshots of the same fleet, and none with later writes than the one just saved.
//
// The web page fails over only through `fluvial ui`.
//
// Clients know the other hubs from `~/.cache/fluvial/hubs` and the kubeconfig's extension `fluvial.io/hubs`.
#[test]
fn commands_go_on_to_the_next_hub_and_the_last_one_saves_a_snapshot() {
    let mut fleet = Federation::start(3, &["a"]);
    let api = fleet.api.clone();
    let folder = fleet.folder().to_owned();
    let path = |name: &str| folder.join(name).display().to_string();
    for hub in hubs(&api) {
        assert_eq!((&hub["state"], &hub["version"]), (&json!("Ready"), &json!(env!("CARGO_PKG_VERSION"))), "{hub}");
        assert!(hub["lag"].is_u64(), "{hub}");
    }
    // A user on another machine, whose client has not learned the hubs' addresses yet.
    let ann = Api { kubeconfig: folder.join("elsewhere/kubeconfig") };
    api.fluvial(&["user", "create", "ann", "--token", "--group=system:masters", "-f", &path("elsewhere/kubeconfig")])
        .unwrap();
    fs::create_dir(path("source")).unwrap();
    fs::write(path("source/old"), "1").unwrap();
    api.path_dataset("set", &folder.join("source"));
    api.fluvial(&["dataset", "tag", "set", "v1", "--allow-loss"]).unwrap();
    fs::rename(path("source/old"), path("source/new")).unwrap();
    api.fluvial(&["dataset", "rescan", "set", "--wait"]).unwrap();

    // Commands fail over from a hung hub as they do from a dead one.
    fleet.signal_hub(1, "-STOP");
    wait_for(DEADLINE, "another leader", || {
        fleet.leader_seen_by(2).and_then(|hub| (hub != 1).then_some(()).ok_or(String::new()))
    });
    api.fluvial(&["namespace", "create", "while-paused"]).unwrap();
    fleet.kill_hub(1);
    ann.fluvial(&["namespace", "create", "while-dead"]).unwrap();
    let mut kubectl = api.command();
    kubectl.env("PATH", bed_bin("kubectl").parent().unwrap());
    let kubectl = kubectl.args(["kubectl", "get", "namespace", "while-dead"]).output().unwrap();
    assert!(kubectl.status.success() && String::from_utf8_lossy(&kubectl.stderr).contains("does not answer; using"));
    assert_eq!((&hubs(&api)[0]["state"], &hubs(&api)[0]["lag"]), (&json!("Unreachable"), &Value::Null));
    wait_for(DEADLINE, "an event and a log line for the election", || {
        let events = api.fluvial(&["get", "events"])?;
        let log = fleet.log("hub-3");
        (events.contains("became the leader") && log.contains("a leader was elected"))
            .then_some(())
            .ok_or(events + &log)
    });

    fs::write(path("password"), "a long password").unwrap();
    let password = format!("--password=file:{}", path("password"));
    let save = |more: &[&str]| api.command().args(["hub", "snapshot", "save", &password]).args(more).output().unwrap();
    assert!(save(&[&path("first")]).status.success());
    fs::create_dir(path("kept")).unwrap();
    for name in ["hubs-20200101T000000Z.snapshot", "hubs-20210101T000000Z.snapshot", "hubs-mine.snapshot"] {
        fs::copy(path("first"), folder.join("kept").join(name)).unwrap();
    }
    assert!(save(&[&path("kept"), "--keep=2"]).status.success());
    let mut kept: Vec<_> = fs::read_dir(path("kept")).unwrap().map(|file| file.unwrap().file_name()).collect();
    kept.sort();
    assert!(
        kept.len() == 3 && kept[0] == "hubs-20210101T000000Z.snapshot" && kept[2] == "hubs-mine.snapshot",
        "{kept:?}"
    );

    api.fluvial(&["namespace", "create", "last"]).unwrap();
    fleet.serves(3).unwrap();
    fleet.kill_hub(2);
    let saved = save(&[&path("survivor")]);
    let said = String::from_utf8_lossy(&saved.stderr);
    assert!(saved.status.success() && said.contains("no majority of the hubs has confirmed"), "{said}");
    let older = save(&[&path("survivor"), "--data-dir", fleet.hub_dir(1).to_str().unwrap()]);
    let said = String::from_utf8_lossy(&older.stderr);
    assert!(!older.status.success() && said.contains("is newer"), "{said}");
    let newer = folder.join("kept/hubs-20220101T000000Z.snapshot");
    fs::copy(path("survivor"), &newer).unwrap();
    let older = save(&[&path("kept"), "--keep=1", "--data-dir", fleet.hub_dir(1).to_str().unwrap()]);
    assert!(older.status.success() && newer.exists(), "{older:?}");
    // A snapshot can be saved from the data directory of a hub that was killed, as by a power cut.
    fleet.kill_hub(3);
    let stopped = save(&[&path("stopped"), "--data-dir", fleet.hub_dir(3).to_str().unwrap()]);
    assert!(stopped.status.success(), "{stopped:?}");
    fleet.kill_member("a");
    let unreachable = api.fluvial(&["status"]).unwrap_err();
    assert!(fleet.urls.iter().all(|url| unreachable.contains(url)), "{unreachable}");
    assert!(unreachable.contains("After losing the majority"), "{unreachable}");

    let listen = fleet.urls[2].replace("https://", "");
    let data_dir = fleet.hub_dir(4).display().to_string();
    let place = ["--listen", &listen, "--data-dir", &data_dir, "--kubeconfig", &path("restored")];
    api.fluvial(&[&["hub", "snapshot", "restore", &path("stopped"), &password], &place[..]].concat()).unwrap();
    fleet.run_hub(4);
    wait_for(DEADLINE, "the restored hub", || api.fluvial(&["get", "namespace", "while-dead"]));
    assert!(api.fluvial(&["dataset", "ls", "set@v1"]).unwrap().contains("old"));
}

#[test]
fn hubs_answer_to_further_names_and_send_agents_to_their_public_address() {
    let public = format!("127.0.0.2:{}", free_port());
    let mut fleet = Federation::start_with(1, &[], &["--name=hub.example,10.1.2.3", "--public-address", &public]);
    for (name, is_named) in [("hub.example", true), ("10.1.2.3", true), ("127.0.0.2", true), ("other.example", false)] {
        assert_eq!(fleet.api.kubectl(&["--tls-server-name", name, "get", "namespaces"]).is_ok(), is_named, "{name}");
    }
    assert!(fleet.api.fluvial(&["token", "create", "--cluster=a"]).unwrap().contains(&public));
    fleet.add_member("a");
    let agent: Value = serde_json::from_slice(&fs::read(fleet.member_dir("a").join("agent.json")).unwrap()).unwrap();
    assert_eq!(agent["hubs"], json!([public]));
}

/// Starts a load balancer that leaves its first `dead` connections unanswered, and returns its URL. It stops if the
/// client has waited for the last but one of them to time out before it began the last.
fn balancer(hub: String, dead: usize) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let mut unanswered: Vec<_> = listener.incoming().flatten().take(dead).collect();
        let earlier = &mut unanswered[dead - 2];
        earlier.set_nonblocking(true).unwrap();
        std::io::copy(earlier, &mut std::io::sink()).expect_err("the earlier connection should still be open");
        for client in listener.incoming().flatten() {
            let server = TcpStream::connect(&hub).unwrap();
            for (mut from, mut to) in [(client.try_clone().unwrap(), server.try_clone().unwrap()), (server, client)] {
                std::thread::spawn(move || std::io::copy(&mut from, &mut to).and(to.shutdown(Shutdown::Write)));
            }
        }
    });
    url
}

// One address can stand for many hubs. While a connection gets no answer, a command opens others.
#[test]
fn a_command_passes_by_dead_hubs_behind_one_address() {
    let fleet = Federation::start(1, &[]);
    let public = balancer(fleet.urls[0].replace("https://", ""), 3);
    let outsider = Api { kubeconfig: fleet.folder().join("outside/kubeconfig") };
    fs::create_dir(fleet.folder().join("outside")).unwrap();
    fs::write(
        &outsider.kubeconfig,
        fs::read_to_string(&fleet.api.kubeconfig).unwrap().replace(&fleet.urls[0], &public),
    )
    .unwrap();
    let created = outsider.command().args(["namespace", "create", "team"]).output().unwrap();
    assert!(created.status.success() && !String::from_utf8_lossy(&created.stderr).contains("; using"), "{created:?}");
}

/// Starts a stand-in for a hub that tells its version, and sends `answer` to every write before it closes the
/// connection. Returns its URL and the request lines of the writes.
fn failing_hub(answer: &'static str) -> (String, mpsc::Receiver<String>) {
    let version = format!(
        "HTTP/1.1 200 OK\r\n{HEADER}: {PROTOCOL}\r\nconnection: close\r\n\r\n{{\"gitVersion\":\"v1.0.0+fluvial\"}}"
    );
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let (sender, writes) = mpsc::channel();
    std::thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let mut line = String::new();
            BufReader::new(&client).read_line(&mut line).unwrap();
            let is_write = line.starts_with("POST");
            if is_write {
                sender.send(line).unwrap();
            }
            let _ = client.write_all(if is_write { answer } else { version.as_str() }.as_bytes());
            let _ = client.shutdown(Shutdown::Write);
            // Closing with unread input would reset the connection, and could discard the answer.
            let _ = std::io::copy(&mut client, &mut std::io::sink());
        }
    });
    (url, writes)
}

// A command tries the next hub if one is dead or hangs. It never repeats a write whose outcome is unknown.
#[test]
fn a_command_sends_a_write_of_unknown_outcome_only_once() {
    // The fleet only provides a valid kubeconfig.
    let fleet = Federation::start(1, &[]);
    let settings = fs::read_to_string(&fleet.api.kubeconfig).unwrap();
    let api = Api { kubeconfig: fleet.folder().join("stand-in.kubeconfig") };
    for (answer, expected) in [
        ("", "it is not known whether the change was made"),
        ("HTTP/1.1 504 Gateway Timeout\r\nconnection: close\r\n\r\n", "answered 504"),
    ] {
        let (url, writes) = failing_hub(answer);
        fs::write(&api.kubeconfig, settings.replace(&fleet.urls[0], &url)).unwrap();
        let error = api.fluvial(&["namespace", "create", "team"]).unwrap_err();
        assert!(error.contains(expected), "{error}");
        assert_eq!(writes.try_iter().count(), 1, "{error}");
    }
}
