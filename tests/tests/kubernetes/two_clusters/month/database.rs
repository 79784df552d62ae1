//! A SQLite database with a write-ahead log, which syncs move back and forth between PVCs in the two clusters.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdout, Stdio};
use std::time::Duration;

use fluvial_tests::kubernetes::Site;
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde_json::json;

use super::super::fleet::{Fleet, TEAM, apply, kubectl, replace_agent, start_pod, until_status};

/// Runs each line of its input as SQL, and answers with the first value of the result.
const SERVER: &str = r"
import os, sqlite3, sys
database = sqlite3.connect(sys.argv[1], isolation_level=None)
for line in sys.stdin:
    if line.strip() == 'die':
        os._exit(1)
    print(*database.execute(line).fetchone() or [], flush=True)
database.close()
";

/// A process on a node that has a database open.
struct Server {
    process: Child,
    answers: BufReader<ChildStdout>,
}

impl Server {
    fn start(site: &Site, claim: &str) -> Self {
        let folder = site.files_of(TEAM, claim);
        let on_node = Path::new("/").join(folder.strip_prefix(site.node.path("/")).unwrap());
        let mut command = site.node.command("python3");
        command.args(["-c", SERVER]).arg(on_node.join("app.db")).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().unwrap();
        let answers = BufReader::new(process.stdout.take().unwrap());
        Self { process, answers }
    }

    #[track_caller]
    fn ask(&mut self, sql: &str) -> String {
        writeln!(self.process.stdin.as_mut().unwrap(), "{sql}").unwrap();
        let mut answer = String::new();
        assert!(self.answers.read_line(&mut answer).unwrap() > 0, "the database has failed at: {sql}");
        answer.trim().to_owned()
    }

    /// Stops the server. If it is killed, its last commits stay in the write-ahead log. Otherwise it merges and removes
    /// the log.
    fn stop(mut self, is_killed: bool) {
        let mut input = self.process.stdin.take().unwrap();
        if is_killed {
            writeln!(input, "die").unwrap();
        }
        drop(input);
        assert_eq!(self.process.wait().unwrap().success(), !is_killed);
    }
}

/// A simulated database application: a server process that works in a PVC's folder, and a pod that keeps the PVC in use
/// meanwhile.
pub(super) struct Database<'a> {
    /// The cluster in which the database runs now, followed by the other cluster.
    sites: [(&'static str, &'a Site); 2],
    name: String,
    server: Option<Server>,
    rows: u32,
    passes: u32,
}

impl<'a> Database<'a> {
    pub(super) fn start(fleet: &'a Fleet, name: String) -> Self {
        let sites = [("a", &fleet.a), ("b", &fleet.b)];
        for (cluster, site) in sites {
            site.claim(TEAM, &name);
            kubectl(site, &format!("annotate namespace {TEAM} --overwrite fluvial.io/keep-owners=true"));
            let mount = json!({ "mountPoint": format!("pvc://{name}"), "name": "data", "path": "/" });
            let root = json!({ "uid": 0, "gid": 0, "user": "root", "group": "root" });
            apply(site, "Dataset", &format!("{name}-of-{cluster}"), &json!({ "mounts": [mount], "owner": root }));
        }
        for setting in ["a.conf", "b.conf"] {
            fs::write(fleet.a.files_of(TEAM, &name).join(setting), setting).unwrap();
        }
        let mut database = Self { sites, name, server: None, rows: 0, passes: 0 };
        database.start_application();
        database
    }

    fn start_application(&mut self) {
        let (_, site) = self.sites[0];
        start_pod(site, &self.name, &self.name);
        let mut server = Server::start(site, &self.name);
        assert_eq!(server.ask("pragma journal_mode = wal"), "wal");
        server.ask("create table if not exists orders(body)");
        assert_eq!(server.ask("pragma integrity_check"), "ok");
        assert_eq!(server.ask("select count(*) from orders"), self.rows.to_string(), "the committed rows");
        self.server = Some(server);
    }

    fn commit(&mut self, rows: u32) {
        for _ in 0..rows {
            self.server.as_mut().unwrap().ask("insert into orders values (randomblob(2000))");
        }
        self.rows += rows;
    }

    pub(super) fn stop(&mut self, is_killed: bool) {
        self.server.take().unwrap().stop(is_killed);
        kubectl(self.sites[0].1, &format!("delete pod {} --grace-period=1", self.name));
    }

    /// Starts a sync of the database's files to the other cluster, and returns the sync's name.
    fn begin_pass(&mut self, deletes_foreign: bool) -> String {
        let [(from, source), (to, _)] = self.sites;
        self.passes += 1;
        let name = format!("{}-{}", self.name, self.passes);
        let spec = json!({
            "from": { "dataset": { "name": format!("{}-of-{from}", self.name), "namespace": TEAM } },
            "to": { "externalStorage": { "uri": format!("pvc://{}", self.name), "cluster": to } },
            "mode": "sync", "keepOwners": true, "deleteForeign": deletes_foreign,
        });
        apply(source, "DataMigrate", &name, &spec);
        name
    }

    /// Waits for a sync to end, asserts that it completed, and returns its status message.
    #[track_caller]
    fn until_complete(&self, pass: &str) -> String {
        let has_ended = |status: &serde_json::Value| status["phase"] == "Complete" || status["phase"] == "Failed";
        let status = until_status(self.sites[0].1, "datamigrates", pass, has_ended);
        assert_eq!(status["phase"], "Complete", "{status}");
        status["message"].to_string()
    }

    pub(super) fn move_over(&mut self, random: &mut StdRng) {
        let [(from, source), (_, target)] = self.sites;
        // After the first pass, the target claim has files that the application wrote. A sync removes those only with
        // `deleteForeign`.
        let deletes_foreign = self.passes > 0;
        self.commit(random.random_range(1..40));
        let first = self.begin_pass(deletes_foreign);
        until_status(source, "datamigrates", &first, |status| {
            status["message"].to_string().contains("fluvial.io/receives")
        });
        let listed = kubectl(source, &format!("get datamigrate {first}"));
        assert!(listed.contains(&format!("pvc://{}", self.name)), "{listed}");
        kubectl(target, &format!("annotate pvc {0} fluvial.io/receives={0}-of-{from}", self.name));
        let message = self.until_complete(&first);
        assert!(message.contains(&format!("pod {} still used the source", self.name)), "{message}");

        if !deletes_foreign {
            replace_agent(target);
        }
        self.commit(random.random_range(1..300));
        self.stop(deletes_foreign && random.random());
        let last = self.begin_pass(deletes_foreign);
        if deletes_foreign {
            // Restart an agent at a random moment, which may be before, during or after the sync.
            std::thread::sleep(Duration::from_millis(random.random_range(0..4000)));
            replace_agent([source, target].choose(random).unwrap());
        }
        let message = self.until_complete(&last);
        assert!(message.contains("no pod used the source"), "{message}");

        kubectl(target, &format!("annotate pvc {} fluvial.io/receives-", self.name));
        self.sites.reverse();
        self.start_application();
    }
}
