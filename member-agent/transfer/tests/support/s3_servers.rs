//! SeaweedFS and Garage, each as one process with one bucket.

use std::fs;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use fluvial_stores::access::location::Location;

use super::{BUCKET, bed, reserve_port};

/// The access key id and secret, in the formats that Garage requires.
const KEY_ID: &str = "GKaaaaaaaaaaaaaaaaaaaaaaaa";
const SECRET: &str = "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa";

/// A server, ended on drop.
pub struct S3Server {
    child: Child,
    port: u16,
    data: tempfile::TempDir,
    /// The socket files that the server creates outside `data`.
    sockets: Vec<String>,
}

impl S3Server {
    pub fn seaweedfs() -> Self {
        let options = "server -dir=. -ip=127.0.0.1 -s3 -s3.port.iceberg=0 -master.peers=none -master.telemetry=false \
            -master.volumeSizeLimitMB=64 -volume.max=32 -volume.minFreeSpace=0 -filer.localSocket=f.sock -s3.localSocket=s.sock";
        let mut command = Command::new(bed("weed"));
        command.args(options.split(' ')).envs([("AWS_ACCESS_KEY_ID", KEY_ID), ("AWS_SECRET_ACCESS_KEY", SECRET)]);
        let parts = ["s3", "master", "volume", "filer"].map(|name| (name, reserve_port(), reserve_port()));
        for (name, (http, _), (grpc, _)) in &parts {
            command.args([format!("-{name}.port={http}"), format!("-{name}.port.grpc={grpc}")]);
        }
        let mut server = Self::start(&mut command, parts[0].1.0, tempfile::tempdir().unwrap());
        server
            .sockets
            .extend(parts.iter().map(|(name, _, (grpc, _))| format!("/tmp/seaweedfs-{name}-grpc-{grpc}.sock")));
        server.with_bucket()
    }

    pub fn garage() -> Self {
        let data = tempfile::tempdir().unwrap();
        let (port, _s3) = reserve_port();
        let (rpc, _rpc) = reserve_port();
        let config = format!(
            "metadata_dir = 'meta'
            data_dir = 'data'
            db_engine = 'sqlite'
            replication_factor = 1
            rpc_bind_addr = '127.0.0.1:{rpc}'
            rpc_public_addr = '127.0.0.1:{rpc}'
            rpc_secret = '{SECRET}'
            [s3_api]
            s3_region = 'us-east-1'
            api_bind_addr = '127.0.0.1:{port}'"
        );
        fs::write(data.path().join("garage.toml"), config).unwrap();
        let garage = |line: &str| {
            let mut command = Command::new(bed("garage"));
            command.args(["-c", "garage.toml"]).args(line.split(' '));
            command
        };
        let server = Self::start(&mut garage("server"), port, data);
        let node = server.until_success(&mut garage("node id -q"));
        for line in [
            format!("layout assign -z a -c 1G {}", &node[..16]),
            "layout apply --version 1".to_owned(),
            format!("key import --yes {KEY_ID} {SECRET}"),
            format!("key allow --create-bucket {KEY_ID}"),
        ] {
            server.until_success(&mut garage(&line));
        }
        server.with_bucket()
    }

    fn start(command: &mut Command, port: u16, data: tempfile::TempDir) -> Self {
        Self { child: command.current_dir(&data).spawn().unwrap(), port, data, sockets: Vec::new() }
    }

    fn with_bucket(self) -> Self {
        let options =
            "-sSf -m 30 --noproxy * -X PUT --aws-sigv4 aws:amz:us-east-1:s3 -H x-amz-content-sha256:UNSIGNED-PAYLOAD";
        let user = format!("{KEY_ID}:{SECRET}");
        let url = format!("http://127.0.0.1:{}/{BUCKET}", self.port);
        self.until_success(Command::new("curl").args(options.split(' ')).args(["-u", &user, &url]));
        self
    }

    fn until_success(&self, command: &mut Command) -> String {
        let deadline = Instant::now() + Duration::from_secs(90);
        loop {
            let output = command.current_dir(&self.data).output().unwrap();
            if output.status.success() {
                return String::from_utf8(output.stdout).unwrap();
            }
            assert!(Instant::now() < deadline, "{command:?}: {output:?}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    pub fn location(&self, prefix: &str) -> Location {
        let mut location = super::agent_location(format!("s3://{BUCKET}/{prefix}"));
        location.options.insert("endpoint".into(), format!("http://127.0.0.1:{}", self.port));
        location.secrets.insert("access_key_id".into(), KEY_ID.into());
        location.secrets.insert("secret_access_key".into(), SECRET.into());
        location
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        for socket in &self.sockets {
            let _ = fs::remove_file(socket);
        }
    }
}
