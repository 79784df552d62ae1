//! Plans commands one after another, and checks what the last one does.

use fluvial_kinds::kinds::data::dataset::history::Rollback;
use fluvial_kinds::kinds::data::dataset::{CopyState, Cutover, Dataset, DatasetCopy};
use fluvial_kinds::kinds::operations::datamigrate::{DataMigrate, DataMigrateSpec, Follow, MigrateMode};
use fluvial_kinds::kinds::parts::source::Mount;
use fluvial_kinds::meta::ObjectMeta;
use fluvial_kinds::uri::Uri;
use jiff::Timestamp;

use super::access::{End, Side};
use super::probed::Probed;
use super::*;

/// Plans `SOURCE TARGET [WORD…]`, and carries it out. The word `key=…` is the target's key, and any other `NAME=VALUE`
/// is one of its options. Returns `DATASET STORAGE/PATH`, followed by what was changed or handed over.
fn run(known: &mut Known, command: &str) -> Result<String, String> {
    let words: Vec<&str> = command.split(' ').collect();
    let has = |word: &str| words.contains(&word);
    let location = |text: &str, side| {
        let uri = Uri::parse(&if text.starts_with('/') { format!("file://{text}") } else { text.to_owned() }).unwrap();
        let end = End { uri, side, options: Default::default(), secrets: SecretValues::default() };
        Box::new(Location {
            end,
            cluster: "local".into(),
            probed: Probed { may_use_parent: true, ..Probed::default() },
        })
    };
    let mut request = LocationRequest::default();
    let mut source = location(words[0], Side::Source);
    let mut target = location(words[1], Side::Target);
    for (name, value) in words.iter().filter_map(|word| word.split_once('=')) {
        match name {
            "key" | "session_token" => {
                target.end.secrets.0.insert(name.replace("key", "secret_access_key"), value.into());
                target.probed.problem = (value == "wrong").then(|| "refused".into());
            }
            "source.endpoint" => source.end.options = [("endpoint".into(), value.into())].into(),
            "exclude" => request.exclude.push(value.into()),
            _ => {
                request.options.insert(name.into(), value.into());
                target.end.options.insert(name.into(), value.into());
            }
        }
    }
    let uri = target.end.uri.clone();
    request.sources.push(source.end.uri.to_string());
    request.targets.push(uri.to_string());
    let mut spec = DataMigrateSpec {
        mode: if has("cutover") { MigrateMode::Cutover } else { MigrateMode::Sync },
        no_delete: has("no-delete"),
        take_over: has("take-over"),
        follow: has("follow").then_some(Follow { interval_seconds: None }),
        ..DataMigrateSpec::default()
    };
    if has("schedule") {
        spec.common.policy = "Cron".into();
        spec.common.schedule = "0 2 * * *".into();
    }
    let inputs = Inputs {
        request: &request,
        sources: &[Argument::Location(source)],
        targets: &[Argument::Location(target)],
        sync: Some(&spec),
        caller: &ObjectMeta { namespace: "default".into(), ..ObjectMeta::default() },
        is_own_fleet: true,
        may_register_storages: true,
        known: &known.clone(),
    };
    let planned = plan(&inputs).map_err(|refusal| refusal.message)?;
    let dry = plan(&Inputs { request: &LocationRequest { dry_run: true, ..request.clone() }, ..inputs }).unwrap();
    assert_eq!(format!("{:?}", dry.resolved), format!("{:?}", planned.resolved));

    let sync = operation(&inputs, &planned, DataMigrate::new("", "follower", spec.clone()));
    let mut dataset = planned.resolved.datasets[0].clone();
    let (mut storage, path) = planned.resolved.storages[0].clone();
    let mut outcome = format!("{} {}/{path}", dataset.metadata.name, storage.metadata.name);
    for (word, holds) in [
        (" changed", planned.notes().iter().any(|note| note.starts_with("gave"))),
        (" handed-over", !planned.handovers.is_empty()),
        (" reversed", sync.metadata.annotations.contains_key(CONTINUES)),
        (" running", running_twin(&inputs, &planned, &sync).is_some()),
        (" warned", !planned.warnings.is_empty()),
    ] {
        outcome.extend(holds.then_some(word));
    }
    for handover in &planned.handovers {
        let status = known.datasets.get_mut(&handover.from).unwrap().status.as_mut().unwrap();
        status.homes.retain(|copy| copy.id() != handover.copy);
    }
    if has("by-hand") {
        dataset.metadata.labels.clear();
        storage.metadata.labels.clear();
    }
    let copy = DatasetCopy::new(&storage, &uri, "", true, Timestamp::UNIX_EPOCH);
    let kept = has("tagged").then(|| "root".to_owned()).into_iter().collect();
    let homes = &mut dataset.status.get_or_insert_default().homes;
    homes.retain(|other| other.id() != copy.id());
    homes.push(DatasetCopy { root: "root".into(), files: 1, state: CopyState::Ready, kept, ..copy });
    let cutover = has("cut-over").then(|| Box::new(cutover_to(&dataset, &storage.metadata.name, &uri)));
    let status = dataset.status.get_or_insert_default();
    status.cutover = cutover;
    status.rollback = has("rolled-back").then_some(Rollback { version: 1, time: Timestamp::UNIX_EPOCH });
    for secret in planned.resolved.secrets.iter().filter(|secret| secret.owner.starts_with("storage.")) {
        known.secrets.insert(storage.metadata.uid.clone(), secret.values.clone());
    }
    known.datasets.insert(dataset.metadata.name.clone(), dataset);
    known.storages.insert(storage.metadata.name.clone(), storage);
    known.operations.extend((has("follow") || has("schedule")).then_some(sync));
    known.copies.clear();
    for copy in known.datasets.values().flat_map(|dataset| &dataset.status).flat_map(|status| &status.homes) {
        *known.copies.entry(copy.storage.clone()).or_default() += 1;
    }
    Ok(outcome)
}

fn cutover_to(dataset: &Dataset, storage: &str, copy: &Uri) -> Cutover {
    Cutover {
        storage: storage.to_owned(),
        source: Mount { mount_point: copy.to_string(), path: "/".to_owned(), ..Mount::default() },
        replaces: dataset.spec.locations(),
        previous_cluster: None,
        time: Timestamp::UNIX_EPOCH,
        old_sources: None,
    }
}

/// Runs commands that are separated by `; `, and returns the outcome of the last one. The hash suffix that makes a name
/// unique is replaced by `2`.
fn last(commands: &str) -> Result<String, String> {
    let mut known = Known::default();
    let (earlier, command) = commands.rsplit_once("; ").unwrap_or(("", commands));
    for earlier in earlier.split_terminator("; ") {
        run(&mut known, earlier).unwrap();
    }
    let hashes =
        ["file:///d/a", "s3://bin"].map(|uri| format!("-{}", fluvial_base::manifest::hash::short_hash(uri, 5)));
    run(&mut known, command).map(|outcome| hashes.iter().fold(outcome, |outcome, hash| outcome.replace(hash, "2")))
}

#[test]
fn a_cutover_takes_its_servers_and_filter_from_the_earlier_sync() {
    let sync = "s3://old s3://bin/a source.endpoint=http://one endpoint=http://two exclude=x follow";
    for sync in [sync, &format!("{sync} cut-over")] {
        assert_eq!(last(&format!("{sync}; s3://old s3://bin/a cutover")).unwrap(), "old bin/a");
    }
    assert_eq!(last("/d/a /e/a exclude=x follow; /d/a /e/a cutover"), last("/d/a /e/a"));
    for (commands, advice) in [
        (format!("{sync}; s3://old s3://bin/a cutover exclude=y"), "the filter of the earlier sync applies"),
        (format!("{sync} cut-over; s3://bin/a s3://old cutover"), "--undo"),
        (
            format!(
                "{sync}; s3://old s3://bin/a source.endpoint=http://three endpoint=http://four; s3://old s3://bin/a cutover"
            ),
            "--option target.profile=NAME",
        ),
        ("/d/a /e/a exclude=x follow; /d/a /e/a cutover exclude=y".to_owned(), "`fluvial cutover /d/a --to /e/a`"),
    ] {
        let outcome = last(&commands);
        assert!(outcome.as_ref().is_err_and(|message| message.contains(advice)), "{commands}: {outcome:?}");
    }
}

// If a command differs from a registered object, the hub changes that object only if nothing else depends on it, and
// otherwise registers another. Files that are up to date are not written again, and the command warns that they keep
// their storage class.
// A dry run chooses the same datasets and Storages as the real run.
// A dataset or Storage that somebody has created is never changed.
// The source of an earlier command can be the target of a later one, so a pair can be reversed.
// Promise: locations/registered
// Promise: locations/second-source
#[test]
fn a_command_gets_its_own_options_and_changes_no_other_work() {
    for (commands, expected) in [
        ("/d/a s3://bin/a", "a bin/a"),
        ("/d/a s3://bin", "a bin//"),
        ("/d/a s3://bin/a key=1; /d/a s3://bin/a key=1", "a bin/a"),
        ("/d/a s3://bin/a key=1; /d/b s3://bin/b key=1", "b bin/b"),
        ("/d/a s3://bin/a key=1; /d/b s3://bin/b key=2", "b bin2/b"),
        ("/d/a s3://bin/a; /d/b s3://bin/b storage_class=COLD", "b bin2/b"),
        ("/d/a s3://bin/a storage_class=COLD; /d/b s3://bin/b", "b bin2/b"),
        ("/d/a s3://bin/a endpoint=http://one; /d/a s3://bin/a endpoint=http://two", "a bin2/a"),
        ("/d/a s3://bin/a endpoint=http://localhost; /d/a s3://bin/a endpoint=http://127.0.0.1", "a bin/a"),
        ("/d/a s3://bin/a key=1; /d/a s3://bin/a key=2", "a bin/a changed"),
        ("/d/a s3://bin/a; /d/a s3://bin/a storage_class=COLD", "a bin/a changed warned"),
        ("/d/a s3://bin/a key=1; /d/b s3://bin/b key=1 follow; /d/a s3://bin/a key=2", "a bin2/a handed-over"),
        ("/d/a s3://bin/a key=1 follow; /d/a s3://bin/a key=2 follow", "a bin/a changed running"),
        ("/d/a s3://bin/a follow take-over; /d/a s3://bin/a follow take-over", "a bin/a running"),
        ("/d/a s3://bin/a follow; /d/a s3://bin/a no-delete", "a bin/a warned"),
        ("/d/a s3://bin/a follow no-delete; /d/a s3://bin/a follow", "a bin/a warned"),
        ("/d/a s3://bin/a key=1 session_token=t follow", "a bin/a warned"),
        ("/d/a s3://bin/a; /d/a s3://bin/a exclude=x", "a bin/a changed"),
        ("/d/a s3://bin/a exclude=x; /d/a s3://bin/b", "a2 bin/b warned"),
        ("/d/a s3://bin/a; /d/a s3://bin/b follow; /d/a s3://bin/a exclude=x", "a2 bin/a handed-over"),
        ("/d/a s3://bin/a key=1 by-hand; /d/a s3://bin/b key=wrong", "a bin/b"),
        ("/d/a s3://bin/a by-hand; /d/a s3://bin/b storage_class=COLD", "a bin2/b"),
        ("/d/a s3://bin/b; s3://bin/b /d/a", "b d/a reversed"),
        ("/d/a s3://bin/b exclude=x; s3://bin/b /d/a", "b d/a"),
        ("/d/a /e/disk/a; /e/disk s3://bin/disk; /d/a /e/disk/a", "a disk/a"),
        ("/d/a s3://bin/a; /d/b s3://bin/a/b", "b a/b"),
        ("/d/a s3://bin/a; /d/b s3://bin/a no-delete", "b bin/a"),
        ("/d/a s3://bin/a tagged; /d/b s3://bin/a take-over", "a bin/a changed"),
        ("/d/a s3://bin/a; /d/a s3://bin/c; /d/b s3://bin/a take-over", "b bin/a handed-over"),
        ("/d/a /d/a/copy exclude=/copy/", "a a/copy"),
        ("/d/a s3://bin/b cut-over; s3://bin/b /d/a", "a d/a"),
    ] {
        assert_eq!(last(commands).as_deref(), Ok(expected), "{commands}");
    }
}

// A dataset or Storage that somebody has created is never changed.
#[test]
fn a_refusal_says_what_to_do() {
    for (commands, advice) in [
        ("/d/a s3://bin/a key=1; /d/a s3://bin/a key=wrong", "cannot be written"),
        ("/d/a s3://bin/a key=1 follow; /d/a s3://bin/a session_token=t key=wrong", "cannot be written"),
        ("/d/a s3://bin/a; /d/b s3://bin/a", "add --take-over"),
        ("/d/a s3://bin/a tagged; /d/a s3://bin/b; /d/a s3://bin/a exclude=x", "keeps tagged versions"),
        ("/d/a s3://bin/a follow; s3://bin/a /d/a", "`fluvial op cancel follower`"),
        ("/d/a s3://bin/a schedule; s3://bin/a /d/a", "`fluvial op cancel follower`"),
        ("/d/a s3://bin/a schedule; /d/a s3://bin/a exclude=x", "`fluvial op cancel follower`"),
        ("/d/a s3://bin/a follow; /d/a s3://bin/a exclude=x", "`fluvial op cancel follower`"),
        ("/d/a s3://bin/a follow; /d/a s3://bin/a storage_class=COLD", "`fluvial op cancel follower`"),
        ("/d/a s3://bin/a key=1 follow; /d/a s3://bin/a key=2 session_token=t", "`fluvial op cancel follower`"),
        ("/d/a s3://bin/a follow; /d/b s3://bin/a take-over", "`fluvial op cancel follower`"),
        ("/d/a s3://bin/a by-hand; /d/a s3://bin/a storage_class=COLD", "storage set bin --option storage_class=COLD`"),
        ("/d/a s3://bin/a exclude=x by-hand; /d/a s3://bin/a", "`fluvial sync a --to s3://bin/a`"),
        ("s3://raw/a s3://bin/a by-hand; /d/b s3://raw/a", "overlaps the source of dataset a"),
        ("s3://raw/a /d/a source.endpoint=http://one; s3://raw/a /d/a source.endpoint=http://two", "on another server"),
        ("/d/a /d/a/copy", "--exclude"),
        ("/d/a s3://bin/a rolled-back; /d/a s3://bin/a", "`fluvial dataset rollback a --release`"),
        ("/d/a s3://bin/a cut-over; /d/a s3://bin/a", "`fluvial verify /d/a s3://bin/a --old-source --repair`"),
        ("/d/a s3://bin/a cut-over; /d/b s3://bin/a/sub", "`fluvial sync FILE --to DIRECTORY/`"),
        ("/d/a s3://bin/a cut-over; /d/b s3://bin/a", "which reads from s3://bin/a since its cutover"),
    ] {
        let outcome = last(commands);
        assert!(outcome.as_ref().is_err_and(|message| message.contains(advice)), "{commands}: {outcome:?}");
    }
}
