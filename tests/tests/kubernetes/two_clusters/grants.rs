//! An operation that is created in a cluster waits for what only an administrator can provide.

use serde_json::json;

use super::fleet::{Fleet, TEAM, apply, until_status};

pub fn a_migration_waits_for_its_storage_and_one_grant(fleet: &Fleet) {
    let until_waiting_for = |cause: &str| {
        let status = until_status(&fleet.a, "datamigrates", "early", |status| status.to_string().contains(cause));
        assert_eq!(status["phase"], "Pending", "{status}");
    };
    let from = json!({ "dataset": { "namespace": TEAM, "name": "photos" } });
    apply(&fleet.a, "DataMigrate", "early", &json!({ "from": from, "to": { "storage": { "name": "late" } } }));
    until_waiting_for("fluvial namespace allow vision --storage late");

    fleet.admin.fluvial(&["namespace", "allow", TEAM, "--storage=late"]).unwrap();
    until_waiting_for("the hub has no Storage");

    fleet.b.store.create_bucket("late");
    fleet.admin.s3_storage("late", "b", "late", &fleet.b.store);
    let status = until_status(&fleet.a, "datamigrates", "early", |status| {
        status["phase"] == "Complete" || status["phase"] == "Failed"
    });
    assert_eq!(status["phase"], "Complete", "{status}");
    assert!(fleet.b.store.keys("late").iter().any(|key| key.ends_with("/cat.jpg")));
}
