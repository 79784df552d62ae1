//! Reading without a mount: through the hub, from an agent's S3 endpoint, and by descriptors from its socket.

pub(crate) mod client;
mod damage;
mod failover;
mod overwrites;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::path::Path;
use std::process::Command;

use fluvial_tests::bed::{bed_bin, free_port};
use fluvial_tests::federation::{Api, DEADLINE, Federation, Process, Up, stdout_of};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::steps::file_uri;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;

use self::client::{Settings, request};

const DATASETS: &str = "/apis/data.fluid.io/v1alpha1/namespaces/default/datasets";
/// The size of the large test file in bytes. It spans a few chunks and ends in a partial one.
const LARGE: usize = (9 << 20) + 7;

fn write(folder: &Path, path: &str, content: &[u8]) {
    fs::create_dir_all(folder.join(path).parent().unwrap()).unwrap();
    fs::write(folder.join(path), content).unwrap();
}

fn contents(opened: Result<Option<File>, u64>) -> Vec<u8> {
    let mut data = Vec::new();
    opened.unwrap().expect("a descriptor").read_to_end(&mut data).unwrap();
    data
}

fn cat(api: &Api, dataset: &str, path: &str) -> Vec<u8> {
    api.command().args(["dataset", "cat", dataset, path]).output().unwrap().stdout
}

#[track_caller]
fn until_status(s3: &Settings, key: &str, status: u16) {
    wait_for(DEADLINE, "another status", || match s3.get(key).err().unwrap_or(200) {
        found if found == status => Ok(()),
        found => Err(found),
    });
}

/// Checks HTTP range requests and conditional requests against a file's URL, and returns the file's entity tag.
fn follows_http(url: impl Fn(&str) -> String, content: &[u8]) -> String {
    let head = wait_for(DEADLINE, "the server", || request("HEAD", &url("HEAD"), &[]));
    let [length, tag, date] =
        ["content-length", "etag", "last-modified"].map(|name| head.headers()[name].to_str().unwrap());
    assert_eq!(length, LARGE.to_string());
    let weak = format!("W/{tag}");
    let end = format!("bytes={LARGE}-");
    let past = "Sun, 06 Nov 1994 08:49:37 GMT";
    let two = ("range", "bytes=0-1");
    for (headers, status, range) in [
        (vec![("range", "bytes=-8")], 206, LARGE - 8..LARGE),
        (vec![("range", "bytes=3000000-5000000")], 206, 3_000_000..5_000_001),
        (vec![("range", "bytes=9400000-")], 206, 9_400_000..LARGE),
        (vec![("range", "bytes=9400000-99999999999")], 206, 9_400_000..LARGE),
        (vec![("range", end.as_str())], 416, 0..0),
        (vec![two, ("if-range", tag)], 206, 0..2),
        (vec![two, ("if-range", date)], 206, 0..2),
        (vec![two, ("if-range", "\"other\"")], 200, 0..LARGE),
        (vec![two, ("if-match", tag), ("if-unmodified-since", past)], 206, 0..2),
        (vec![two, ("if-none-match", "\"other\""), ("if-modified-since", date)], 206, 0..2),
        (vec![("if-match", "\"other\"")], 412, 0..0),
        (vec![("if-unmodified-since", past)], 412, 0..0),
        (vec![("if-none-match", weak.as_str())], 304, 0..0),
        (vec![("if-modified-since", date)], 304, 0..0),
    ] {
        let response = request("GET", &url("GET"), &headers).unwrap();
        assert_eq!(response.status(), status, "{headers:?}");
        if status == 206 {
            assert_eq!(response.headers()["content-range"], format!("bytes {}-{}/{LARGE}", range.start, range.end - 1));
        }
        assert!(status >= 400 || response.body()[..] == content[range], "{headers:?}");
    }
    tag.to_owned()
}

// The local socket passes the cached file if that is complete. Without a cache, it passes the file in a source folder
// on this machine, so later writes show, or that in a copy on this machine, whose digest was checked since it last
// changed if it has up to 256 MiB. Any other file of up to 1 MiB is copied into memory. A file that its group or
// everyone may write is passed only to its owner and to root.
#[test]
fn a_bucket_is_read_from_its_source_and_then_from_a_cache() {
    let minio = Minio::start();
    let large = tree::bytes(1, LARGE);
    minio.create_bucket("data");
    for (key, content) in [("large", &large[..]), ("dir/ü +%.txt", b"small"), ("empty", b"")] {
        minio.put_object("data", key, content);
    }
    let up = Up::start(1, &["a", "b"]);
    let api = &up.api;
    api.s3_dataset("set", "data", &minio);

    let port = free_port();
    let mut proxy = Command::new(bed_bin("kubectl"));
    proxy.args(["proxy", &format!("--port={port}"), "--kubeconfig"]).arg(&api.kubeconfig);
    let _proxy = Process::start(&mut proxy, &up.folder().join("proxy.log"));
    let cold = Settings::of(api, &["set", "--cluster=a"]);
    assert_eq!(
        follows_http(|_| format!("http://127.0.0.1:{port}{DATASETS}/set/file?path=large"), &large),
        follows_http(|method| cold.url(method, "set/large"), &large)
    );
    let stat = |path: &str| api.kubectl(&["get", "--raw", &format!("{DATASETS}/set/tree?stat=true&path={path}")]);
    assert!(stat("dir").unwrap().contains("directory"));
    assert!(stat("none").unwrap_err().contains("NotFound"));
    assert_eq!(cold.get("set/empty").unwrap(), b"");
    for key in ["set/none", "set/dir", "set/dir/", "set/large/below", "set/", "set"] {
        assert_eq!(cold.get(key), Err(404), "{key}");
    }
    assert_eq!(cold.get("none/large"), Err(403), "the key is for one dataset");
    assert_eq!(contents(cold.open("set/dir/ü +%.txt", false)), b"small");
    assert!(cold.open("set/large", true).unwrap().is_none());

    // Read with rclone too, which signs headers instead of URLs.
    let script = format!(
        "{}\nexport RCLONE_S3_ENDPOINT=$AWS_ENDPOINT_URL RCLONE_S3_PROVIDER=Other \
         RCLONE_S3_ACCESS_KEY_ID=$AWS_ACCESS_KEY_ID RCLONE_S3_SECRET_ACCESS_KEY=$AWS_SECRET_ACCESS_KEY
         $0 lsf :s3: && $0 cat :s3:default/set --include '*.txt' --s3-list-version=1 --s3-list-chunk=1 --s3-list-url-encode=true",
        api.fluvial(&["dataset", "s3", "set"]).unwrap()
    );
    let rclone = Command::new("/bin/sh")
        .env_clear()
        .env("HOME", up.folder())
        .args(["-c", &script])
        .arg(bed_bin("rclone"))
        .output();
    assert_eq!(stdout_of(rclone.unwrap()).unwrap(), "default/\nsmall");

    // The large file is not placed, so it is cached when it is read.
    api.fluvial(&["cluster", "label", "b", "gpu=yes"]).unwrap();
    api.fluvial(&["placement", "create", "p", "--dataset=set", "--cluster-selector=gpu=yes", "--path=dir", "--wait"])
        .unwrap();
    let warm = Settings::of(api, &["set"]);
    assert_eq!(warm.field("cluster"), "b");
    let footer = request("GET", &warm.url("GET", "set/large"), &[("range", "bytes=-8")]).unwrap();
    assert_eq!(footer.body()[..], large[LARGE - 8..]);
    assert!(contents(warm.open("set/large", true)) == large);

    minio.put_object("data", "large", b"replaced");
    assert_eq!(cold.get("set/large").err(), Some(409));
    assert!(warm.get("set/large").unwrap() == large);
    assert!(cat(api, "set", "large") == large);
    assert!(warm.open("set/large", false).unwrap().unwrap().write(b"x").is_err());
    assert_eq!(cold.with("url", warm.field("url")).get("set/empty"), Err(403), "a key is valid for only one cluster");
    api.fluvial(&["dataset", "rescan", "set"]).unwrap();
    until_status(&cold, "set/large", 200);
    assert_eq!(cold.get("set/large").unwrap(), b"replaced");
}

// The endpoint supports GetObject and HeadObject, both versions of ListObjects, ListBuckets, HeadBucket and
// GetBucketLocation. It follows symbolic links, but listings omit empty directories and links to directories.
#[test]
fn listings_are_in_key_order_for_every_prefix_delimiter_and_page_size() {
    let up = Up::start(1, &["a"]);
    let folder = up.folder().join("source");
    let wide = up.folder().join("wide");
    let paths = ["a/x", "a/y/z", "a/y.z", "a-b/c", "a-b-c/d", "a-b.txt", "a.txt", "a0", "ab/c", "b"];
    paths.iter().for_each(|path| write(&folder, path, b"x"));
    fs::create_dir_all(folder.join("a/empty/deeper")).unwrap();
    std::os::unix::fs::symlink("b", folder.join("a.link")).unwrap();
    std::os::unix::fs::symlink("ab", folder.join("directory.link")).unwrap();
    let mut keys = Vec::new();
    for name in ["set", "set-2"] {
        up.api.path_dataset(name, &folder);
        keys.extend(paths.iter().chain(&["a.link"]).map(|path| format!("{name}/{path}")));
    }
    // Only the variables have one key for several datasets.
    let variables = up.api.run("dataset s3 set set-2");
    let variable = |name| variables.split_once(name).unwrap().1.split(';').next().unwrap();
    let s3 = Settings::of(&up.api, &["set"]).with("accessKeyId", variable("AWS_ACCESS_KEY_ID="));
    let s3 = s3.with("secretAccessKey", variable("AWS_SECRET_ACCESS_KEY="));
    for prefix in
        ["", "set", "set/", "set/a", "set/a/", "set/a-b", "set/a/y", "set/b", "set/b/", "set/none/", "none", "/"]
    {
        for delimiter in ["", "/", "-"] {
            let entry = |key: &String| {
                let rest = key.strip_prefix(prefix)?;
                let at = if delimiter.is_empty() { None } else { rest.find(delimiter) };
                Some(key[..at.map_or(key.len(), |at| prefix.len() + at + 1)].to_owned())
            };
            let expected = Vec::from_iter(keys.iter().filter_map(entry).collect::<BTreeSet<_>>());
            for size in [1, 1000] {
                assert_eq!(s3.list(prefix, delimiter, size), expected, "{prefix:?} {delimiter:?} {size}");
            }
        }
    }

    // Create a directory whose entries fill several manifest blocks.
    let keys: Vec<_> = (0..1500).map(|number| format!("wide/{number:0200}")).collect();
    keys.iter().for_each(|key| write(up.folder(), key, b""));
    up.api.path_dataset("wide", &wide);
    assert!(Settings::of(&up.api, &["wide"]).list("wide/", "/", 5000) == keys);
}

// Agents notice the end of a key, changed permissions and new versions within seconds.
#[test]
fn keys_have_their_users_permissions_and_are_revoked_with_them() {
    let mut federation = Federation::start(1, &[]);
    let api = federation.api.clone();
    let folder = federation.folder().to_owned();
    let source = folder.join("allowed/source");
    write(&source, "file", b"content");
    federation.member_arguments = vec![format!("--local={}", folder.join("allowed").display())];
    federation.add_member("a");
    write(&folder, "allowed/private/file", b"secret");
    let roots = [("shared", source), ("private", folder.join("allowed/private"))]
        .map(|(name, source)| api.path_dataset(name, &source)["status"]["root"].as_str().unwrap().to_owned());
    assert!(api.fluvial(&["dataset", "s3", "shared"]).unwrap_err().contains("--s3-listen"));
    let outside = api.fluvial(&["storage", "create", "s", "--cluster=a", "--uri", &file_uri(&folder.join("outside"))]);
    assert!(outside.unwrap_err().contains("is not below"));

    federation.member_arguments.push(format!("--s3-listen=127.0.0.1:{}", free_port()));
    let restart = |federation: &mut Federation| {
        federation.kill_member("a");
        federation.run_member("a");
        wait_for(DEADLINE, "the endpoint", || api.fluvial(&["dataset", "s3", "shared"]));
    };
    restart(&mut federation);
    let [ann, bob, eve] = [("ann", "--ttl=1h"), ("bob", "--ttl=1h"), ("eve", "--token")].map(|(name, option)| {
        let user = Api { kubeconfig: folder.join(name) };
        api.fluvial(&["user", "create", name, option, "-f", user.kubeconfig.to_str().unwrap()]).unwrap();
        api.fluvial(&["dataset", "share", "shared", "--with", name]).unwrap();
        wait_for(DEADLINE, "the share", || user.fluvial(&["dataset", "ls", "shared"]));
        let s3 = Settings::of(&user, &["shared"]);
        assert_eq!(s3.get("shared/file").unwrap(), b"content");
        s3
    });
    let expires: jiff::Timestamp = ann.field("expiresAt").parse().unwrap();
    assert!(expires.duration_since(jiff::Timestamp::now()).as_hours() < 2, "the key outlives the certificate");
    assert_eq!(contents(ann.open("shared/file", false)), b"content");
    assert_eq!(ann.list("", "", 10), ["shared/file"]);
    assert_eq!(ann.open("shared/../source/file", false).err(), Some(404));
    assert_eq!(roots.map(|root| ann.head_version("shared/file", &root)), [200, 404]);
    let mut of_another_protocol = ann.clone();
    of_another_protocol.0[fluvial_base::compatibility::HEADER] = (fluvial_base::compatibility::PROTOCOL + 1).into();
    assert_eq!(of_another_protocol.open("shared/file", false).err(), Some(400));
    let [wrong_id, wrong_secret] = ["accessKeyId", "secretAccessKey"].map(|field| ann.with(field, "wrong"));
    for (s3, key) in [(&ann, "private/file"), (&wrong_id, "shared/file"), (&wrong_secret, "shared/file")] {
        assert_eq!((s3.get(key).err(), s3.open(key, false).err()), (Some(403), Some(403)));
    }
    let unsigned = format!("{}/default/shared/file", ann.field("url"));
    for (method, url) in [("GET", unsigned), ("DELETE", ann.url("DELETE", "shared/file"))] {
        assert_eq!(request(method, &url, &[]).unwrap().status(), 403);
    }

    let admin = Settings::of(&api, &["shared"]);
    assert_eq!((admin.get("private/file").err(), admin.open("private/file", false).err()), (Some(403), Some(403)));
    assert_eq!(admin.list("", "", 10), ["shared/file"], "a key shows only the named datasets");
    let variables = api.fluvial(&["dataset", "s3", "shared", "private@1"]).unwrap();
    let variable = |name: &str| variables.split_once(&format!("{name}=")).unwrap().1.split_once(';').unwrap().0;
    let both = admin.with("accessKeyId", variable("KEY_ID")).with("secretAccessKey", variable("SECRET_ACCESS_KEY"));
    assert_eq!(both.list("", "", 10), ["private/file", "shared/file"]);
    assert_eq!(both.get("private/file").unwrap(), b"secret");
    let brief = Settings::of(&api, &["shared", "--ttl=1s"]);
    api.fluvial(&["dataset", "unshare", "shared", "--with", "ann"]).unwrap();
    api.fluvial(&["user", "revoke", "bob"]).unwrap();
    api.kubectl(&["delete", "usertokens", "--all"]).unwrap();
    for s3 in [&ann, &bob, &eve, &brief] {
        until_status(s3, "shared/file", 403);
    }

    // The S3 keys stay valid when the agent restarts, but reads are refused if its new `--local` excludes the folder.
    federation.member_arguments[0] = format!("--local={}", folder.join("other").display());
    restart(&mut federation);
    let refused = request("GET", &admin.url("GET", "shared/file"), &[]).unwrap();
    assert!(String::from_utf8_lossy(refused.body()).contains("is not below"));
    federation.kill_hub(1);
    let started = std::time::Instant::now();
    wait_for(DEADLINE, "a refresh of the key to fail", || {
        let elapsed = started.elapsed();
        assert_eq!(admin.list("shared/", "", 10), ["shared/file"], "known keys work without a hub");
        if elapsed.as_secs() >= 2 { Ok(()) } else { Err(elapsed) }
    });
}

// The ETag that Fluvial serves needs no digest. It is made from the file's time and size, and the dataset's count of
// rewrites that changed neither.
#[test]
fn a_version_keeps_its_names_and_etags_when_it_is_copied() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = up.folder().join("source");
    let run = |line: &str| api.fluvial(&line.split(' ').collect::<Vec<_>>());
    write(&source, "blobs/a", b"first");
    write(&source, "old", b"moves");
    std::os::unix::fs::symlink("blobs/a", source.join("link")).unwrap();
    api.path_dataset("set", &source);
    api.path_storage("mirror", "a", &up.folder().join("mirror"));
    let scanned = api.get("dataset", "set").unwrap()["status"]["root"].as_str().unwrap()[..8].to_owned();
    let s3 = Settings::of(api, &["set"]);
    let etag = |key| request("HEAD", &s3.url("HEAD", key), &[]).unwrap().headers()["etag"].clone();
    let before = etag("set/blobs/a");
    run("sync set --to mirror --wait").unwrap();
    run("dataset tag set v1").unwrap();
    assert_eq!(etag("set@1/blobs/a"), before);

    let modified = fs::metadata(source.join("blobs/a")).unwrap().modified().unwrap();
    write(&source, "blobs/a", b"other");
    File::open(source.join("blobs/a")).unwrap().set_modified(modified).unwrap();
    fs::rename(source.join("old"), source.join("new")).unwrap();
    run("sync set --to mirror --wait").unwrap();
    assert_ne!(etag("set@2/blobs/a"), before, "other bytes of the same size and time");
    for versions in ["set v1", "set 1 2", "set@v1 set@2", &format!("set {scanned}")] {
        assert_eq!(run(&format!("dataset diff {versions}")).unwrap(), "~ blobs/a (digest)\nR old -> new\n");
    }
    assert_eq!(s3.list("set@v1/", "", 2), ["set@v1/blobs/a", "set@v1/link", "set@v1/old"]);
    assert_eq!(s3.get("set@v1/link").unwrap(), b"first");
    assert_eq!(cat(api, &format!("set@{scanned}"), "link"), b"first");

    write(&source, "new", b"changed");
    run("sync set --to mirror --keep 0 --wait").unwrap();
    // No copy has version 2, but its unchanged files are read from the source.
    assert_eq!(["null", "v1", "2", "9"].map(|version| s3.head_version("set/link", version)), [200, 200, 200, 404]);
    assert_eq!(s3.get("set@2/link").unwrap(), b"other");
    let refusal = run("dataset cat set@2:new").unwrap_err();
    assert!(refusal.contains("version 2"), "{refusal}");
    assert!(run("dataset ls set@v2").unwrap_err().contains("no version \"v2\""));
}

// Promise: security/revocation
#[test]
fn a_removed_cluster_serves_no_more_reads() {
    let mut federation = Federation::start(1, &[]);
    let api = federation.api.clone();
    let source = federation.folder().join("source");
    write(&source, "file", b"content");
    federation.member_arguments = vec![format!("--s3-listen=127.0.0.1:{}", free_port())];
    federation.add_member("a");
    api.path_dataset("d", &source);
    wait_for(DEADLINE, "the endpoint", || api.fluvial(&["dataset", "s3", "d"]));
    let s3 = Settings::of(&api, &["d"]);
    until_status(&s3, "d/file", 200);
    api.kubectl(&["delete", "cluster", "a", "--wait=false"]).unwrap();
    until_status(&s3, "d/file", 403);
}

#[test]
fn an_agent_scans_no_source_outside_its_local_directory() {
    let mut federation = Federation::start(1, &[]);
    let api = federation.api.clone();
    let folder = federation.folder().to_owned();
    write(&folder, "allowed/source/file", b"content");
    write(&folder, "outside/file", b"secret");
    federation.member_arguments = vec![format!("--local={}", folder.join("allowed").display())];
    federation.add_member("a");
    api.path_dataset("inside", &folder.join("allowed/source"));

    let head = "apiVersion: data.fluid.io/v1alpha1, kind: Dataset, metadata: {name: outside}";
    let uri = file_uri(&folder.join("outside"));
    api.apply(&format!("{{{head}, spec: {{mounts: [{{mountPoint: '{uri}', path: /}}]}}}}")).unwrap();
    let refused =
        api.wait_until("dataset", "outside", "/status/conditions", |all| all.to_string().contains("is not below"));
    assert!(refused["status"]["root"].is_null(), "{refused}");
}
