//! Non-admin users, end to end: their kubeconfigs with `kubectl` and `fluvial`, roles and bindings on every hub, and
//! revocation.

mod leftovers;

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc;

use fluvial_tests::bed::bed_bin;
use fluvial_tests::federation::{Api, DEADLINE, Up};
use fluvial_tests::wait::wait_for;
use serde_json::Value;

const DATASET: &str = "apiVersion: data.fluid.io/v1alpha1\nkind: Dataset\nmetadata: {name: d}\nspec:\n  mounts:\n  \
                       - mountPoint: https://store.invalid/d/\n    name: d\n";

/// A kubeconfig for a new user.
fn user(api: &Api, folder: &Path, arguments: &[&str]) -> Api {
    let kubeconfig = folder.join(format!("{}.kubeconfig", arguments.join("-")));
    let mut all = vec!["user", "create"];
    all.extend(arguments);
    all.extend(["-f", kubeconfig.to_str().unwrap()]);
    api.fluvial(&all).unwrap();
    Api { kubeconfig }
}

#[track_caller]
fn refused(outcome: Result<String, String>, what: &str) {
    let error = outcome.expect_err(what);
    assert!(error.contains("Forbidden") || error.contains("forbidden"), "{what}: {error}");
}

/// Waits until `kubectl auth can-i` says what is expected.
#[track_caller]
fn can(api: &Api, question: &[&str], expected: bool) {
    let mut all = vec!["auth", "can-i", "-q"];
    all.extend(question);
    wait_for(DEADLINE, "the permission to take effect", || {
        let answer = api.kubectl(&all);
        if answer.is_ok() == expected { Ok(()) } else { Err(format!("{question:?}: {answer:?}")) }
    });
}

fn rows(api: &Api, sql: &str) -> Vec<Value> {
    serde_json::from_str(&api.fluvial(&["query", sql, "-o", "json"]).unwrap()).unwrap()
}

// A default role gets its missing rules back when a hub starts, if its annotation
// `rbac.authorization.kubernetes.io/autoupdate` is still `"true"`.
// Promise: security/no-escalation
#[test]
fn users_are_limited_to_their_roles() {
    let up = Up::start(3, &["a"]);
    let admin = &up.api;
    let kubectl = |arguments: &[&str]| admin.kubectl(arguments).unwrap_or_else(|e| panic!("{arguments:?}: {e}"));
    admin.apply(DATASET).unwrap();
    kubectl(&["create", "namespace", "team"]);
    let ann = user(admin, up.folder(), &["ann", "--group", "vision"]);
    let bob = user(admin, up.folder(), &["bob", "--token"]);
    assert!(admin.fluvial(&["user", "list"]).unwrap().contains("vision"));
    // A token is unknown until the hub's authorization cache has it.
    wait_for(DEADLINE, "bob's token to be accepted", || bob.kubectl(&["auth", "whoami"]));

    // Initially only discovery is allowed.
    for who in [&ann, &bob] {
        assert!(who.kubectl(&["api-resources"]).unwrap().contains("datamigrates"));
        refused(who.kubectl(&["get", "datasets"]), "no role");
        refused(who.fluvial(&["token", "create", "--cluster", "x"]), "no role");
        assert_eq!(rows(who, "select * from datasets"), Vec::<Value>::new());
    }
    assert!(ann.kubectl(&["auth", "whoami"]).unwrap().contains("vision"));

    // Roles and bindings created with kubectl take effect on every hub.
    kubectl(&["create", "rolebinding", "readers", "--clusterrole=view", "--group=vision", "-n", "default"]);
    kubectl(&[
        "create",
        "role",
        "team:writer",
        "--verb=get,list,create,delete",
        "--resource=datasets.data.fluid.io",
        "-n",
        "team",
    ]);
    kubectl(&["create", "rolebinding", "bob", "--role=team:writer", "--user=bob", "-n", "team"]);
    kubectl(&["create", "clusterrole", "cluster-reader", "--verb=get,list", "--resource=clusters.fluvial.io"]);
    kubectl(&["create", "clusterrolebinding", "bob", "--clusterrole=cluster-reader", "--user=bob"]);
    can(&ann, &["list", "datasets.data.fluid.io"], true);
    can(&ann, &["create", "datasets.data.fluid.io"], false);
    can(&bob, &["create", "datasets.data.fluid.io", "-n", "team"], true);
    can(&bob, &["list", "clusters.fluvial.io"], true);
    assert!(ann.kubectl(&["auth", "can-i", "--list"]).unwrap().contains("datasets"));
    assert!(
        admin.kubectl(&["auth", "can-i", "list", "datasets.data.fluid.io", "--as=ann", "--as-group=vision"]).is_ok()
    );
    refused(admin.kubectl(&["get", "secrets", "--as=ann", "--as-group=vision"]), "ann has no such permission");
    refused(bob.kubectl(&["get", "datasets", "-n", "team", "--as=ann"]), "bob may not impersonate ann");

    assert!(ann.kubectl(&["get", "datasets"]).unwrap().contains('d'));
    refused(ann.kubectl(&["delete", "dataset", "d"]), "view only");
    refused(ann.kubectl(&["get", "datasets", "-A"]), "one namespace only");
    let mine = up.folder().join("mine.yaml");
    std::fs::write(&mine, DATASET.replace("name: d}", "name: e}")).unwrap();
    bob.kubectl(&["create", "-n", "team", "-f", mine.to_str().unwrap()]).unwrap();
    refused(bob.kubectl(&["create", "-n", "default", "-f", mine.to_str().unwrap()]), "another namespace");
    refused(
        bob.kubectl(&["create", "rolebinding", "more", "--clusterrole=admin", "--user=bob", "-n", "team"]),
        "no right",
    );

    // SQL queries show each user the same objects as the API does.
    let names = |who: &Api, table: &str| {
        let rows = rows(who, &format!("select name from {table} order by name"));
        rows.iter().map(|row| row["name"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!((names(&ann, "datasets"), names(&ann, "clusters")), (vec!["d".to_owned()], vec![]));
    assert_eq!((names(&bob, "datasets"), names(&bob, "clusters")), (vec!["e".to_owned()], vec!["a".to_owned()]));
    assert_eq!(names(admin, "datasets"), ["d", "e"]);
}

/// A user's watch, read line by line.
struct Watching {
    child: std::process::Child,
    lines: mpsc::Receiver<String>,
    reader: Option<std::thread::JoinHandle<()>>,
}

impl Watching {
    fn start(api: &Api) -> Self {
        let mut child = Command::new(bed_bin("kubectl"))
            .arg("--kubeconfig")
            .arg(&api.kubeconfig)
            .args(["get", "datasets", "-w", "--output-watch-events"])
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let (line, lines) = mpsc::channel();
        let out = child.stdout.take().unwrap();
        let reader = std::thread::spawn(move || {
            for read in BufReader::new(out).lines().map_while(Result::ok) {
                let _ = line.send(read);
            }
        });
        let watching = Self { child, lines, reader: Some(reader) };
        watching.lines.recv_timeout(DEADLINE).expect("the watch should list existing objects");
        watching
    }

    /// Waits until the hub has ended the watch.
    fn ended(&mut self) {
        wait_for(DEADLINE, "the watch to end", || match self.child.try_wait() {
            Ok(Some(_)) => Ok(()),
            other => Err(format!("{other:?}")),
        });
    }
}

impl Drop for Watching {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if let Some(reader) = self.reader.take() {
            let _ = reader.join();
        }
    }
}

// A change of roles takes effect on a hub before that hub answers, also for open watches and SQL cursors.
#[test]
fn revocation_denies_new_requests_and_ends_open_watches() {
    let up = Up::start(1, &["a"]);
    let admin = &up.api;
    admin.apply(DATASET).unwrap();
    let binding = |user: &str| {
        let name = format!("{user}-view");
        let user = format!("--user={user}");
        admin.kubectl(&["create", "rolebinding", &name, "--clusterrole=view", &user, "-n", "default"]).unwrap();
    };
    let mut people = Vec::new();
    for arguments in [&["ann"][..], &["bob", "--token"], &["cid", "--token"], &["dan"]] {
        binding(arguments[0]);
        let api = user(admin, up.folder(), arguments);
        can(&api, &["watch", "datasets.data.fluid.io"], true);
        people.push((arguments[0], Watching::start(&api), api));
    }
    // Revoke a certificate and a token with `user revoke`, and one more of each by deleting its user.
    admin.fluvial(&["user", "revoke", "ann"]).unwrap();
    admin.fluvial(&["user", "revoke", "bob"]).unwrap();
    admin.kubectl(&["delete", "users.fluvial.io", "cid", "dan"]).unwrap();
    for (name, watching, api) in &mut people {
        watching.ended();
        let error = api.kubectl(&["get", "datasets"]).expect_err(name);
        assert!(
            error.contains("revoked") || error.contains("Unauthorized") || error.contains("logged in"),
            "{name}: {error}"
        );
    }
    // Newly issued credentials work.
    let again = up.folder().join("again");
    admin.fluvial(&["user", "kubeconfig", "ann", "-f", again.to_str().unwrap()]).unwrap();
    let again = Api { kubeconfig: again };
    can(&again, &["list", "datasets.data.fluid.io"], true);
    // The token list contains no secrets.
    admin.fluvial(&["user", "kubeconfig", "bob", "--token", "-f", up.folder().join("bob2").to_str().unwrap()]).unwrap();
    let tokens = admin.kubectl(&["get", "usertokens", "-o", "yaml"]).unwrap();
    let kubeconfig = std::fs::read_to_string(up.folder().join("bob2")).unwrap();
    let secret = kubeconfig.lines().find_map(|line| line.split("token: fluvialu.").nth(1)).unwrap();
    assert!(tokens.contains("user: bob") && !tokens.contains(secret.split('.').nth(1).unwrap()), "{tokens}");
    // A token is rejected once it has expired.
    let short = up.folder().join("short");
    admin.fluvial(&["user", "kubeconfig", "bob", "--token", "--ttl", "1s", "-f", short.to_str().unwrap()]).unwrap();
    let short = Api { kubeconfig: short };
    wait_for(DEADLINE, "the token to expire", || match short.kubectl(&["get", "datasets"]) {
        Err(error) if error.contains("expired") || error.contains("logged in") => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

// A root hash opens only a version of the dataset that the request names.
#[test]
fn a_root_opens_only_versions_of_its_own_dataset() {
    let up = Up::start(1, &["a"]);
    let admin = &up.api;
    let [first, foreign] = [("open", "readme"), ("closed", "salaries")].map(|(name, file)| {
        let source = up.folder().join(name);
        std::fs::create_dir(&source).unwrap();
        // Use an empty file, because the hub serves that without asking an agent.
        std::fs::write(source.join(file), "").unwrap();
        admin.path_dataset(name, &source)["status"]["root"].as_str().unwrap().to_owned()
    });
    std::fs::write(up.folder().join("open/new"), "").unwrap();
    admin.fluvial(&["dataset", "rescan", "open"]).unwrap();
    let guest = user(admin, up.folder(), &["guest"]);
    let grant = |name: &str| {
        let rule = format!(
            "{{verbs: [get], apiGroups: [data.fluid.io], resourceNames: [{name}], \
             resources: [datasets, datasets/tree, datasets/diff, datasets/file]}}"
        );
        let kind = "apiVersion: rbac.authorization.k8s.io/v1\nkind: Role";
        admin.apply(&format!("{kind}\nmetadata: {{name: {name}}}\nrules: [{rule}]\n")).unwrap();
        admin.kubectl(&["create", "rolebinding", name, "--role", name, "--user=guest"]).unwrap();
        wait_for(DEADLINE, "the role to take effect", || guest.fluvial(&["dataset", "ls", name]));
    };
    grant("open");

    for route in
        ["tree?root=", "tree?stat=true&path=FILE&root=", "file?path=FILE&root=", "diff?from=", "diff?from=&to="]
    {
        let get = |file, root: &str| {
            let dataset = "/apis/data.fluid.io/v1alpha1/namespaces/default/datasets/open";
            guest.kubectl(&["get", "--raw", &format!("{dataset}/{}{root}", route.replace("FILE", file))])
        };
        get("readme", &first).expect(route);
        // The root of another dataset must give the same error as a root that does not exist, so that nothing is
        // revealed.
        for root in [&foreign, &"0".repeat(64)] {
            let error = get("salaries", root).expect_err(route);
            assert!(error.contains("NotFound") && error.contains("has no version"), "{route}: {error}");
        }
    }

    grant("closed");
    assert!(guest.fluvial(&["dataset", "diff", "open", "closed"]).unwrap().contains("+ salaries"));
    let error = guest.fluvial(&["dataset", "ls", "open", "--root", &foreign]).unwrap_err();
    assert!(error.contains("has no version"), "{error}");
}

// To restore a snapshot of another namespace, you need the right to restore in that namespace.
//
// Another namespace must be named in `--from`, unless the user may restore in all namespaces. A snapshot records its
// namespace in the restic tag `namespace:UID@CREATED`. Without the tag, it belongs to the namespace of its name if that
// is older than the snapshot. The last snapshots of a deleted namespace or of another fleet stay until `restic forget`.
#[test]
fn a_restore_takes_only_snapshots_of_namespaces_where_its_creator_may_restore() {
    let up = Up::start_open(1, &["a"]);
    let admin = &up.api;
    let folder = up.folder();
    let run = |who: &Api, line: &str| who.fluvial(&line.split(' ').collect::<Vec<_>>());
    std::fs::create_dir(folder.join("source")).unwrap();
    std::fs::write(folder.join("source/word"), "secret").unwrap();
    admin.path_dataset("d", &folder.join("source"));
    admin.path_storage("disk", "a", &folder.join("disk"));
    let at = folder.display();
    run(admin, &format!("repository create r --cluster a --uri {at}/r --password file:{at}/source/word")).unwrap();
    run(admin, "backup d --repository r --name saved --wait").unwrap();
    let saved = admin.get("databackup", "saved").unwrap();
    let by_id = format!("--snapshot {}", saved["status"]["snapshot"]["id"].as_str().unwrap());
    let restore = |who, choice: &str| run(who, &format!("restore e -n team --repository r --to disk --wait {choice}"));

    admin.kubectl(&["create", "namespace", "team"]).unwrap();
    let ann = user(admin, folder, &["ann"]);
    let allow = |namespace| {
        admin.kubectl(&["create", "rolebinding", "ann", "--clusterrole=edit", "--user=ann", "-n", namespace]).unwrap();
        can(&ann, &["create", "datarestores", "-n", namespace], true);
    };
    allow("team");
    refused(restore(&ann, "--from default/d"), "another namespace");
    assert!(restore(&ann, &by_id).unwrap_err().contains("of namespace team"));
    restore(admin, &by_id).unwrap();
    allow("default");
    restore(&ann, &format!("{by_id} --from default/d")).unwrap();
}

// To adopt a Storage, you need the right to `update` it, and the right to create each dataset that is missing.
//
// An adoption also needs enough Quota, the right to update the datasets that exist, and the right to create missing
// namespaces.
#[test]
fn an_adoption_needs_the_rights_to_the_storage_and_to_each_dataset() {
    let up = Up::start_open(1, &["a"]);
    let admin = &up.api;
    let source = up.folder().join("source");
    std::fs::create_dir(&source).unwrap();
    std::fs::write(source.join("word"), "secret").unwrap();
    admin.path_dataset("d", &source);
    admin.path_storage("disk", "a", &up.folder().join("disk"));
    admin.fluvial(&["sync", "d", "--to", "disk", "--wait"]).unwrap();
    admin.until_described("d");
    admin.fluvial(&["delete", "dataset", "d", "--keep-copies"]).unwrap();

    let ann = user(admin, up.folder(), &["ann"]);
    let adopt = |code, expected| crate::copies::sync::run(&ann, "storage adopt disk", code, expected);
    adopt(1, "cannot update resource \"storages\"");
    let role = ["create", "clusterrole", "adopter", "--verb=get,update", "--resource=storages.fluvial.io"];
    admin.kubectl(&role).unwrap();
    admin.kubectl(&["create", "clusterrolebinding", "ann", "--clusterrole=adopter", "--user=ann"]).unwrap();
    can(&ann, &["update", "storages.fluvial.io"], true);
    adopt(1, "cannot create resource \"datasets\"");
    assert_eq!(admin.get("dataset", "d"), None);
    admin.kubectl(&["create", "rolebinding", "ann", "--clusterrole=edit", "--user=ann", "-n", "default"]).unwrap();
    can(&ann, &["create", "datasets.data.fluid.io"], true);
    adopt(0, "adopted copies pass to this fleet");
    assert!(admin.get("dataset", "d").is_some());
}
