//! Counts the requests and round trips of syncs by URI, and of an idle fleet. Unlike timings, these counts reveal a
//! slowdown on any machine.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use fluvial_tests::federation::{Api, DEADLINE, Up};
use fluvial_tests::servers::memory_s3::{MemoryS3, Requests, Verdict};
use fluvial_tests::wait::wait_for;
use http::request::Parts;

use super::run;

/// `fluvial sync`, with the settings of a server in its environment.
fn sync(api: &Api, endpoint: &str, source: &str, target: &str) -> Command {
    let mut command = api.command();
    command.args(["sync", source, "--to", target]);
    command.envs([("AWS_ENDPOINT_URL", endpoint), ("AWS_REGION", MemoryS3::REGION)]);
    command.envs([("AWS_ACCESS_KEY_ID", MemoryS3::KEY), ("AWS_SECRET_ACCESS_KEY", MemoryS3::KEY)]);
    command
}

fn printed(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

/// Syncs a folder to the prefix of its name, and waits for what goes on in the background: the check of a new Storage, and the
/// description of the copy.
#[track_caller]
fn push(api: &Api, store: &MemoryS3, folder: &Path) -> String {
    let name = folder.file_name().unwrap().to_str().unwrap();
    let output =
        sync(api, &store.endpoint(), folder.to_str().unwrap(), &format!("s3://bucket/{name}")).output().unwrap();
    assert!(output.status.success(), "{}", printed(&output));
    api.until_checked("bucket");
    api.until_described(name);
    printed(&output)
}

fn folder_of(up: &Up, name: &str, files: u64) -> PathBuf {
    let folder = up.folder().join(name);
    fs::create_dir(&folder).unwrap();
    (0..files).for_each(|number| fs::write(folder.join(number.to_string()), "contents").unwrap());
    folder
}

fn is_listing(request: &Parts) -> bool {
    request.uri.query().is_some_and(|query| query.contains("list-type"))
}

#[test]
fn one_more_file_costs_a_first_sync_one_request() {
    const FILES: u64 = 100;
    let mut pushes = Vec::new();
    let mut pulls = Vec::new();
    for files in [FILES, 2 * FILES] {
        let up = Up::start(1, &["a"]);
        let store = MemoryS3::start();
        push(&up.api, &store, &folder_of(&up, "pushed", files));
        pushes.push(store.take_requests());

        store.generate("other", files, |number| format!("pulled/{number:04}"), b"contents");
        let copy = up.folder().join("copy");
        let output = sync(&up.api, &store.endpoint(), "s3://other/pulled", copy.to_str().unwrap()).output().unwrap();
        assert!(output.status.success(), "{}", printed(&output));
        pulls.push(store.take_requests());
    }
    assert_eq!(pulls[1].get, pulls[0].get + FILES);
    // Files are transferred in parallel, so the number of round trips is bounded by the remaining requests. For a push,
    // these include the check of the new Storage, which may run twice, and writing the copy's description.
    for (files, (push, pull)) in [FILES, 2 * FILES].into_iter().zip(pushes.iter().zip(&pulls)) {
        assert!(push.put >= files && push.total() <= files + 30, "{push:?}");
        assert!(pull.get >= files && pull.total() <= files + 15, "{pull:?}");
    }
}

#[test]
fn a_repeat_with_nothing_to_do_takes_one_round_trip() {
    // While this is `Some`, it records whether a listing and a request of another kind have arrived. The store answers
    // neither until both have, so the sync succeeds only if it sends them in parallel.
    let arrived = Arc::new(Mutex::new(None::<[bool; 2]>));
    let gate = arrived.clone();
    let store = MemoryS3::start_with_gate(move |request| {
        let mut arrived = gate.lock().unwrap();
        let Some(kinds) = &mut *arrived else { return Verdict::Pass };
        kinds[usize::from(is_listing(request))] = true;
        if *kinds == [true; 2] { Verdict::Pass } else { Verdict::Hold }
    });
    let up = Up::start(1, &["a"]);
    let (few, more) = (folder_of(&up, "few", 50), folder_of(&up, "more", 100));
    push(&up.api, &store, &few);
    up.api.put_off_health_checks("bucket");
    push(&up.api, &store, &more);
    for folder in [few, more] {
        store.take_requests();
        *arrived.lock().unwrap() = Some([false; 2]);
        let result = push(&up.api, &store, &folder);
        assert!(result.contains("up to date"), "{result}");
        assert_eq!(store.take_requests(), Requests { list: 1, get: 1, ..Requests::default() });
    }
}

// A sync that repeats an earlier one with the same options and keys tries no server first. With nothing to do, it lists
// each end and reads the copy's claim, all at the same time. If a server is down or refuses the keys, the sync fails at
// its first attempt. Servers are still tried for a single file, for a copy that is not Ready, and with
// `--delete-foreign` or `--take-over`.
#[test]
fn a_repeat_fails_at_its_first_attempt_if_the_server_refuses_or_is_down() {
    let verdict = Arc::new(Mutex::new(Verdict::Pass));
    let gate = verdict.clone();
    let store = MemoryS3::start_with_gate(move |_| *gate.lock().unwrap());
    let endpoint = store.endpoint();
    let up = Up::start(1, &["a"]);
    let folder = folder_of(&up, "photos", 5);
    push(&up.api, &store, &folder);
    let fails_with = |reason: &str| {
        let mut repeat = sync(&up.api, &endpoint, folder.to_str().unwrap(), "s3://bucket/photos");
        let output = repeat.arg("--timeout=60s").output().unwrap();
        assert!(output.status.code() == Some(1) && printed(&output).contains(reason), "{}", printed(&output));
    };

    *verdict.lock().unwrap() = Verdict::Deny;
    fails_with("AccessDenied");
    *verdict.lock().unwrap() = Verdict::Pass;
    push(&up.api, &store, &folder);
    drop(store);
    fails_with("Unreachable");
}

// While only a sync to one target waits for a new dataset's folders or buckets, the scan stops after a thousand files.
// The sync's listing makes the first version, and until then the dataset's size is that of those files. If the sync
// fails, or a mount, a Placement or a migration needs a version meanwhile, the scan goes on. Other operations wait for
// the sync.
#[test]
fn the_first_byte_waits_for_one_page_however_many_follow() {
    for files in [2500, 5000] {
        let is_held = Arc::new(Mutex::new(true));
        let first_pages = Arc::new(AtomicUsize::new(0));
        let gate = is_held.clone();
        let counted = first_pages.clone();
        let store = MemoryS3::start_with_gate(move |request| {
            let query = request.uri.query().unwrap_or_default();
            let is_later_page = query.contains("token") || query.contains("start-after");
            counted.fetch_add(usize::from(query.contains("max-keys=1000") && !is_later_page), Ordering::SeqCst);
            if is_later_page && *gate.lock().unwrap() { Verdict::Hold } else { Verdict::Pass }
        });
        store.generate("bucket", files, |number| format!("photos/{number:04}"), b"1");
        let up = Up::start(1, &["a"]);
        let copy = up.folder().join("copy");
        let mut command = sync(&up.api, &store.endpoint(), "s3://bucket/photos", copy.to_str().unwrap());
        let running = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        wait_for(DEADLINE, "the first file", || fs::metadata(copy.join("0000")));

        *is_held.lock().unwrap() = false;
        let output = running.wait_with_output().unwrap();
        assert!(output.status.success(), "{}", printed(&output));
        let status = &up.api.get("dataset", "photos").unwrap()["status"];
        assert!(status["version"] == 1 && status["files"] == files, "{status}");
        // The first page is listed two or three times: once by the sync, once by the scan, and once more if the scan
        // restarts when the sync arrives.
        assert!((2..=3).contains(&first_pages.load(Ordering::SeqCst)), "{first_pages:?}");
        assert!(store.take_requests().head <= 10, "only the top directory's mode is asked for");
    }
}

// A Storage is checked while something depends on one of its copies: the copy keeps earlier versions, or its dataset
// has a rule, a follower or other unfinished operation, a cache or a mount, or is at risk. Any other Storage gets no
// request, unless it sets `checkEvery`.
#[test]
fn a_storage_is_polled_only_while_something_depends_on_it() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let [idle, followed] = [(); 2].map(|()| MemoryS3::start());
    for (name, store) in [("idle", &idle), ("followed", &followed)] {
        let options = MemoryS3::options(&store.endpoint()).join(" ");
        run(api, &format!("storage create {name} --cluster a --uri s3://bucket {options}"), 0, "");
        api.path_dataset(name, &folder_of(&up, name, 3));
        run(api, &format!("sync {name} --to {name} --wait"), 0, "verified 3 files");
        api.until_described(name);
    }
    run(api, "sync followed --to followed --follow", 0, "");
    idle.take_requests();

    // Both Storages have the same check interval. If the idle one were checked at all, that would happen between two
    // checks of the followed one.
    let mut checks = 0;
    wait_for(DEADLINE, "two health checks", || {
        checks += followed.take_requests().head;
        if checks >= 2 { Ok(()) } else { Err(checks) }
    });
    assert_eq!(idle.take_requests(), Requests::default());
}
