//! `bench engines`: reads the same files through Fluvial's mount of each cache engine, and compares that with the
//! native cache and with the engine's own mount.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result};
use fluvial_tests::engines::{self, object, tier};
use fluvial_tests::servers::minio::Minio;
use serde_json::{Value, json};

use crate::caches::mount::{BUCKET, Cold, JUICEFS_BUCKET, Plan, drop_page_cache, fio, make, read_cold, upload};
use crate::caches::mounted::{Server, World};
use crate::common::figures::{Case, Report, Unit};
use crate::common::size::Size;

const CASES: [(&str, Unit, &str); 6] = [
    ("first-read", Unit::MibPerSecond, "one large file, empty cache"),
    ("first-small", Unit::FilesPerSecond, "small files one after the other, empty cache"),
    ("warm-read", Unit::MibPerSecond, "one large file from the engine's cache, empty page cache"),
    ("warm-small", Unit::FilesPerSecond, "small files from the engine's cache, empty page cache"),
    ("random", Unit::MibPerSecond, "random reads of 4 KiB from the engine's cache"),
    ("memory", Unit::Mib, "peak resident memory of the mount process and the engine's processes, without the agent"),
];
/// The indexes in [`CASES`] of the cases that [`read_warm`] measures.
const WARM: [usize; 3] = [2, 3, 4];
/// The engines that applications read without the native cache in between.
const FORWARDED: [&str; 2] = ["alluxio", "juicefs"];

struct Contender {
    name: &'static str,
    mount: Value,
    /// The manifest of the runtime. The native cache needs none.
    runtime: String,
    /// The results of each case, by round.
    results: [Vec<f64>; CASES.len()],
    /// The results of the [`WARM`] cases on the engine's own mount, by round.
    own: [Vec<f64>; WARM.len()],
}

/// Runs the benchmark.
pub(crate) fn run(size: Size, report: &mut Report) -> Result<()> {
    // A round takes minutes, most of them in Alluxio, so the small size runs only one.
    let rounds = if matches!(size, Size::Small) { 1 } else { 5 };
    let plan = Plan { small_files: 500, rounds, ..Plan::of(size) };
    let folder = tempfile::Builder::new().prefix("bench-engines-").tempdir()?;
    let source = folder.path().join("source");
    make(&source, &plan)?;
    let minio = Minio::start();
    minio.create_bucket(BUCKET);
    minio.create_bucket(JUICEFS_BUCKET);
    minio.put_object(BUCKET, "small/", b"");
    upload(&minio, &source)?;
    let server = Server::start(folder.path(), &engines::agent_arguments())?;
    let world = World { minio: &minio, server: &server, folder: folder.path(), bucket: BUCKET };
    world.fill_juicefs(&source, JUICEFS_BUCKET)?;

    let bucket = engines::s3_mount(&minio, BUCKET);
    let volume = engines::mount("juicefs:///", &json!({ "metaurl": world.meta(), "free-space-ratio": "0.01" }), &[]);
    let cache = json!({ "tieredstore": tier("SSD", "8Gi") });
    let mut contenders = [
        ("native", &bucket, None),
        ("alluxio", &bucket, Some(("AlluxioRuntime", cache.clone()))),
        ("juicefs", &volume, Some(("JuiceFSRuntime", cache))),
        ("thin-rclone", &bucket, Some(("ThinRuntime", json!({ "profileName": "rclone" })))),
        ("thin-s3fs", &bucket, Some(("ThinRuntime", json!({ "profileName": "s3fs" })))),
    ]
    .map(|(name, mount, runtime)| Contender {
        name,
        mount: mount.clone(),
        runtime: runtime.map(|(kind, spec)| object(kind, name, &spec).to_string()).unwrap_or_default(),
        results: Default::default(),
        own: Default::default(),
    });
    for round in 1..=plan.rounds {
        for contender in &mut contenders {
            eprintln!("{}, round {round}", contender.name);
            let measured = measure(&world, &plan, contender)?;
            contender.results.iter_mut().zip(measured).for_each(|(rounds, value)| rounds.push(value));
        }
    }
    let [native, others @ ..] = &contenders;
    for (index, (case, unit, note)) in CASES.into_iter().enumerate() {
        for other in others {
            report.add(Case {
                area: "engines",
                case: format!("{case}-{}", other.name),
                unit,
                ours: &native.results[index],
                peer: &other.results[index],
                peer_name: other.name,
                bar: None,
                note: note.into(),
            })?;
        }
    }
    for engine in others.iter().filter(|engine| FORWARDED.contains(&engine.name)) {
        for (index, own) in WARM.into_iter().zip(&engine.own) {
            let (case, unit, note) = CASES[index];
            report.add(Case {
                area: "engines",
                case: format!("{case}-{}-own", engine.name),
                unit,
                ours: &engine.results[index],
                peer: own,
                peer_name: "its own mount",
                bar: Some(0.9),
                note: note.into(),
            })?;
        }
    }
    Ok(())
}

fn read_warm(directory: &Path, plan: &Plan) -> Result<[f64; WARM.len()]> {
    let mut reads = Cold::default();
    read_cold(directory, plan, &mut reads)?;
    drop_page_cache()?;
    let random = fio(&directory.join("large"), &["--rw=randread", "--bs=4k", "--ioengine=sync"], plan.fio_seconds)?;
    Ok([reads.sequential[0], reads.small[0], random])
}

/// Runs one round of [`CASES`] on a new dataset.
fn measure(world: &World<'_>, plan: &Plan, contender: &mut Contender) -> Result<[f64; CASES.len()]> {
    let Contender { name, mount, runtime, own, .. } = contender;
    let manifest = world.folder.join("dataset.json");
    let directory = world.folder.join("mount");
    let name = *name;
    let dataset = object("Dataset", name, &json!({ "mounts": [mount] }));
    fs::write(&manifest, format!("{}{runtime}{dataset}", engines::secret(world.minio, &[])))?;
    let mount_point = directory.to_str().context("a UTF-8 path")?;
    world.server.run(&["apply", "-f", manifest.to_str().context("a UTF-8 path")?])?;
    world.server.run(&["mount", name, mount_point, "--detach"])?;
    let mut reads = Cold::default();
    read_cold(&directory, plan, &mut reads)?;
    world.server.run(&["load", name, "--wait"])?;
    let own_mount =
        FORWARDED.contains(&name).then(|| engines::own_mount(world.folder).context("the engine has no mount"));
    let own_mount = own_mount.transpose()?;
    // A JVM gets faster as it runs, so the engine's own mount is measured both before and after.
    let mut measure_own = || {
        if let Some(directory) = &own_mount {
            own.iter_mut().zip(read_warm(directory, plan)?).for_each(|(rounds, value)| rounds.push(value));
        }
        anyhow::Ok(())
    };
    measure_own()?;
    let [sequential, small, random] = read_warm(&directory, plan)?;
    measure_own()?;
    let engine_bytes: u64 = engines::processes(world.folder).into_iter().map(fluvial_tests::mount::peak).sum();
    let memory = world.server.mount_peak_mib()? + (engine_bytes >> 20) as f64;
    world.server.run(&["unmount", mount_point])?;
    world.server.run(&["delete", "dataset", name])?;
    fluvial_tests::wait::wait_for(fluvial_tests::federation::DEADLINE, "the engine to stop", || {
        engines::processes(world.folder).pop().map_or(Ok(()), Err)
    });
    Ok([reads.sequential[0], reads.small[0], sequential, small, random, memory])
}
