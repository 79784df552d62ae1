//! `fluvial mount --models`, read by `transformers`. One of the models comes from the real Hugging Face Hub.

use std::fs;
use std::path::Path;
use std::process::Command;

use fluvial_tests::bed::bed_bin;
use fluvial_tests::federation::{Up, stdout_of};
use fluvial_tests::mount::Mounted;
use fluvial_tests::servers::minio::Minio;

const PUBLIC: &str = "sentence-transformers/all-MiniLM-L6-v2";
/// Downloads a model without Fluvial. Its arguments are the name, the commit and a folder.
const DOWNLOAD: &str = "import sys, huggingface_hub as hub; name, commit, folder = sys.argv[1:]; \
                        hub.snapshot_download(name, revision=commit, local_dir=folder, allow_patterns=['*.json', '*.safetensors'])";

// `fluvial mount --models` shows each named model at a fixed version, and caches no other. Unmounting the directory
// ends them all.
#[test]
fn transformers_loads_models_of_the_hub_and_of_a_bucket_by_name() {
    let minio = Minio::start();
    minio.create_bucket("models");
    let publish = |name: &str, size: u32| {
        let config = format!(r#"{{"model_type": "bert", "hidden_size": {size}}}"#);
        minio.put_object("models", &format!("{name}/config.json"), config.as_bytes());
    };
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    for name in ["tiny", "unused"] {
        publish(name, 24);
        api.s3_dataset(name, &format!("models/{name}"), &minio);
        api.run(&format!("dataset annotate {name} --model acme/{name}"));
    }
    api.path_storage("keep", "a", &up.folder().join("keep"));
    api.run("sync tiny --to keep --wait");
    api.run("dataset tag tiny v1");
    publish("tiny", 120);
    api.run("sync tiny --to keep --wait");
    api.run(&format!("dataset create public --source hf://{PUBLIC} --include *.json --include *.safetensors --wait"));
    let public = api.get("dataset", "public").unwrap();
    let commit = public["status"]["versions"][0]["commit"].as_str().unwrap();

    let cache = up.folder().join("cache");
    let mount = |models: &str| api.fluvial(&["mount", "--models", models, cache.to_str().unwrap(), "--detach"]);
    for (models, expected) in [("acme/tiny,acme/none", "there is no model acme/none"), ("acme/tiny@v9", "no version")] {
        let refusal = mount(models).unwrap_err();
        assert!(refusal.contains(expected) && !cache.exists(), "{refusal}");
    }
    mount(&format!("acme/tiny@v1,{PUBLIC}")).unwrap();
    let first_mounts = [Mounted::snapshot(&cache, "acme/tiny", "main"), Mounted::snapshot(&cache, PUBLIC, "main")];
    let python = |home: &str| {
        let mut python = Command::new(bed_bin("python-sdk"));
        // The client fails with an overflow if it inherits a timeout of more than 24 days.
        python.env("HF_HOME", up.folder().join(home)).env("HF_HUB_ETAG_TIMEOUT", "300");
        python
    };
    let download = up.folder().join("download");
    stdout_of(python("online").args(["-c", DOWNLOAD, PUBLIC, commit]).arg(&download).output().unwrap()).unwrap();
    let load = |compared_with: Option<&Path>| {
        let mut python = python("offline");
        python.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients/transformers/by_name.py")).arg(commit);
        python.args(compared_with).env("HF_HUB_CACHE", &cache).env("HF_HUB_OFFLINE", "1");
        stdout_of(python.output().unwrap()).unwrap()
    };
    assert_eq!(load(Some(download.as_path())).trim(), "[101, 7592, 2088, 102] [24, 24]");
    assert_eq!(api.get("cachelocation", "unused.a"), None);

    // Mounting again moves `main`, and leaves the earlier version to the programs that use it.
    mount(&format!("acme/tiny,{PUBLIC}")).unwrap();
    let newer_mount = Mounted::snapshot(&cache, "acme/tiny", "main");
    assert_eq!(load(None).trim(), "[101, 7592, 2088, 102] [120, 24]");
    assert!(first_mounts.iter().chain([&newer_mount]).all(Mounted::is_mounted));

    let unmounted = api.fluvial(&["unmount", cache.to_str().unwrap()]).unwrap();
    assert_eq!(unmounted.matches("is unmounted").count(), 3, "{unmounted}");
    assert_eq!(fs::read_dir(&cache).unwrap().count(), 0);

    // A model that Hugging Face's client has downloaded is left alone, and a failed command leaves no mount.
    fs::create_dir_all(cache.join("models--acme--unused/blobs")).unwrap();
    let refusal = mount("acme/tiny,acme/unused").unwrap_err();
    assert!(refusal.contains("has a download"), "{refusal}");
    let refusal = api.fluvial(&["unmount", cache.to_str().unwrap()]).unwrap_err();
    assert!(refusal.contains("nothing is mounted"), "{refusal}");
}
