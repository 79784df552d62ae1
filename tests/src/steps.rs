//! Steps shared by end-to-end tests: creating Storages, datasets and migrations as a user would.

use std::path::Path;

use serde_json::Value;

use crate::federation::{Api, DEADLINE};
use crate::servers::minio::Minio;
use crate::wait::wait_for;

/// The CLI arguments for accessing a server's buckets.
pub fn s3_options(minio: &Minio) -> Vec<String> {
    s3_options_at(minio, &minio.endpoint)
}

/// Like `s3_options`, with a different endpoint.
pub fn s3_options_at(minio: &Minio, endpoint: &str) -> Vec<String> {
    let option = |flag: &str, key: &str, value: &str| [flag.to_owned(), format!("{key}={value}")];
    [
        option("--option", "endpoint", endpoint),
        option("--option", "region", Minio::REGION),
        option("--secret-option", "access_key_id", &minio.access_key),
        option("--secret-option", "secret_access_key", &minio.secret_key),
    ]
    .concat()
}

/// A directory's `file://` URI.
pub fn file_uri(folder: &Path) -> String {
    format!("file://{}", folder.to_str().expect("a UTF-8 path"))
}

impl Api {
    /// Runs `fluvial` with `arguments` followed by `more`.
    ///
    /// # Errors
    /// The command's stderr.
    pub fn fluvial_with(&self, arguments: &[&str], more: &[String]) -> Result<String, String> {
        let more: Vec<&str> = more.iter().map(String::as_str).collect();
        self.fluvial(&[arguments, &more].concat())
    }

    /// Runs `fluvial` with the words of `line`, and returns its output.
    #[track_caller]
    pub fn run(&self, line: &str) -> String {
        self.fluvial(&line.split_whitespace().collect::<Vec<_>>()).unwrap_or_else(|error| panic!("{line}: {error}"))
    }

    /// Creates a folder, and a Storage that keeps its data there and belongs to `cluster`.
    #[track_caller]
    pub fn path_storage(&self, name: &str, cluster: &str, folder: &Path) {
        std::fs::create_dir_all(folder).expect("failed to create a directory");
        let uri = file_uri(folder);
        self.fluvial(&["storage", "create", name, "--uri", &uri, "--cluster", cluster, "--no-check"])
            .expect("failed to create the storage");
    }

    /// Creates a Storage in a bucket; `place` is `BUCKET` or `BUCKET/PREFIX`.
    #[track_caller]
    pub fn s3_storage(&self, name: &str, cluster: &str, place: &str, minio: &Minio) {
        self.s3_storage_at(name, cluster, place, minio, &minio.endpoint);
    }

    /// Like `s3_storage`, with a different endpoint.
    #[track_caller]
    pub fn s3_storage_at(&self, name: &str, cluster: &str, place: &str, minio: &Minio, endpoint: &str) {
        let uri = format!("s3://{place}");
        let mut arguments = vec!["storage", "create", name, "--uri", &uri, "--cluster", cluster, "--no-check"];
        // An endpoint other than MinIO's own is a proxy that counts requests. Make the hub's health checks rare, so
        // that they are not counted.
        arguments.extend((endpoint != minio.endpoint).then_some("--check-every=1h"));
        self.fluvial_with(&arguments, &s3_options_at(minio, endpoint)).expect("failed to create the storage");
        self.until_checked(name);
    }

    /// Waits until the hub has tried to check a Storage, so that its requests are not counted as those of a later step.
    #[track_caller]
    pub fn until_checked(&self, storage: &str) {
        self.wait_until("storage", storage, "/status/conditions/0/status", |ready| ready != "Unknown");
    }

    /// Puts off a Storage's health checks, whose requests a test would count. Waits for the write check that follows
    /// the change.
    #[track_caller]
    pub fn put_off_health_checks(&self, storage: &str) {
        let patch = r#"{"spec":{"checkEvery":"1h"}}"#;
        self.kubectl(&["patch", "storage", storage, "--type=merge", "-p", patch]).expect("failed to patch the Storage");
        let generation = self.get("storage", storage).expect("it exists")["metadata"]["generation"].clone();
        self.wait_until("storage", storage, "/status/conditions/0", |ready| {
            ready["status"] == "True" && ready["observedGeneration"] == generation
        });
    }

    /// Waits until each copy of a dataset has its description (the record of its version) in its Storage. Descriptions
    /// are written in the background after a sync.
    #[track_caller]
    pub fn until_described(&self, dataset: &str) {
        let is_described = |home: &Value| {
            let description = &home["claim"]["description"];
            description["written"]["roots"][0] == home["root"] && description["writing"].is_null()
        };
        self.wait_until("dataset", dataset, "/status/homes", |homes| {
            homes.as_array().is_some_and(|all| all.iter().all(is_described))
        });
    }

    /// Creates a dataset from a folder, waits for its scan, and returns it.
    #[track_caller]
    pub fn path_dataset(&self, name: &str, folder: &Path) -> Value {
        self.fluvial(&["dataset", "create", name, "--mount", &file_uri(folder), "--wait", "--timeout", "60s"])
            .expect("failed to create the dataset");
        self.get("dataset", name).expect("it exists")
    }

    /// Creates a dataset from a bucket, waits for its scan, and returns it.
    #[track_caller]
    pub fn s3_dataset(&self, name: &str, place: &str, minio: &Minio) -> Value {
        self.s3_dataset_at(name, place, minio, &minio.endpoint)
    }

    /// Like `s3_dataset`, with a different endpoint.
    #[track_caller]
    pub fn s3_dataset_at(&self, name: &str, place: &str, minio: &Minio, endpoint: &str) -> Value {
        let mount = format!("s3://{place}");
        self.fluvial_with(
            &["dataset", "create", name, "--mount", &mount, "--wait", "--timeout", "60s"],
            &s3_options_at(minio, endpoint),
        )
        .expect("failed to create the dataset");
        self.get("dataset", name).expect("it exists")
    }

    /// Begins a migration named `operation`.
    #[track_caller]
    pub fn begin_migration(&self, operation: &str, dataset: &str, storage: &str) {
        self.fluvial(&["migrate", dataset, "--to", storage, "--name", operation])
            .expect("failed to create the migration");
    }

    /// Waits until a migration is partway through copying, and returns its executor.
    ///
    /// Panics if the migration ends first, since the test would prove nothing.
    #[track_caller]
    pub fn in_mid_copy(&self, operation: &str) -> String {
        wait_for(DEADLINE, "some bytes to be copied", || {
            let found = self.get("datamigrate", operation).ok_or("gone")?;
            let status = &found["status"];
            let ended = ["Complete", "Failed", "Cancelled"].iter().any(|phase| status["phase"] == *phase);
            assert!(!ended, "{operation} finished before the fault could be injected: {status}");
            let some = status["reason"] == "Copying" && status["progress"]["bytesDone"].as_u64() > Some(0);
            let executor = status["plan"]["executor"].as_str().map(str::to_owned);
            if some { executor.ok_or("no executor yet") } else { Err("not yet") }
        })
    }

    /// Waits until a migration has ended, and returns the phase that it ended in with its message.
    #[track_caller]
    pub fn ended(&self, operation: &str) -> (String, String) {
        let ends = ["Complete", "Failed", "Cancelled"];
        let found = self.wait_until("datamigrate", operation, "/status/phase", |phase| {
            phase.as_str().is_some_and(|phase| ends.contains(&phase))
        });
        let text = |field: &str| found["status"][field].as_str().unwrap_or_default().to_owned();
        (text("phase"), text("message"))
    }

    /// Waits until a migration is complete.
    #[track_caller]
    pub fn complete(&self, operation: &str) {
        let (phase, message) = self.ended(operation);
        assert_eq!(phase, "Complete", "{operation}: {message}");
    }

    /// The URI of a dataset's newest copy in a Storage. The status also lists earlier copies until they have been
    /// removed.
    #[track_caller]
    pub fn home(&self, dataset: &str, storage: &str) -> String {
        let found = self.get("dataset", dataset).expect("the dataset should exist");
        let homes = found["status"]["homes"].as_array().cloned().unwrap_or_default();
        let home = homes.iter().rfind(|home| home["storage"] == storage);
        home.and_then(|home| home["uri"].as_str())
            .unwrap_or_else(|| panic!("the dataset has no home in that storage: {homes:?}"))
            .to_owned()
    }
}
