//! Tests which files of an agent's machine users can reach through directories and jobs. The keys are made up, and no
//! object store is contacted.

use std::fs;
use std::path::Path;

use fluvial_tests::federation::{DEADLINE, Up};
use fluvial_tests::mount::Mounted;
use fluvial_tests::wait::wait_for;
use serde_json::json;
use tempfile::TempDir;

use super::fixture::{editor, environment, refused, run, try_run, up_with};

const RESERVED: &str = "cloud identity";

/// A fleet whose home directory has `work/notes`, and a profile that names the file `token`.
fn fleet() -> (TempDir, Up) {
    let home = tempfile::tempdir().unwrap();
    let profile = format!("[profile ci]\nweb_identity_token_file = {}/token\n", home.path().display());
    for (name, text) in [
        (".aws/config", profile.as_str()),
        (".aws/credentials", "# secret"),
        ("token", "secret"),
        ("work/notes", "notes"),
    ] {
        fs::create_dir_all(home.path().join(name).parent().unwrap()).unwrap();
        fs::write(home.path().join(name), text).unwrap();
    }
    let up = up_with(environment(home.path(), "http://127.0.0.1:1"), &["a"]);
    (home, up)
}

// Writes without a mount are recorded as changes of `datasets/source`.
// The agent refuses protected paths, `.ssh`, system directories such as `/etc`, and paths through a symlink.
//
// An agent's `--local` directory is not closed, whereas the mounts of jobs are. An engine cannot use a folder that
// contains a closed path.
// Limits: Each read checks its folder again, but a copy checks its target only at the start of each attempt. In the
// directory of another hub or agent process, only Fluvial's own entries are closed to writes and followed links. A
// mount point or an engine's folder above it is not refused.
//
// The protected paths are `~/.aws`, `~/.azure`, `~/.config/gcloud`, `~/.aliyun`, `~/.alibabacloud`, `/var/run/secrets`
// and `/proc`. So are the files that the clouds' environment variables, profiles, credential files and credential
// commands name, except programs in `/usr`, `/bin` and `/sbin`, and the agent's keys, databases, jobs, engines and
// default cache. Under `fluvial up`, they include the directories of all hubs and members, and the administrator's
// kubeconfig.
// Promise: grants/closed
// Promise: security/identity-files
// Promise: security/atomic-record
// Promise: writable-mounts/write-right
#[test]
fn a_home_directory_is_read_and_written_except_for_the_agents_own_files() {
    let (folder, up) = fleet();
    let home = folder.path().display();
    let user = &editor(&up.api, up.folder());
    let data_dir = up.api.kubeconfig.parent().unwrap();
    let closed =
        [folder.path().join(".aws"), data_dir.join("hub-1"), data_dir.join("members/a"), data_dir.join("kubeconfig")];
    for (number, path) in closed.iter().enumerate() {
        run(user, &format!("dataset create keys{number} --mount {}", path.display()));
        user.wait_until("dataset", &format!("keys{number}"), "/status", |status| status.to_string().contains(RESERVED));
    }
    fs::create_dir(format!("{home}/links")).unwrap();
    std::os::unix::fs::symlink("../.aws/credentials", format!("{home}/links/link")).unwrap();
    run(user, &format!("dataset create linked --mount {home}/links --follow-links --wait"));
    assert_eq!(try_run(user, "dataset cat linked:link").unwrap_or_default(), "");

    run(user, &format!("dataset create home --mount {home} --access-mode ReadWriteMany --wait"));
    run(user, &format!("dataset cp {home}/work/notes home:.config/notes"));
    assert_eq!(run(user, "dataset cat home:.config/notes"), "notes");
    for name in [".aws/credentials", "token", ".config/gcloud/new"] {
        try_run(user, &format!("dataset cat home:{name}")).expect_err(name);
        refused(try_run(user, &format!("dataset cp {home}/work/notes home:{name}")), RESERVED);
    }
    let report = run(user, "dataset report home");
    assert!(report.contains(".aws") && report.contains("token"), "{report}");
    let written = "select user, verb, name from audit where resource = 'datasets/source' and code = 200";
    wait_for(DEADLINE, "the write to be audited", || {
        let rows = up.api.fluvial(&["query", written, "-o", "csv"])?;
        if rows.contains("user/ed,update,home") { Ok(()) } else { Err(rows) }
    });

    let at = up.folder().join("mount");
    let mounted = Mounted::by(&up.api, "home", "a", at.clone());
    fs::write(at.join("work/new"), "new").unwrap();
    fs::read(at.join("token")).unwrap_err();
    fs::create_dir(at.join(".azure")).unwrap_err();
    fs::rename(at.join(".aws"), at.join("mine")).unwrap_err();
    mounted.end(&up.api);
    assert_eq!(fs::read_to_string(format!("{home}/token")).unwrap(), "secret");

    let spec = json!({ "dataset": "home", "cluster": "a", "directory": format!("{home}/.azure") });
    let mount = json!({ "apiVersion": "fluvial.io/v1alpha1", "kind": "DatasetMount", "metadata": { "name": "over" }, "spec": spec });
    user.apply(&mount.to_string()).unwrap();
    user.wait_until("datasetmount", "over", "/status", |status| status.to_string().contains(RESERVED));
}

// A cluster that lends its identity runs only trusted jobs and engines, and those of namespaces whose grant has
// `--programs`.
//
// Without the grant, a user's job or engine runs in another cluster. Failing that, the job waits and the engine is
// stopped, and the job's message or the hub's condition `Engine` names the grant. A BackupRepository with
// `credentials=agent` and no cluster restricts all clusters in this way.
// The hub marks an administrator's jobs, flows and runtimes with `fluvial.io/trusted: "true"`. A runtime lacks the mark
// if it was created in a Kubernetes member, or if another user has changed it or its Dataset's mounts, options, access
// modes or Secrets.
#[test]
fn an_editors_job_sees_no_keys_and_needs_a_grant_once_the_identity_is_lent() {
    let (home, up) = fleet();
    let admin = &up.api;
    let user = &editor(&up.api, up.folder());
    run(user, &format!("dataset create work --mount {}/work --wait", home.path().display()));
    let script = up.folder().join("script");
    let at = up.folder().join("seen");
    let files =
        [at.join("notes"), home.path().join(".aws/credentials"), home.path().join("token"), admin.kubeconfig.clone()];
    let is_readable = |file: &Path| format!("grep -qs . {} && printf y || printf n\n", file.display());
    fs::write(&script, files.map(|file| is_readable(&file)).concat()).unwrap();
    let job =
        |name: &str| format!("process work --name {name} --mount-path {} --script {}", at.display(), script.display());
    let output_of = |name: &str| {
        run(admin, &format!("op wait {name}"));
        run(admin, &format!("op logs {name}")).trim().to_owned()
    };
    run(user, &job("before"));
    assert_eq!(output_of("before"), "ynnn");

    run(admin, "grant create photos --cluster a -n other --uri s3://raw/photos");
    run(user, &job("after"));
    let advice = "grant create NAME --cluster a --namespace default --programs";
    user.wait_until("dataprocess", "after", "/status", |status| status.to_string().contains(advice));
    run(admin, &job("own"));
    assert_eq!(output_of("own"), "yyyy");
    run(admin, &advice.replace("NAME", "jobs"));
    assert_eq!(output_of("after"), "ynnn");
}
