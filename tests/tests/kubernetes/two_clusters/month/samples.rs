//! Training samples in cluster `a`, which a long-running pod in cluster `b` reads on demand. After each step of the
//! test, the pod reads a file that nobody has read before.

use std::fs;
use std::path::PathBuf;

use fluvial_tests::federation::DEADLINE;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;

use super::super::fleet::{Fleet, TEAM, claim_dataset, digest_of, kubectl, ready_reason, start_pod};
use crate::copies::sync::run;

const FILES: u64 = 12;

pub(super) struct Samples<'a> {
    fleet: &'a Fleet,
    name: String,
    folder: PathBuf,
    files_read: u64,
}

impl<'a> Samples<'a> {
    pub(super) fn start(fleet: &'a Fleet, name: String) -> Self {
        let folder = claim_dataset(&fleet.a, &name, "");
        // The files are read against the order of their paths, and are too few for a shuffle, so none is fetched ahead.
        for number in 0..FILES {
            fs::create_dir(folder.join(format!("{number:02}"))).unwrap();
            fs::write(folder.join(format!("{number:02}/sample")), tree::bytes(rand::random(), 2 << 20)).unwrap();
        }
        run(&fleet.team, &format!("dataset rescan {name} --wait"), 0, "");
        run(&fleet.team, &format!("placement create {name} --dataset {name} --cluster b --on-demand --wait"), 0, "");
        start_pod(&fleet.b, &name, &name);
        Self { fleet, name, folder, files_read: 0 }
    }

    /// Has the pod read the next file.
    pub(super) fn check(&mut self) {
        let path = format!("{:02}/sample", FILES - 1 - self.files_read);
        self.files_read += 1;
        let read = kubectl(&self.fleet.b, &format!("exec {} -- timeout 100 sha256sum /data/{path}", self.name));
        assert_eq!(read.split(' ').next().unwrap(), digest_of(&self.folder.join(path)));
    }

    fn until_reason(fleet: &Fleet, name: &str, reasons: &[&str]) {
        wait_for(DEADLINE, &format!("one of the reasons {reasons:?}"), || {
            let reason = ready_reason(&fleet.b, name);
            if reasons.contains(&reason.as_str()) { Ok(()) } else { Err(reason) }
        });
    }

    pub(super) fn delete_placement(&self) {
        run(&self.fleet.team, &format!("delete placement {}", self.name), 0, "");
        Self::until_reason(self.fleet, &self.name, &["NotPlaced"]);
    }

    /// Cuts the network between the clusters during a read. Checks that the read waits, and that the Dataset's status
    /// reports the problem meanwhile.
    pub(super) fn read_through_a_cut(&mut self) {
        let fleet = self.fleet;
        let name = self.name.clone();
        let cut = fleet.b.cut_off();
        std::thread::scope(|scope| {
            scope.spawn(|| self.check());
            Self::until_reason(fleet, &name, &["ReadsFailing", "SourceUnreachable"]);
            drop(cut);
        });
        Self::until_reason(fleet, &name, &["Served", "NotPlaced"]);
    }

    /// Ends the training. Its Placement was deleted earlier, so the claim is deleted too, and an event says why.
    pub(super) fn stop(&self) {
        let site = &self.fleet.b;
        kubectl(site, &format!("delete pod {} --grace-period=1", self.name));
        site.cluster
            .kubectl(&["wait", "--for=delete", "pvc", &self.name, "--namespace", TEAM, "--timeout=60s"])
            .unwrap();
        let events = kubectl(
            site,
            &format!("get events --field-selector=reason=ClaimDeleted,involvedObject.name={}", self.name),
        );
        assert!(events.contains("no longer places the dataset"), "{events}");
    }
}
