//! Simulates a month in two clusters with seeded steps. A database moves back and forth and pods in `b` keep reading,
//! while agents restart, tags move, Placements change and the network is cut.
//!
//! The judges are the database's own rows and the bytes that pods read. One round takes every kind of step in the order of
//! its seed. `FLUVIAL_SEED` chooses the seed, and `FLUVIAL_MINUTES` runs rounds of fresh seeds for that long.

mod database;
mod model;
mod samples;

use std::time::{Duration, Instant};

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};

use self::database::Database;
use self::model::Model;
use self::samples::Samples;
use super::fleet::{Fleet, kubectl, replace_agent};

const DEFAULT_SEED: u64 = 1;

#[derive(Debug, Clone, Copy)]
enum Step {
    MoveDatabase,
    ReplaceAgent,
    Release,
    MoveTagBack,
    EditPlacement,
    ReplaceServer,
    DeletePlacement,
    CutLine,
}

const ROUND: [Step; 9] = [
    Step::MoveDatabase,
    Step::MoveDatabase,
    Step::ReplaceAgent,
    Step::Release,
    Step::MoveTagBack,
    Step::EditPlacement,
    Step::ReplaceServer,
    Step::DeletePlacement,
    Step::CutLine,
];

fn number_from(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} is {text:?}, and must be a number")))
}

pub fn applications_keep_their_data(fleet: &Fleet) {
    let started = Instant::now();
    let minutes = number_from("FLUVIAL_MINUTES");
    let first =
        number_from("FLUVIAL_SEED").unwrap_or_else(|| minutes.map_or(DEFAULT_SEED, |_| rand::random::<u32>().into()));
    for seed in first.. {
        round(fleet, seed);
        if started.elapsed() >= Duration::from_mins(minutes.unwrap_or(0)) {
            return;
        }
    }
}

fn round(fleet: &Fleet, seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let mut database = Database::start(fleet, format!("db{seed}"));
    let mut model = Model::start(fleet, format!("model{seed}"));
    let mut samples = Samples::start(fleet, format!("samples{seed}"));
    let mut steps = ROUND;
    steps.shuffle(&mut random);
    for step in steps {
        eprintln!("seed {seed}: {step:?}");
        let started = Instant::now();
        match step {
            Step::MoveDatabase => database.move_over(&mut random),
            Step::ReplaceAgent => replace_agent([&fleet.a, &fleet.b].choose(&mut random).unwrap()),
            Step::Release => model.release(),
            Step::MoveTagBack => model.move_tag_back(),
            Step::EditPlacement => model.edit_placement(),
            Step::ReplaceServer => model.replace_server(),
            Step::DeletePlacement => samples.delete_placement(),
            Step::CutLine => samples.read_through_a_cut(),
        }
        samples.check();
        model.check();
        eprintln!("seed {seed}: {step:?} passed in {:.0?}", started.elapsed());
    }
    database.stop(false);
    model.stop();
    samples.stop();
    // Delete the datasets, or the PVC exporters of many rounds would together request all of a node's CPU.
    kubectl(&fleet.a, &format!("delete datasets db{seed}-of-a model{seed} samples{seed}"));
    kubectl(&fleet.b, &format!("delete datasets db{seed}-of-b"));
}
