//! Runs the `sh` blocks of the manual in one shell each, as a reader would paste them.
//!
//! Only port numbers are replaced. The reader's `~/.kube/config` points at a listener that must never be called.

use std::fs::{self, File};
use std::net::TcpListener;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use fluvial_tests::bed::{bed_bin, free_port, repo_root};
use fluvial_tests::servers::azurite::Azurite;
use fluvial_tests::servers::etcd::Etcd;
use fluvial_tests::servers::issuer::{Issuer, unix_now};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::wait::wait_for;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde_json::json;

/// How long a script may run. It is below the test runner's limit, so that a script that hangs still has its transcript
/// printed.
const DEADLINE: Duration = Duration::from_secs(330);

fn read(file: &str) -> String {
    fs::read_to_string(repo_root().join(file)).unwrap()
}

fn blocks_in(language: &str, page: &str) -> Vec<String> {
    let text = read(page);
    let fence = format!("```{language}\n");
    let blocks: Vec<String> =
        text.split(&fence).skip(1).map(|rest| rest.split_once("```").unwrap().0.to_owned()).collect();
    assert!(!blocks.is_empty(), "{page} has no {language} block");
    blocks
}

fn blocks(page: &str) -> Vec<String> {
    blocks_in("sh", page)
}

/// Returns the shell blocks of a manual page as one script. `fluvial up --detach` gets an explicit port in place of the
/// default one.
fn commands(page: &str) -> String {
    blocks(page).concat().replace("fluvial up --detach\n", "fluvial up --detach --listen 127.0.0.1:7461\n")
}

/// Returns a shell command that passes `manifest` to `fluvial apply`.
fn apply(manifest: &str) -> String {
    format!("fluvial apply -f - <<'END'\n{manifest}END\n")
}

fn run(mut script: String, variables: &[(&str, &str)]) {
    for port in (7441..=7445).chain([7461]) {
        script = script.replace(&format!("127.0.0.1:{port}"), &format!("127.0.0.1:{}", free_port()));
    }
    let folder = tempfile::tempdir().unwrap();
    let home = folder.path();
    let foreign = TcpListener::bind("127.0.0.1:0").unwrap();
    let config = format!(
        "{{apiVersion: v1, kind: Config, current-context: p, contexts: [{{name: p, context: {{cluster: p}}}}], \
         clusters: [{{name: p, cluster: {{server: 'http://{}'}}}}]}}",
        foreign.local_addr().unwrap()
    );
    fs::create_dir(home.join(".kube")).unwrap();
    fs::write(home.join(".kube/config"), config).unwrap();
    fs::write(home.join("script"), format!("trap 'fluvial down' EXIT\nPS4='+$SECONDS '\n{script}")).unwrap();
    let programs = [Path::new(env!("CARGO_BIN_EXE_fluvial")), &bed_bin("kubectl")]
        .map(|program| program.parent().unwrap().display().to_string());
    let transcript = File::create(home.join("transcript")).unwrap();
    let mut shell = Command::new("timeout")
        .args([&DEADLINE.as_secs().to_string(), "bash", "-ex", "-o", "pipefail", "script"])
        .current_dir(home)
        .env_clear()
        .env("PATH", format!("{}:{}", programs.join(":"), std::env::var("PATH").unwrap()))
        .env("HOME", home)
        .env("TMPDIR", home)
        .env("FLUVIAL_UNTIL_REBOOT", "true")
        .envs(variables.iter().copied())
        .stdin(Stdio::null())
        .stdout(transcript.try_clone().unwrap())
        .stderr(transcript)
        .process_group(0)
        .spawn()
        .unwrap();
    let status = shell.wait().unwrap();
    // Kill whatever the script left running in the background.
    let _ = killpg(Pid::from_raw(shell.id().try_into().unwrap()), Signal::SIGKILL);
    eprintln!("{}", String::from_utf8_lossy(&fs::read(home.join("transcript")).unwrap()));
    assert!(status.success(), "the script exited with {status}");
    foreign.set_nonblocking(true).unwrap();
    assert!(foreign.accept().is_err(), "a command called the cluster of ~/.kube/config");
}

/// Runs `script` with the AWS variables of a new MinIO server, and asserts that it has copied `raw/photos` to
/// `archive/photos`.
fn run_with_buckets(script: String) {
    let minio = Minio::start();
    minio.create_bucket("raw");
    minio.create_bucket("archive");
    minio.put_object("raw", "photos/cat.jpg", b"cat");
    let variables = [
        ("AWS_ENDPOINT_URL", minio.endpoint.as_str()),
        ("AWS_ACCESS_KEY_ID", minio.access_key.as_str()),
        ("AWS_SECRET_ACCESS_KEY", minio.secret_key.as_str()),
        ("AWS_EC2_METADATA_DISABLED", "true"),
    ];
    run(script, &variables);
    assert_eq!(minio.get_object("archive", "photos/cat.jpg"), b"cat");
}

// Each location is tried with the command's keys before anything is stored, so a wrong key replaces no good one.
//
// Registered objects have the label `fluvial.io/registered`, and a Storage gets a directory `.fluvial-versions`. The
// target is its own Storage if it is a mount point or the user's home, or if the directory above may not be used.
// The caller of the route `locations` must be allowed to list the namespace's datasets, and to make each write that the
// request causes.
//
// Clients send `POST /apis/fluvial.io/v1alpha1/namespaces/NAMESPACE/locations`, with the fields of
// `model/kinds/src/answers/locations.rs`. After 20 seconds, the hub sends the status 200 and newlines until the JSON is
// ready. A failure is then an object of the kind `Status`.
// Promise: locations/registered
#[test]
fn folders_and_uris_are_registered_once_and_mistakes_leave_nothing() {
    run_with_buckets(read("cli/tests/first_hour/locations.sh"));
}

// Repeating a follower's command with other keys gives it those keys, and starts no second follower. Temporary keys do
// not replace a follower's lasting ones.
// A command is refused if a follower or schedule copies the other way between the same places, or keeps the target with
// other options or another filter.
// A dataset or Storage that somebody has created is never changed. A location in such a Storage is opened with the
// Storage's keys. If the command has other options, the hub registers another object or refuses the command.
// If the source is one file, a target that ends in the file's name means the directory above. A target with another
// name and the same extension is the file's new name, as in `sync ./db.sql --to s3://dumps/monday.sql`, unless it is a
// directory or ends in `/`. Any other target is a directory. As in rsync, such a sync removes no other file, even with
// `--delete-foreign`.
// The source of an earlier command can be the target of a later one, so a pair can be reversed. Targets may also lie
// inside each other, and inside other sources. A Storage's `.fluvial-versions` is not copied.
//
// Ctrl-C and SIGTERM cancel the sync that the command has begun. After `--timeout`, the sync goes on.
// A command may write only into those sources and copies that commands with locations have registered in its namespace.
// Even then it may not write inside a copy that keeps versions or belongs to a rule, or into a dataset after its
// cutover. A sync into a protected folder is an ordinary change there, which the rule passes on to its copies.
//
// Targets may lie inside each other or inside other sources. A command is refused if a follower, schedule or rule keeps
// its target with other options. A renamed source folder needs `--take-over` once. A target that is a whole bucket
// becomes the Storage itself.
// Promise: locations/second-source
#[test]
fn commands_on_the_same_places_do_not_overrule_each_other() {
    run_with_buckets(read("cli/tests/first_hour/same-places.sh"));
}

// If the order of its flags does not choose the rules of rsync or the AWS CLI, a command takes the files that match an
// `--include`, if there is one, and no `--exclude`.
// If the source is one file, a target that ends in the file's name means the directory above.
//
// `--exclude '*.log' --include keep.log` is refused, and so is `--include '*.jpg' --exclude '*'`, since rsync would
// enter no directory. Without `--include` or a `!` pattern, an `--exclude` such as `cache/*` or `a/*.log` is refused,
// because rsync, the AWS CLI and a `.gitignore` disagree on it; `/cache/*`, `**/cache/*` and `/a/**/*.log` say what is
// meant.
// Unlike in both tools, `--include` takes all that is in a matching directory. Unlike in the AWS CLI, a bare name
// matches at any depth, `/NAME` and `DIR/` are not ignored, and an `--exclude` after the last `--include` also leaves
// out what it would in a `.gitignore`.
// Promise: locations/filter-order
#[test]
fn the_habits_of_rsync_rclone_and_the_aws_cli_work_or_are_refused() {
    run_with_buckets(read("cli/tests/first_hour/habits.sh"));
}

// Objects that other tools wrote, and the files of web servers, HDFS and Hugging Face, have no mode. In a folder, new
// files and directories then get 644 or 755, less the umask, and existing ones keep their mode. On your local fleet
// that is the umask of the `sync` command, and otherwise the agent's.
// The first sync takes from an existing top directory the permissions that the source's lacks, unless other users may
// write to it.
// Limits: with `skip_unsupported`, the versions and copies of a dataset that a user has created hold only links that
// stay inside it. A mount shows a link as it is, so a program that opens it reaches what that program could reach
// anyway. A bucket records a directory's mode only if it is not 755, so such a directory comes back as one without a
// mode. Of the lost attributes, only `user.*` and `security.capability` are reported, and with `--include` none of a
// directory.
// `--delete-foreign` leaves, and reports as `Foreign`, a directory that is unreadable or whose name is not UTF-8, and
// over SFTP or a relay every such name. A pass that reads a version and copies no odd keys leaves those of the target.
//
// With `dataset cp`, a file of mode 644 obeys the umask, or keeps the mode of the file that it overwrites.
// Promise: sync/delete-foreign
// Promise: sync/links
#[test]
fn folders_keep_their_links_and_modes_and_can_be_mirrored_exactly() {
    run_with_buckets(read("cli/tests/first_hour/folders.sh"));
}

#[test]
fn backups_and_restores_need_only_their_places_and_the_password() {
    run_with_buckets(read("cli/tests/first_hour/backups.sh"));
}

#[test]
fn each_command_brings_its_own_server_and_identity() {
    let live = Minio::start();
    let trial = Minio::start();
    let azurite = Azurite::start();
    let configurations = [("live", &live), ("trial", &trial)].map(|(name, minio)| {
        minio.create_bucket("data");
        format!(
            "echo '[default]\nendpoint_url = {}\naws_access_key_id = {}\naws_secret_access_key = {}' >{name}\n",
            minio.endpoint, minio.access_key, minio.secret_key
        )
    });
    let account = format!("BlobEndpoint={};AccountName=devstoreaccount1", azurite.endpoint);
    let variables = [("AWS_EC2_METADATA_DISABLED", "true"), ("BLOB_ACCOUNT", &account), ("BLOB_KEY", Azurite::KEY)];
    run(configurations.concat() + &read("cli/tests/first_hour/identities.sh"), &variables);
    assert_eq!(live.get_object("data", "site/index.html"), b"live");
    assert_eq!(trial.get_object("data", "site/index.html"), b"trial");
    assert_eq!(trial.get_object("data", "both/index.html"), b"trial");
    assert_eq!(live.get_object("data", "keys/index.html"), b"trial");
    assert_eq!(azurite.blob("site/index.html"), b"live");
}

/// Runs the examples of `docs/guides/cloud-accounts.md`. Stand-ins replace the clouds' command-line tools and write the
/// same files, and local servers replace the clouds.
#[test]
fn the_guide_copies_a_bucket_from_s3_to_r2_gcs_and_azure() {
    let s3 = Minio::start();
    let r2 = Minio::start();
    let azurite = Azurite::start();
    s3.create_bucket("raw");
    r2.create_bucket("archive");
    let large = fluvial_tests::tree::bytes(1, 9 << 20);
    s3.put_object("raw", "photos/cat.jpg", b"cat");
    s3.put_object("raw", "photos/film.mp4", &large);
    let [to_r2, to_gcs, to_azure]: [String; 3] =
        blocks("docs/guides/cloud-accounts.md")[..3].to_vec().try_into().unwrap();
    let script = read("cli/tests/first_hour/other-clouds.sh")
        .replace("GUIDE_R2\n", &to_r2.replace("https://ACCOUNT_ID.r2.cloudflarestorage.com", "$STAND_IN_R2"))
        .replace("GUIDE_GCS\n", &to_gcs)
        .replace("GUIDE_AZURE\n", &to_azure.replace("ACCOUNT", "devstoreaccount1").replace("//archive", "//container"));
    let stand_ins = repo_root().join("tests/tests/copies/cloud_accounts/other_clouds.py");
    let variables = [
        ("STAND_INS", stand_ins.to_str().unwrap()),
        ("S3_URL", &s3.endpoint),
        ("S3_KEY", &s3.access_key),
        ("S3_SECRET", &s3.secret_key),
        ("R2_URL", &r2.endpoint),
        ("R2_KEY", &r2.access_key),
        ("R2_SECRET", &r2.secret_key),
        ("BLOB_URL", &azurite.endpoint),
        ("BLOB_SAS", fluvial_tests::servers::azurite::TOKEN),
        ("BLOB_KEY", Azurite::KEY),
    ];
    run(script, &variables);
    assert!(r2.get_object("archive", "photos/film.mp4") == large);
    assert!(azurite.blob("photos/film.mp4") == large);
}

/// Source and target pairs that were registered earlier are not copied again. If `FLUVIAL_EARLIER_BIN` names an older
/// `fluvial` binary, that binary registers them.
// A command that finds the default or a detached fleet on a lower protocol number restarts it with its own program, and
// says so. The fleet keeps its options, environment, systemd unit, mounts and open files. A fleet with a higher number
// is refused.
#[test]
fn pairs_of_the_previous_release_go_on_without_a_new_copy() {
    let earlier = std::env::var("FLUVIAL_EARLIER_BIN").unwrap_or_default();
    let script = read("cli/tests/first_hour/registered-pairs.sh");
    run_with_buckets(format!("EARLIER={}\n{script}", shell_words::quote(&earlier)));
}

// - `verify A B` needs no earlier sync. `--exclude` and `--include` choose its files, and it skips directories named
//   `.fluvial-versions` at any depth.
// - `fluvial ls LOCATION` shows what is there now, in path order. `--recursive` includes subdirectories. Entries that a
//   sync would leave out are named in a warning.
// A dry run's plan and its list of files are those that the real run would get.
// `fluvial verify LOCATION` compares copies with what was recorded when they were written: all copies if the location
// is a source, or the copy that lies there. It does not notice later changes of the source.
//
// If the real run would have to wait, for example for a cluster or a grant, the dry run fails and names the cause. It
// does not notice a storage class or KMS key that the store refuses.
// A bucket's listing has no modes, shows links as files, and has the times of the uploads. Stores without the S3 API
// are listed in full even without `--recursive`.
// Times and empty directories are not compared, and one agent must reach both ends of a comparison. Listings and
// comparisons need the rights to create a dataset for each location, and to list the files of the namespace's datasets.
// For each path in the answer's `reports` or `comparison.reportPath`, `GET PATH/report` lists the files as JSON lines.
// A client must read it at once, because no stored object keeps the list.
//
// The reads of a comparison are neither priced nor limited by Links.
//
// `sync --dry-run`, `ls` and `verify A B` create no Dataset, Storage, Secret or DataMigrate. A dry run does not create
// its target.
// Promise: locations/comparison
#[test]
fn locations_are_previewed_listed_and_compared_without_registering_them() {
    run_with_buckets(read("cli/tests/first_hour/inspections.sh"));
}

// `ls` takes a URI as a pattern unless a key has that very name. `restore URI` gets back the object that a pipe has
// replaced. A sync of one file removes nothing whatever its flags, and may write to either end of a cutover. The prefix
// of a bucket may contain `#`, but not `?`.
#[test]
fn buckets_patterns_headers_and_pipes_need_only_a_uri() {
    let minio = Minio::start();
    let azurite = Azurite::start();
    minio.create_bucket("raw");
    minio.create_bucket("archive");
    minio.put_with("raw/photos/cat.jpg", &[("x-amz-meta-camera", "old")], b"cat");
    minio.set_tag("raw", "photos/cat.jpg", "animal", "yes");
    let account = format!("BlobEndpoint={};AccountName=devstoreaccount1;AccountKey={}", azurite.endpoint, Azurite::KEY);
    let variables = [
        ("AWS_ENDPOINT_URL", minio.endpoint.as_str()),
        ("AWS_ACCESS_KEY_ID", minio.access_key.as_str()),
        ("AWS_SECRET_ACCESS_KEY", minio.secret_key.as_str()),
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("AZURE_STORAGE_CONNECTION_STRING", account.as_str()),
    ];
    run(read("cli/tests/first_hour/small-verbs.sh"), &variables);
}

// - A fleet that is started for a dry run runs no stored work. It serves only that command and ends with it, even if
//   the command is killed. Other commands that would start the fleet wait until then.
// - A command that waits for the local fleet fails when the fleet has stopped.
// - Commands that arrive together start one fleet. The others wait for it.
// - If the fleet's port is taken, it runs on any free one, and updates its kubeconfig. The port stays if the fleet has
//   several hubs, listens on more than the loopback interface, or was started with `--data-dir`.
// - The fleet keeps the proxy variables and the umask that it was started with. A later command that sets other
//   proxies, or has a stricter umask, prints a warning. A sync still applies its own umask to what it copies.
// The fleet inherits no open files, so `flock LOCK fluvial sync …` releases its lock. It inherits neither the clouds'
// variables, such as `AWS_CONFIG_FILE`, nor `SSH_AUTH_SOCK`. Switches such as `AWS_EC2_METADATA_DISABLED` stay.
// When a command starts the fleet, the unfinished one-time syncs between locations are cancelled before they copy
// another file. What they have copied stays, and the same sync continues from there.
//
// A start lists the followers, schedules and rules that it resumes, each with the command that stops it. A fleet that
// takes another port updates no copies of its kubeconfig.
#[test]
fn a_fleet_that_a_command_starts_does_nothing_unasked() {
    run(read("cli/tests/first_hour/local-fleet.sh"), &[]);
}

// A command refuses a server that is not a hub. `fluvial up` links the default kubeconfig only while its fleet runs,
// and not if a script runs it in the foreground with `--data-dir`. Without `--kubeconfig`,
// `member join --platform kubernetes` asks before it installs anything, and in a script it requires `$KUBECONFIG`.
//
// Only `member join --platform kubernetes` reads kubectl's own configuration. In `dataset list`, `1/2` under COPIES
// means that one copy is current and a rule asks for two. A share is a Role and a RoleBinding named
// `fluvial:share:NAME`.
#[test]
fn the_first_steps_and_the_command_line_guide_run_as_pasted() {
    let minio = Minio::start();
    minio.create_bucket("tour");
    let mut script = blocks("docs/getting-started/first-steps.md");
    let stop = script.pop().unwrap();
    script[0] += "diff -r photos disk/photos\ndiff -r photos shelf/photos\nrm -r ~/.local/share/fluvial\n";
    script.extend(blocks("docs/guides/cli.md"));
    script.extend([read("cli/tests/first_hour/after-the-tour.sh"), stop, read("cli/tests/first_hour/defaults.sh")]);
    let variables = [
        ("S3_ENDPOINT", minio.endpoint.as_str()),
        ("S3_REGION", "us-east-1"),
        ("S3_BUCKET", "tour"),
        ("AWS_ACCESS_KEY_ID", minio.access_key.as_str()),
        ("AWS_SECRET_ACCESS_KEY", minio.secret_key.as_str()),
    ];
    run(script.concat(), &variables);
}

// After a rotation of the key of Secrets, their earlier revisions can no longer be read.
#[test]
fn the_guide_to_maintaining_hubs_runs_as_pasted() {
    let etcd = Etcd::start(1, true);
    etcd.wait();
    let [ca, cert, key] = ["ca.pem", "cert.pem", "key.pem"].map(|name| etcd.file(name).display().to_string());
    let mut script = blocks("docs/guides/maintaining-hubs.md");
    // An agent and a hub get SIGHUP early on, and must last until the manual stops them.
    let started = script.iter().position(|block| block.contains("agent=$!")).unwrap();
    let hangup = "until fluvial cluster list | grep Ready; do sleep 0.1; done\nkill -HUP $agent $hub3\n";
    script.insert(started + 1, hangup.to_owned());
    let end = script.iter().position(|block| block.contains("-TERM $agent")).unwrap();
    script.insert(end, "kill -0 $agent\n".to_owned());
    script.push(read("cli/tests/first_hour/foreign-server.sh"));
    let script = script.concat();
    run(
        script,
        &[("ETCD_ENDPOINTS", &etcd.endpoints().join(",")), ("ETCD_CA", &ca), ("ETCD_CERT", &cert), ("ETCD_KEY", &key)],
    );
}

#[test]
fn the_sync_guide_runs_as_pasted() {
    let page = "docs/guides/sync.md";
    run(commands(page) + "diff -r source new/train\n" + &apply(&blocks_in("yaml", page)[0]), &[]);
}

#[test]
fn the_guide_survives_a_lost_cloud() {
    let page = "docs/guides/lost-cloud.md";
    let script = commands(page).replacen("mv east lost\n", &(apply(&blocks_in("yaml", page)[0]) + "mv east lost\n"), 1);
    run(script + "trap - EXIT\ndiff -r west/sales west/spare/sales || diff -r east/photos west/spare/photos\n", &[]);
}

/// Returns the two example scripts of `docs/guides/going-back.md`. Each ends by stopping the fleet that it started.
fn examples_of_going_back() -> [String; 2] {
    let script = commands("docs/guides/going-back.md");
    let examples: Vec<String> =
        script.split_inclusive("fluvial down\n").map(|example| format!("{example}trap - EXIT\n")).collect();
    examples.try_into().unwrap()
}

// With a path in a copy or a bucket, `restore` writes to the current directory, since the next sync would undo a change
// to a copy.
#[test]
fn the_guide_gets_a_file_back_and_erases_another() {
    let [one_file, _] = examples_of_going_back();
    run(one_file, &[]);
}

// The other way back, `dataset rollback`, is refused while a writable mount or an external engine serves the sources.
// Rules bring their copies to the version of a rollback.
#[test]
fn the_guide_goes_back_from_a_damaged_source() {
    let [_, damaged_source] = examples_of_going_back();
    run(damaged_source, &[]);
}

// An undo first lists the new source. If files were added, changed or removed there since the cutover, it counts and
// lists them, and fails with `SourceChanged` unless you pass `--abandon-changes` or have synced them back.
#[test]
fn the_guide_moves_a_bucket_to_another_server() {
    let old = Minio::start();
    let new = Minio::start();
    old.create_bucket("photos");
    new.create_bucket("photos-new");
    old.put_object("photos", "2026/cat.jpg", b"cat");
    old.put_object("photos", "2026/dog.jpg", b"dog");
    old.put_object("photos", "2026/owl.jpg", b"owl");
    let profile = |(name, minio): (&str, &Minio)| {
        format!(
            "[profile {name}]\nregion = us-east-1\nendpoint_url = {}\naws_access_key_id = {}\naws_secret_access_key = {}\n",
            minio.endpoint, minio.access_key, minio.secret_key
        )
    };
    let profiles = [("old", &old), ("new", &new)].map(profile).concat();
    // The buckets change between the check of the old bucket and its repair.
    let mut script = blocks("docs/guides/move-a-bucket.md");
    script.insert(3, read("cli/tests/first_hour/after-the-switch.sh"));
    let script = format!(
        "mkdir .aws\ncat >.aws/config <<'END'\n{profiles}END\nfluvial up --detach --listen 127.0.0.1:7461\n{}",
        script.concat()
    );
    // Programs write to the new bucket once the script says that it has switched.
    let folder = tempfile::tempdir().unwrap();
    let signal = folder.path().join("switched");
    let variables = [("SWITCHED", signal.to_str().unwrap())];
    std::thread::scope(|scope| {
        let guide = scope.spawn(|| run(script, &variables));
        wait_for(DEADLINE, "the switch", || if signal.exists() || guide.is_finished() { Ok(()) } else { Err(()) });
        assert_eq!(new.get_object("photos-new", "2026/cat.jpg"), b"cat");
        new.put_object("photos-new", "2026/cat.jpg", b"edited");
        new.put_object("photos-new", "2027/fox.jpg", b"fox");
        new.delete("photos-new/2026/dog.jpg");
        old.put_object("photos", "2027/late.jpg", b"late");
        fs::remove_file(&signal).unwrap();
    });
    let (kept, files): (Vec<_>, Vec<_>) =
        old.keys("photos").into_iter().partition(|key| key.starts_with(".fluvial-versions/"));
    assert_eq!(kept.len(), 2, "the way back keeps what it replaces and removes");
    assert_eq!(files, ["2026/cat.jpg", "2026/owl.jpg", "2027/fox.jpg", "2027/late.jpg"]);
    assert_eq!(new.get_object("photos-new", "2027/late.jpg"), b"late");
    assert_eq!(old.get_object("photos", "2026/cat.jpg"), b"edited");
}

#[test]
fn the_training_guide_repeats_a_run_after_the_data_has_changed() {
    let mut script = blocks("docs/guides/reproducible-training.md");
    let stop = script.pop().unwrap();
    let checks = "grep -x 10 models/again\nfluvial dataset lineage models@baseline | grep trips@\n";
    run(script.concat() + checks + &stop, &[]);
}

#[test]
fn the_guide_to_training_from_a_bucket_runs_as_pasted() {
    let minio = Minio::start();
    minio.create_bucket("vision");
    minio.put_object("vision", "images/cat.jpg", b"cat");
    minio.put_object("vision", "runs/last.ckpt", b"old");
    // The figures of a cache reach the hub some seconds after the reads.
    let describe = "fluvial describe images\n";
    let hits = "for _ in $(seq 60); do fluvial describe images | grep Hits && break; sleep 1; done\n\
                fluvial describe images | grep 'Hits.*100%'\n";
    let script = commands("docs/guides/training.md");
    assert!(script.contains(describe));
    let variables = [
        ("ENDPOINT", minio.endpoint.as_str()),
        ("KEY", minio.access_key.as_str()),
        ("SECRET", minio.secret_key.as_str()),
        ("USER", "root"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
    ];
    run(script.replace(describe, hits) + "trap - EXIT\n", &variables);
    assert_eq!(minio.get_object("vision", "runs/last.ckpt").len(), 20 << 20);
    assert!(!minio.keys("vision").contains(&"runs/last.ckpt.tmp".to_owned()));
}

#[test]
fn the_serving_guide_mounts_a_model_by_name() {
    let mut script = blocks("docs/guides/serving-models.md");
    let stop = script.pop().unwrap();
    let checks = "cmp chat/config.json hub/*/snapshots/$(cat hub/models--acme--chat/refs/main)/config.json\n";
    run(script.concat() + checks + &stop + "rmdir hub\n", &[]);
}

#[test]
fn the_catalog_guide_answers_its_fifteen_questions() {
    // For each question of the catalog guide, in order: the `grep -E` patterns that its command's output must match.
    let answers: [&[&str]; 15] = [
        &["customers .* readme: One row for each customer, for the churn model"],
        &["Owner: +Web team <web@example.org>"],
        &[
            "customers.csv \\(csv, 2 rows\\)",
            "id int64, email string, société string",
            "README: +Customers",
            "sep=.;.",
            "Initech",
        ],
        &["customers +customers.csv +string", "old-export +final.csv +string"],
        &["2 +0 +2026-03-01 +2026-03-02"],
        &["mirror +a +file:.* 1 +Ready"],
        &["\\+ country \\(string\\)", "- email \\(string\\)", "customers +changed +customers.csv"],
        &["model:weights old-export:final.csv"],
        &["old-export"],
        &["train +customers@1 +model@[0-9] \\(still in @"],
        &["train +customers@1"],
        &["default +[1-9][0-9]+ +[0-9][^ ]* +[1-9][0-9]+"],
        &["old-export +email", "may read it: .*administrators"],
        &["events +Web team"],
        &["old-export +1 .* final.csv"],
    ];
    let mut blocks = blocks("docs/guides/catalog.md");
    let stop = blocks.pop().unwrap();
    let mut script = blocks.remove(0).replace("--detach", "--detach --listen 127.0.0.1:7461");
    // Wait until the agent has read the tables. A person who follows the guide is slow enough not to need this.
    script +=
        "for name in customers events old-export; do until fluvial describe $name | grep 'Table:'; do :; done; done\n";
    assert_eq!(blocks.len(), answers.len());
    for (question, patterns) in blocks.iter().zip(answers) {
        // A query prints JSON when it is redirected to a file, so ask for the table that a reader sees in a terminal.
        let question = format!("\n{question}").replace("\nfluvial query", "\nfluvial query -o table");
        script += &format!("{{{question}}} > answer\ncat answer\n");
        script.extend(patterns.iter().map(|pattern| format!("grep -E -e '{pattern}' answer\n")));
    }
    run(script + &stop, &[]);
}

// A team can list its own places with the query parameter `visible=true`.
#[test]
fn a_granted_team_keeps_every_feature() {
    let page = "docs/guides/several-teams.md";
    let mut script = blocks(page);
    let stop = script.pop().unwrap();
    script.extend([read("cli/tests/first_hour/teams.sh"), apply(&blocks_in("yaml", page)[0]), stop]);
    run(script.concat().replace("|| echo refused", "2> refusal && exit 1\ngrep 'is not granted' refusal"), &[]);
}

#[test]
fn the_manifests_of_the_concepts_work() {
    let folder = tempfile::tempdir().unwrap();
    let issuer = Issuer::start(&folder.path().join("issuer"));
    let claims = json!({
        "iss": issuer.url, "aud": "fluvial", "sub": "1", "email": "ann@example.com", "groups": ["vision"],
        "exp": unix_now() + 3600,
    });
    let [data, fleet, access] = ["data", "fleet", "access"].map(|name| format!("docs/concepts/{name}.md"));
    let [provider, quota]: [String; 2] = blocks_in("yaml", &access).try_into().unwrap();
    let provider = provider.replace("https://login.example.com", &issuer.url);
    let manifests = [blocks_in("yaml", &data), blocks_in("yaml", &fleet), vec![quota]].concat().join("---\n");
    let variables = [
        ("PROVIDER", format!("{provider}  caBundle: {}\n", json!(issuer.ca))),
        ("TOKEN", issuer.token("one", &claims)),
        ("COMMANDS", commands(&access)),
        ("MANIFESTS", manifests),
    ];
    run(read("cli/tests/first_hour/concepts.sh"), &variables.each_ref().map(|(name, value)| (*name, value.as_str())));
}
