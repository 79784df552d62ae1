//! A MinIO account, and agents that have its keys in their home directory.

use std::fs;
use std::path::Path;

use fluvial_tests::bed::repo_root;
use fluvial_tests::federation::{Api, Up};
use fluvial_tests::servers::minio::Minio;
use tempfile::TempDir;

pub struct Account {
    pub minio: Minio,
    pub home: TempDir,
}

impl Account {
    /// Starts MinIO with the buckets `raw` and `archive`, and creates a home directory that has its keys in
    /// `.aws/credentials`.
    pub fn new() -> Self {
        let minio = Minio::start();
        let home = tempfile::tempdir().unwrap();
        minio.create_bucket("raw");
        minio.create_bucket("archive");
        for key in ["photos/a", "photos/b", "payroll/a"] {
            minio.put_object("raw", key, key.as_bytes());
        }
        let keys =
            format!("[default]\naws_access_key_id={}\naws_secret_access_key={}\n", minio.access_key, minio.secret_key);
        fs::create_dir(home.path().join(".aws")).unwrap();
        fs::write(home.path().join(".aws/credentials"), keys).unwrap();
        Self { minio, home }
    }

    pub fn environment(&self) -> Vec<(String, String)> {
        environment(self.home.path(), &self.minio.endpoint)
    }

    pub fn up(&self, members: &[&str]) -> Up {
        up_with(self.environment(), members)
    }
}

/// Returns the environment variables with which an agent finds its cloud credentials in `home` and nowhere else.
pub fn environment(home: &Path, endpoint: &str) -> Vec<(String, String)> {
    let own = [
        ("HOME", home.to_str().unwrap()),
        ("AWS_ENDPOINT_URL", endpoint),
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://127.0.0.1:1"),
    ];
    let inherited = std::env::vars().filter(|(name, _)| name.starts_with("AWS_"));
    inherited
        .map(|(name, _)| (name, String::new()))
        .chain(own.map(|(name, value)| (name.into(), value.into())))
        .collect()
}

pub fn up_with(environment: Vec<(String, String)>, members: &[&str]) -> Up {
    let mut up = Up::start_open(1, members);
    up.stop();
    up.environment = environment;
    up.run();
    up
}

/// Runs `fluvial` with the words of a line.
pub fn try_run(api: &Api, line: &str) -> Result<String, String> {
    api.fluvial(&line.split_whitespace().collect::<Vec<_>>())
}

#[track_caller]
pub fn run(api: &Api, line: &str) -> String {
    try_run(api, line).unwrap_or_else(|error| panic!("{line}: {error}"))
}

#[track_caller]
pub fn refused(outcome: Result<String, String>, expected: &str) -> String {
    let error = outcome.expect_err(expected);
    assert!(error.contains(expected), "expected {expected:?}: {error}");
    error
}

/// A user with the role `edit` in the namespace `default`.
pub fn editor(admin: &Api, folder: &Path) -> Api {
    let kubeconfig = folder.join("editor.kubeconfig");
    run(admin, &format!("user create ed -f {}", kubeconfig.display()));
    admin.kubectl(&["create", "rolebinding", "ed", "--clusterrole=edit", "--user=ed"]).unwrap();
    Api { kubeconfig }
}

/// Returns the first code block in this language from `docs/guides/cloud-accounts.md`.
pub fn documented(language: &str) -> String {
    let page = fs::read_to_string(repo_root().join("docs/guides/cloud-accounts.md")).unwrap();
    page.split_once(&format!("```{language}\n")).unwrap().1.split_once("```").unwrap().0.to_owned()
}
