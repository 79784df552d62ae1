//! Moto, the emulator of AWS, for one test: S3 and SQS on a free loopback port. It checks no signature, and is killed on drop.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};

use crate::bed::{bed_bin, free_port};
use crate::wait::wait_for;

/// The timeout for a request. It is long because moto loads each service on its first request.
const DEADLINE: Duration = Duration::from_secs(120);
const ACCOUNT: &str = "123456789012";

/// A running moto.
pub struct Moto {
    /// The URL of all services.
    pub endpoint: String,
    child: Child,
}

impl Moto {
    /// Starts an empty server.
    #[track_caller]
    pub fn start() -> Self {
        let port = free_port();
        let child = Command::new(bed_bin("moto"))
            .args(["-H", "127.0.0.1", "-p", &port.to_string()])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("failed to start the test bed's moto");
        let server = Self { endpoint: format!("http://127.0.0.1:{port}"), child };
        wait_for(DEADLINE, "moto to listen", || std::net::TcpStream::connect(("127.0.0.1", port)));
        server
    }

    #[track_caller]
    fn send(service: &str, request: ureq::RequestBuilder<ureq::typestate::WithBody>, body: &str) -> String {
        let scope = format!("AWS4-HMAC-SHA256 Credential=test/20260101/us-east-1/{service}/aws4_request, Signature=0");
        let request = request.header("authorization", scope).config().timeout_global(Some(DEADLINE)).build();
        let answer = request.send(body).and_then(|mut answer| answer.body_mut().read_to_string());
        answer.unwrap_or_else(|error| panic!("a request to {service} failed: {error}"))
    }

    /// Writes `BUCKET` or `BUCKET/KEY`.
    #[track_caller]
    pub fn put(&self, path: &str, body: &str) {
        Self::send("s3", ureq::put(format!("{}/{path}", self.endpoint)), body);
    }

    /// Calls an action of SQS.
    #[track_caller]
    pub fn sqs(&self, action: &str, fields: &Value) -> Value {
        let request = ureq::post(&self.endpoint)
            .header("x-amz-target", format!("AmazonSQS.{action}"))
            .content_type("application/x-amz-json-1.0");
        serde_json::from_str(&Self::send("sqs", request, &fields.to_string())).expect("SQS answers with JSON")
    }

    /// The URL of a queue, whether it exists or not.
    pub fn queue_url(&self, queue: &str) -> String {
        format!("{}/{ACCOUNT}/{queue}", self.endpoint)
    }

    /// Creates a queue that receives a notification for each new object in a bucket.
    #[track_caller]
    pub fn notify(&self, bucket: &str, queue: &str) {
        self.sqs("CreateQueue", &json!({ "QueueName": queue }));
        let settings = format!(
            "<NotificationConfiguration><QueueConfiguration><Queue>arn:aws:sqs:us-east-1:{ACCOUNT}:{queue}</Queue>\
             <Event>s3:ObjectCreated:*</Event></QueueConfiguration></NotificationConfiguration>"
        );
        self.put(&format!("{bucket}?notification"), &settings);
    }
}

impl Drop for Moto {
    fn drop(&mut self) {
        // Best effort: the process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
