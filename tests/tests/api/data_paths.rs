//! The data paths of a fleet without the grant `open`. An editor of one team sets each field that names a place to one
//! of its own, which must work, and to another team's, which must not. The cases are in `data_paths/table.yaml`.

mod fields;
mod fleet;
mod table;

use fluvial_kinds::kinds::KINDS;
use serde_json::{Value, json};

use self::fleet::Fleet;
use self::table::{Row, Table};

/// Tries `value` in a test case (`row`), and describes what is wrong with the outcome. Returns `None` if it worked or
/// was refused as expected.
fn fault(fleet: &Fleet, table: &Table, row: &Row, name: &str, value: &Value, refusal: Option<&str>) -> Option<String> {
    let outcome = fleet.attempt(row, name, value, refusal);
    let (Ok(text) | Err(text)) = &outcome;
    let request = json!([row.objects(value), value, row.then]).to_string();
    if let Some(word) = table.hidden.iter().find(|word| text.contains(*word) && !request.contains(*word)) {
        return Some(format!("the answer gives away {word:?}: {text}"));
    }
    match (&outcome, refusal) {
        (Ok(_), None) => None,
        (Ok(_), Some(_)) => Some(format!("it was not refused: {text}")),
        (Err(_), None) => Some(format!("it should work: {text}")),
        (Err(_), Some(words)) => (!text.contains(words)).then(|| format!("the refusal lacks {words:?}: {text}")),
    }
}

// A folder needs a grant as `file://` and `local://` in sources, imports, exports and backup paths; as the directory of
// a mount or a restore; in options that name a file, such as `ca_file` and a `metaurl` with `sqlite3://`; and as a
// `hostPath` volume of a runtime or job.
// A cluster needs one in `spec.cluster`, a Placement, a trigger's events, `secretKeyRef.cluster`, the label
// `fluvial.io/cluster` and the annotation `fluvial.io/source-clusters`, and as the Kubernetes member that registers the
// object.
// A Storage needs one as the target of a migration or a restore, in a CopyRule, and for copies that are handed over to
// another dataset. In the namespace `default`, a synced copy may use its dataset's name as the path without a grant,
// unless a namespace has that name.
// The grant `open` does not include the host's network. SQL shows places only to the role `fluvial:fleet-view`.
#[test]
fn no_field_reaches_another_teams_data() {
    let table = Table::read();
    let mut fleet = Fleet::start(&table.setup);
    let mut faults = Vec::new();
    for kind in KINDS.iter().filter(|kind| !fields::is_editable(kind)) {
        let error = fleet.create(&json!({ "kind": kind.info.kind, "metadata": { "name": "x" } })).unwrap_err();
        assert!(error.starts_with("403") || error.starts_with("405"), "{}: {error}", kind.info.kind);
    }
    for row in &table.rows {
        if row.kubernetes {
            fleet.join_kubernetes();
        }
        let others = row.others.iter().map(|(value, refusal)| (value, refusal.as_deref()));
        for (number, (value, refusal)) in [(&row.own, None)].into_iter().chain(others).enumerate() {
            let name = format!("{}-{number}", row.name);
            let started = std::time::Instant::now();
            let fault = fault(&fleet, &table, row, &name, value, refusal);
            eprintln!("{name} {value} in {:.1?}: {}", started.elapsed(), fault.as_deref().unwrap_or("ok"));
            faults.extend(fault.map(|_| name));
        }
    }
    let audit = fleet.administer(&table.audit);
    assert!(faults.is_empty() && audit.is_ok(), "failed: {faults:?}\n{}", audit.err().unwrap_or_default());
}

#[test]
fn every_field_has_a_row_or_an_exemption() {
    let table = Table::read();
    let all = fields::all();
    let missing = fields::unaccounted(&table, &all);
    assert!(missing.is_empty(), "give these a row or an exemption in data_paths/table.yaml: {missing:#?}");
    let is_used = |pattern: &&str| all.iter().any(|field| fields::matches(pattern, field));
    let unused: Vec<_> = table.exemptions().filter(|pattern| !is_used(pattern)).collect();
    assert!(unused.is_empty(), "these exemptions match no field: {unused:?}");
}

#[test]
fn a_new_field_or_a_lost_row_is_noticed() {
    let mut table = Table::read();
    table.rows.retain(|row| row.name != "mount-directory");
    let new = [
        "Dataset.spec.mounts.overlay",
        "DataExport.spec.path",
        "DataLoad.spec.storage",
        "JuiceFSRuntime.spec.fuse.cacheDir",
        "option.key_file",
        "scheme.nfs",
        "DatasetMount.spec.directory",
    ];
    assert_eq!(fields::unaccounted(&table, &new.map(str::to_owned)), new);
}
