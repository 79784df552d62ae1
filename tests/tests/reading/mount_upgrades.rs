//! An agent replaces the mount processes that have another protocol number, and programs do not notice.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::FileExt as _;
use std::thread::JoinHandle;

use fluvial_mount::wire::{self, Received};
use fluvial_tests::federation::{Api, DEADLINE, Federation};
use fluvial_tests::mount::{HomeKind, Mounted, writable_dataset};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use serde_json::Value;
use tokio_seqpacket::{UnixSeqpacket, UnixSeqpacketListener};

/// Waits until the only DatasetMount's status satisfies `good`, and returns it.
#[track_caller]
fn wait_for_status(api: &Api, what: &str, good: impl Fn(&Value) -> bool) -> Value {
    wait_for(DEADLINE, what, || {
        let all = api.read("/apis/fluvial.io/v1alpha1/namespaces/default/datasetmounts")?;
        let all: Value = serde_json::from_str(&all).map_err(|error| error.to_string())?;
        let status = all["items"][0]["status"].clone();
        if good(&status) { Ok(status) } else { Err(status.to_string()) }
    })
}

/// Waits until a process other than `previous` serves the mount, and returns its id.
#[track_caller]
fn wait_for_process(api: &Api, previous: &Value) -> Value {
    let is_new =
        |status: &Value| status["phase"] == "Mounted" && status["process"].is_u64() && status["process"] != *previous;
    wait_for_status(api, "a new mount process", is_new)["process"].clone()
}

/// Forwards messages until either side disconnects, and removes the protocol number from a hello.
async fn forward(from: &UnixSeqpacket, to: &UnixSeqpacket) {
    while let Ok(Some(Received { mut message, file })) = wire::receive::<Value>(from).await {
        if let Some(hello) = message.get_mut("Hello").and_then(Value::as_object_mut) {
            hello.remove("protocol").unwrap();
        }
        if wire::send(to, &message, file.as_ref()).await.is_err() {
            return;
        }
    }
}

/// Restarts the agent `m`, and connects its mount process to it as one that states no protocol number. The returned
/// thread ends with that connection.
fn upgrade_agent(federation: &mut Federation) -> JoinHandle<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    // The path of a socket must be short.
    let directory = File::open(federation.member_dir("m")).unwrap();
    let socket = format!("/proc/self/fd/{}/mounts.sock", directory.as_raw_fd());
    federation.kill_member("m");
    fs::remove_file(&socket).unwrap();
    let process = runtime.block_on(async {
        let mut listener = UnixSeqpacketListener::bind(&socket).unwrap();
        listener.accept().await.unwrap()
    });
    federation.run_member("m");
    wait_for_status(&federation.api, "the agent to expect the process", |status| {
        status.to_string().contains("has not reconnected")
    });
    let agent = runtime.block_on(async { UnixSeqpacket::connect(&socket).await.unwrap() });
    std::thread::spawn(move || {
        runtime.block_on(async move {
            tokio::select! {
                () = forward(&process, &agent) => {}
                () = forward(&agent, &process) => {}
            }
        });
    })
}

// An agent replaces a mount process that has another protocol number. Files and directories stay open.
#[test]
fn open_files_survive_the_replacement_of_a_mount_process_with_another_protocol() {
    let minio = Minio::start();
    minio.create_bucket("data");
    let contents = tree::bytes(7, 40 << 20);
    minio.put_object("data", "folder/large", &contents);
    minio.put_object("data", "folder/small", b"small");
    let mut federation = Federation::start(1, &["m"]);
    federation.api.s3_dataset("set", "data", &minio);
    let mount = Mounted::new(&federation.api, "set", federation.folder().join("mount"));
    let folder = mount.directory.join("folder");
    assert_eq!(fs::read(folder.join("small")).unwrap(), b"small");
    let [cached, unread] = ["small", "large"].map(|name| File::open(folder.join(name)).unwrap());
    let listing = fs::read_dir(&folder).unwrap();
    let first = wait_for_process(&federation.api, &Value::Null);

    let connection = upgrade_agent(&mut federation);

    let mut read = vec![0; contents.len()];
    unread.read_exact_at(&mut read, 0).unwrap();
    assert!(read == contents);
    wait_for_process(&federation.api, &first);
    connection.join().unwrap();
    cached.read_exact_at(&mut read[..5], 0).unwrap();
    assert_eq!(&read[..5], b"small");
    assert_eq!(listing.collect::<Result<Vec<_>, _>>().unwrap().len(), 2);
    drop((cached, unread));
    mount.end(&federation.api);
}

// A mount process with another protocol number than its agent is replaced only when nothing in the mount is open. Until
// then it reads without the cache, and the mount's status names a program that it waits for.
#[test]
fn a_writable_mount_process_with_another_protocol_is_replaced_once_it_is_idle() {
    let minio = Minio::start();
    let mut federation = Federation::start(1, &["m"]);
    writable_dataset(&federation.api, HomeKind::Bucket, "ReadWriteMany", federation.folder(), Some(&minio));
    let mount = Mounted::new(&federation.api, "set", federation.folder().join("mount"));
    let first = wait_for_process(&federation.api, &Value::Null);
    let mut unsaved = File::create(mount.directory.join("unsaved")).unwrap();
    unsaved.write_all(b"before ").unwrap();

    let connection = upgrade_agent(&mut federation);

    let user = format!("process {} uses it", std::process::id());
    let waiting = wait_for_status(&federation.api, "the mount to name its user", |status| {
        status["phase"] == "Mounted" && status.to_string().contains(&user)
    });
    assert_eq!(waiting["process"], first);
    unsaved.write_all(b"and after").unwrap();
    drop(unsaved);
    wait_for_process(&federation.api, &first);
    connection.join().unwrap();
    assert_eq!(fs::read(mount.directory.join("unsaved")).unwrap(), b"before and after");
    fs::write(mount.directory.join("later"), "later").unwrap();
    mount.end(&federation.api);
}
