//! Rewrites the JSON of assignments that earlier releases have stored, in the hubs' store and in agents' ledgers.
//!
//! Invariant: work in today's shape stays as it is, so a migration can be repeated.

use serde_json::{Map, Value, json};

/// Brings stored work to today's shape. Returns whether it has changed anything.
pub fn upgrade_work(work: &mut Value) -> bool {
    match work["work"].as_str() {
        Some("paused") => upgrade_work(&mut work["paused"]),
        Some("migrate") => work.as_object_mut().is_some_and(|work| give_pass_a_kind(work, json!({ "copy": {} }))),
        Some("restore") => work["copy"].as_object_mut().is_some_and(|copy| give_pass_a_kind(copy, json!("restore"))),
        Some("scan") if work["leaves_objects"] == true && work["stops_after"].is_null() => {
            work["stops_after"] = json!(50_000);
            true
        }
        _ => false,
    }
}

/// Up to protocol 1, one optional object `pass` had the fields of all kinds of pass. Work that lacks it gets the kind
/// `without_pass`.
fn give_pass_a_kind(work: &mut Map<String, Value>, without_pass: Value) -> bool {
    if work.contains_key("pass_number") {
        return false;
    }
    let old = work.remove("pass").unwrap_or_default();
    work.extend(fields(&old, &["probes", "bytes_per_second", "location"]));
    work.insert("pass_number".into(), json!(old["number"].as_u64().unwrap_or(0)));
    work.insert("assigned".into(), json!(old["assigned"].as_str().unwrap_or("1970-01-01T00:00:00Z")));
    work.insert("pass".into(), if old.is_null() { without_pass } else { kind_of(&old) });
    true
}

fn kind_of(old: &Value) -> Value {
    let is_set = |flag: &str| old[flag] == true;
    let reads_source = is_set("reads_source");
    if old["comparison"].is_object() {
        let (root, versions) = (&old["comparison"]["root"], &old["compared_versions"]);
        json!({ "compare": { "root": root, "versions": versions, "reads_source": reads_source } })
    } else if old["relocation"]["step"] == "write" {
        json!({ "relocate": { "report": old["relocation"]["report"] } })
    } else if is_set("imports_kept") {
        json!({ "import": old["keep"] })
    } else if old["task"]["task"] == "check" {
        let takes_all_keys = is_set("takes_all_keys");
        json!({ "check": { "keep": old["keep"], "reads_source": reads_source, "takes_all_keys": takes_all_keys } })
    } else if is_set("dry_run") {
        json!({ "estimate": { "of": transfer_of(old), "samples": is_set("samples") } })
    } else {
        transfer_of(old)
    }
}

fn transfer_of(old: &Value) -> Value {
    let mut settings = fields(old, &["max_bytes", "takes_all_keys", "has_fallback", "describes_buckets"]);
    let options = json!({
        "serverSide": old["server_side"] == true,
        "keepOwners": old["keeps_owners"] == true,
        "keepLocks": old["keeps_locks"] == true,
        "restoreArchived": old["restore"],
    });
    settings.insert("options".into(), options);
    let task = &old["task"];
    if task["task"] != "mirror" {
        return json!({ "copy": { "settings": settings, "continues": task["task"] == "continue" } });
    }
    let unchanged =
        ["keep", "undo", "follows", "spare_bytes", "without_lost", "reads_source", "names_changes", "awaits_consent"];
    let mut mirror = Value::Object(fields(old, &unchanged));
    mirror["settings"] = settings.into();
    mirror["previous_root"] = task["previous_root"].clone();
    mirror["rules"] = task.clone();
    // Without `is_exact`, the rule reached only into tables. The pass must not remove more than it was assigned to.
    mirror["rules"]["delete_foreign"] = json!(task["delete_foreign"] == true && task["is_exact"] == true);
    if let Value::Array(limit) = &old["replace_limit"] {
        mirror["replace_limit"] =
            json!({ "source_root": limit.first(), "max_files": limit.get(1), "base_root": old["replace_base"] });
    }
    mirror["table_check"] = match old["relocation"]["step"].as_str() {
        Some("warn") => json!("warn"),
        Some("check") => json!({ "relocatable": { "checked": old["relocation"]["checked"] } }),
        _ => Value::Null,
    };
    json!({ "mirror": mirror })
}

/// Those of the named fields that `object` has.
fn fields(object: &Value, names: &[&str]) -> Map<String, Value> {
    names.iter().filter_map(|name| Some(((*name).to_owned(), object.get(name)?.clone()))).collect()
}

#[cfg(test)]
mod tests {
    use fluvial_base::copies::archive::RestoreTier;
    use fluvial_base::copies::copy_options::CopyOptions;
    use fluvial_base::copies::transfer::MirrorRules;
    use fluvial_kinds::uri::Uri;

    use super::*;
    use crate::protocol::desired::{
        Comparison, CopySettings, Keep, MigrateWork, Mirror, NewCopy, Pass, ReplaceLimit, TableCheck, Transfer, Work,
    };

    fn stored_copy() -> Value {
        json!({
            "dataset": { "namespace": "n", "name": "d", "uid": "u" }, "operation": "o", "sources": [],
            "target": { "uri": "file:///copy" }, "streams": 0,
        })
    }

    /// Migrates `work`, and checks that a second migration finds nothing to do.
    fn migrated(mut work: Value) -> Work {
        assert!(upgrade_work(&mut work));
        assert!(!upgrade_work(&mut work));
        let work = Work::from_json(work.to_string().as_bytes()).unwrap();
        assert!(!upgrade_work(&mut json!(work)));
        work
    }

    /// Migrates a stored pass that has `task` and the further `fields`.
    fn migrated_pass(task: &Value, fields: &Value) -> MigrateWork {
        let mut work = stored_copy();
        work["work"] = json!("migrate");
        work["pass"] = json!({ "number": 3, "task": task, "dry_run": false, "max_bytes": null, "assigned": "2027-01-01T00:00:00Z" });
        work["pass"].as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        let Work::Migrate(work) = migrated(work) else { panic!("the kind of work has changed") };
        assert_eq!((work.pass_number, work.assigned.to_string().as_str()), (3, "2027-01-01T00:00:00Z"));
        work
    }

    #[test]
    fn each_stored_pass_gets_its_kind() {
        let [create, continued, check] = ["create", "continue", "check"].map(|task| json!({ "task": task }));
        let mirror = json!({ "task": "mirror", "previous_root": null });
        let keep = Keep { area: Uri::parse("file:///area").unwrap(), roots: vec!["old".into()] };
        let comparison =
            Comparison { root: Some("r".into()), versions: Some(["a", "b"].map(Into::into)), reads_source: true };
        for (task, fields, expected) in [
            (&create, json!({}), Pass::Copy(NewCopy::default())),
            (&continued, json!({}), Pass::Copy(NewCopy { continues: true, ..NewCopy::default() })),
            (&mirror, json!({}), Pass::Mirror(Box::default())),
            (
                &mirror,
                json!({ "dry_run": true, "samples": true }),
                Pass::Estimate { of: Transfer::Mirror(Box::default()), samples: true },
            ),
            (
                &check,
                json!({ "keep": keep }),
                Pass::Check { keep: Some(keep.clone()), reads_source: false, takes_all_keys: false },
            ),
            (&check, json!({ "keep": keep, "imports_kept": true }), Pass::Import(keep.clone())),
            (
                &check,
                json!({ "relocation": { "step": "write", "report": "r" } }),
                Pass::Relocate { report: Some("r".into()) },
            ),
            (
                &mirror,
                json!({ "dry_run": true, "comparison": { "root": "r" }, "compared_versions": ["a", "b"], "reads_source": true }),
                Pass::Compare(comparison),
            ),
        ] {
            assert_eq!(migrated_pass(task, &fields).pass, expected, "{task} {fields}");
        }
    }

    #[test]
    fn a_stored_mirror_keeps_its_limits_and_options() {
        let task = json!({ "task": "mirror", "previous_root": "p", "max_delete": 5, "no_delete": true });
        let fields = json!({
            "server_side": true, "keeps_owners": true, "keeps_locks": true, "restore": "bulk", "max_bytes": 9,
            "replace_limit": ["s", 7], "replace_base": "b", "relocation": { "step": "check", "checked": "c" },
            "without_lost": "l", "bytes_per_second": 100, "location": { "gives_up": true }, "copies_while_listing": true,
        });
        let options = CopyOptions {
            server_side: true,
            keep_owners: true,
            keep_locks: true,
            restore_archived: Some(RestoreTier::Bulk),
        };
        let expected = Mirror {
            settings: CopySettings { options, max_bytes: Some(9), ..CopySettings::default() },
            previous_root: Some("p".into()),
            rules: MirrorRules { max_delete: Some(5), no_delete: true, ..MirrorRules::default() },
            replace_limit: Some(ReplaceLimit { max_files: 7, source_root: "s".into(), base_root: Some("b".into()) }),
            table_check: Some(TableCheck::Relocatable { checked: Some("c".into()) }),
            without_lost: Some("l".into()),
            ..Mirror::default()
        };
        let work = migrated_pass(&task, &fields);
        assert_eq!((work.mirror(), work.bytes_per_second, work.gives_up()), (Some(&expected), Some(100), true));
    }

    #[test]
    fn a_stored_pass_removes_no_more_foreign_files_than_it_was_assigned_to() {
        for is_exact in [false, true] {
            let task = json!({ "task": "mirror", "previous_root": null, "delete_foreign": true, "is_exact": is_exact });
            assert_eq!(migrated_pass(&task, &json!({})).mirror().unwrap().rules.delete_foreign, is_exact);
        }
    }

    #[test]
    fn stored_work_without_a_pass_is_a_new_copy_or_a_restore_also_while_it_is_paused() {
        let mut copy = stored_copy();
        copy["work"] = json!("migrate");
        let paused = migrated(json!({ "work": "paused", "paused": copy }));
        assert!(matches!(paused.underlying(), Work::Migrate(MigrateWork { pass: Pass::Copy(_), pass_number: 0, .. })));
        let mut restore = json!({ "work": "restore", "copy": stored_copy() });
        assert!(upgrade_work(&mut restore));
        assert_eq!(serde_json::from_value::<MigrateWork>(restore["copy"].take()).unwrap().pass, Pass::Restore);
    }
}
