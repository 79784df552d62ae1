//! Manifests of many directories: few files at hubs and agents, and their repair from an agent.

use std::fs;
use std::path::Path;

use fluvial_tests::federation::{DEADLINE, Federation};
use fluvial_tests::wait::wait_for;

const DIRECTORIES: usize = 6000;

fn count_files(directory: &Path) -> usize {
    let entries = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    entries.map(|path| 1 + if path.is_dir() { count_files(&path) } else { 0 }).sum()
}

// A damaged block is never used, and a hub fetches it again from an agent that has it. Until then, `fluvial doctor`
// names the dataset.
#[test]
fn many_directories_take_few_files_and_an_agent_restores_a_damaged_block() {
    let mut federation = Federation::start(1, &["a", "b"]);
    let source = federation.folder().join("source");
    for number in 0..DIRECTORIES {
        fs::create_dir_all(source.join(number.to_string())).unwrap();
        fs::write(source.join(format!("{number}/image-{number:05}.jpg")), "").unwrap();
    }
    let api = federation.api.clone();
    let scanner = api.path_dataset("d", &source)["status"]["sourceCluster"].as_str().unwrap_or("a").to_owned();
    // The other agent has to fetch the whole manifest.
    api.run(&format!("load d --cluster {} --path /7 --wait", if scanner == "a" { "b" } else { "a" }));
    for directory in [federation.hub_dir(1), federation.member_dir("a"), federation.member_dir("b")] {
        assert!(count_files(&directory.join("blocks")) < 20, "{}", directory.display());
    }

    federation.stop_hub(1);
    let file = federation.hub_dir(1).join("blocks/blocks.db");
    let mut bytes = fs::read(&file).unwrap();
    let places: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(b"image-04321")).collect();
    assert!(!places.is_empty());
    places.into_iter().for_each(|at| bytes[at] ^= 1);
    fs::write(&file, bytes).unwrap();
    federation.run_hub(1);
    wait_for(DEADLINE, "the hub to serve", || federation.serves(1));
    let count = || api.query("select count(*) as files, sum(size) from files");
    assert_eq!(wait_for(DEADLINE, "the block", count)[0]["files"], DIRECTORIES);
}
