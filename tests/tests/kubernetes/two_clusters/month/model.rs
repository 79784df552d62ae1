//! A machine learning model in cluster `a`, whose tag `prod` is served in cluster `b`. Each version overwrites the
//! model's file, so the cache of `b` has the only copy of earlier versions.

use std::fs;
use std::path::PathBuf;

use fluvial_tests::federation::DEADLINE;
use fluvial_tests::wait::wait_for;

use super::super::fleet::{Fleet, claim_dataset, kubectl, ready_reason, run_pod, start_pod};
use crate::copies::sync::run;

pub(super) struct Model<'a> {
    fleet: &'a Fleet,
    name: String,
    folder: PathBuf,
    newest: usize,
    /// The version that `prod` names.
    tagged: usize,
    /// The version with which the running server has started.
    served: usize,
    /// The versions that currently have a Placement, which was created when the tag `prod` named them.
    placed: Vec<usize>,
}

/// The contents of a version. They differ in size, so that every scan notices the change.
fn weights(version: usize) -> String {
    format!("weights {}", "I".repeat(version))
}

impl<'a> Model<'a> {
    pub(super) fn start(fleet: &'a Fleet, name: String) -> Self {
        let folder = claim_dataset(&fleet.a, &name, &weights(1));
        let mut model = Self { fleet, name, folder, newest: 1, tagged: 1, served: 1, placed: Vec::new() };
        model.tag_and_place();
        start_pod(&fleet.b, &model.name, &model.claim());
        model.release();
        model
    }

    fn claim(&self) -> String {
        format!("{}.prod", self.name)
    }

    /// Runs a command of the team, in which `NAME` stands for the dataset.
    #[track_caller]
    fn fluvial(&self, command: &str) -> String {
        run(&self.fleet.team, &command.replace("NAME", &self.name), 0, "")
    }

    fn tag_and_place(&mut self) {
        let version = self.newest;
        self.fluvial(&format!("dataset tag NAME@{version} v{version} --allow-loss"));
        self.fluvial(&format!("dataset tag NAME@{version} prod --force --allow-loss"));
        self.fluvial(&format!("placement create NAME-{version} --dataset NAME@prod --cluster b"));
        self.tagged = version;
        self.placed.push(version);
        self.until_cached(version);
    }

    fn until_cached(&self, version: usize) {
        let cached = format!("--output=jsonpath={{.status.versions[?(@.version=={version})].phase}}");
        wait_for(DEADLINE, "the version to be cached", || {
            let phase = self.fleet.team.kubectl(&["get", "cachelocation", &format!("{}.b", self.name), &cached])?;
            if phase == "Ready" { Ok(()) } else { Err(phase) }
        });
    }

    pub(super) fn release(&mut self) {
        self.newest += 1;
        fs::write(self.folder.join("file"), weights(self.newest)).unwrap();
        self.fluvial("dataset rescan NAME --wait");
        self.tag_and_place();
    }

    pub(super) fn move_tag_back(&mut self) {
        self.tagged = self.newest - 1;
        self.fluvial(&format!("dataset tag NAME@{} prod --force --allow-loss", self.tagged));
    }

    /// Changes the first version's Placement to the newest version, so that no Placement needs the last copy of the
    /// first version any more.
    pub(super) fn edit_placement(&mut self) {
        let patch = format!(r#"--patch={{"spec":{{"version":"v{}"}}}}"#, self.newest);
        self.fleet.team.kubectl(&["patch", "placement", &format!("{}-1", self.name), "--type=merge", &patch]).unwrap();
        self.placed.retain(|version| *version != 1);
    }

    pub(super) fn replace_server(&mut self) {
        kubectl(&self.fleet.b, &format!("delete pod {} --grace-period=1", self.name));
        self.served = if self.placed.contains(&self.tagged) { self.tagged } else { *self.placed.last().unwrap() };
        let expected = format!("@{}#", self.served);
        wait_for(DEADLINE, "the claim to switch", || {
            let volume = format!(
                "get pv vision-{} --output=jsonpath={{.status.phase}},{{.spec.csi.volumeHandle}}",
                self.claim()
            );
            let found = self.fleet.b.cluster.kubectl(&volume.split(' ').collect::<Vec<_>>())?;
            if found.starts_with("Bound") && found.contains(&expected) { Ok(()) } else { Err(found) }
        });
        start_pod(&self.fleet.b, &self.name, &self.claim());
    }

    pub(super) fn check(&self) {
        let site = &self.fleet.b;
        assert_eq!(kubectl(site, &format!("exec {} -- cat /data/file", self.name)), weights(self.served));
        let deleted =
            kubectl(site, &format!("get pvc {} --output=jsonpath={{.metadata.deletionTimestamp}}", self.claim()));
        assert_eq!(deleted, "", "the claim of a running pod should stay");

        // A new pod gets the tag's version, or the claim's Dataset says why it does not.
        let read = run_pod(site, &self.claim(), "cat /data/file");
        let explanations =
            if read == weights(self.tagged) { &["Served", "NotPlaced"][..] } else { &["ClaimInUse", "TagMoved"] };
        wait_for(DEADLINE, &format!("one of {explanations:?}, since a new pod reads {read:?}"), || {
            let reason = ready_reason(site, &self.claim());
            let waits_for_unplaced_tag = reason == "ClaimInUse" && !self.placed.contains(&self.tagged);
            if explanations.contains(&reason.as_str()) || waits_for_unplaced_tag { Ok(()) } else { Err(reason) }
        });

        for version in 1..self.newest {
            let read = wait_for(DEADLINE, "an earlier version", || {
                self.fleet.team.fluvial(&["dataset", "cat", &format!("{}@v{version}", self.name), "file"])
            });
            assert_eq!(read, weights(version));
        }
    }

    pub(super) fn stop(&self) {
        kubectl(&self.fleet.b, &format!("delete pod {} --grace-period=1", self.name));
    }
}
