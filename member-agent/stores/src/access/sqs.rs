//! Receives and deletes the messages of the Amazon SQS queue that an S3 location names, with that location's
//! credentials.
//!
//! Invariant: an error repeats only the code of a response, so the option cannot be used to read from other servers.

use std::time::Duration;

use fluvial_base::storage::backends::QUEUE_OPTION;
use reqsign_core::hash::hex_sha256;
use serde_json::{Value, json};
use url::Url;

use crate::access::connect::innermost;
use crate::access::credentials::{Account, Cloud, Signer};
use crate::access::location::Location;
use crate::access::metadata_services;
use crate::error::TransferError;

/// How soon a message that is not deleted is offered again.
const VISIBILITY_SECONDS: u32 = 5;
/// The timeout of a request, which is twice the longest wait for messages.
const TIME_LIMIT: Duration = Duration::from_secs(40);
/// The largest response: enough for ten messages of 1 MiB with their escapes.
const MAX_RESPONSE: usize = 24 << 20;

/// Why a call has failed.
#[derive(Debug, thiserror::Error)]
pub enum QueueError {
    /// The request could not be signed.
    #[error(transparent)]
    Credentials(#[from] TransferError),
    /// The server was not reached, or has refused.
    #[error("{0}")]
    Failed(String),
}

/// A message that was received.
pub struct Message {
    /// The message's text.
    pub body: String,
    /// How often the message has been delivered to any reader.
    pub deliveries: u32,
    receipt: String,
}

/// A client for one Amazon SQS queue.
pub struct Queue {
    url: Url,
    /// The location that names the queue, for messages. The queue's own URL may be a secret.
    source: String,
    http: reqwest::Client,
    signer: Signer,
}

/// The region in `sqs.REGION.amazonaws.com`, in its FIPS and VPC forms, and in `REGION.queue.amazonaws.com`.
fn region_of(url: &Url) -> Option<&str> {
    let host = url.domain().filter(|host| host.contains(".amazonaws.") || host.ends_with(".api.aws"))?;
    host.split('.').zip(host.split('.').skip(1)).find_map(|labels| match labels {
        ("sqs" | "sqs-fips", region) | (region, "queue") => Some(region),
        _ => None,
    })
}

impl Queue {
    /// Whether this is a FIFO queue, in which an undeleted message blocks the later messages of its group.
    pub fn is_fifo(&self) -> bool {
        self.url.path().ends_with(".fifo")
    }

    /// Opens the queue without contacting it.
    ///
    /// # Errors
    /// [`TransferError::BadLocation`], and as [`Account::open`].
    pub fn open(location: &Location) -> Result<Self, TransferError> {
        // Opening the location runs its checks, which cover the servers from which credentials are obtained.
        location.open_reader()?;
        let is_queue = |url: &Url| matches!(url.scheme(), "http" | "https") && url.path().len() > 1;
        let url = location.option(QUEUE_OPTION).and_then(|text| Url::parse(text).ok()).filter(is_queue);
        let url = url.ok_or_else(|| {
            location.bad(format!(
                "option `{QUEUE_OPTION}` must be a queue's URL, such as https://sqs.eu-west-1.amazonaws.com/123456789012/events"
            ))
        })?;
        metadata_services::check(url.as_str())
            .map_err(|why| location.bad(format!("option `{QUEUE_OPTION}`: {why}")))?;
        let Account { region, http, signer, .. } = Account::open(location, Cloud::Aws, "")?;
        let signer = signer.for_sqs(region_of(&url).or(region.as_deref()).unwrap_or_default());
        Ok(Self { url, source: location.redacted(), http, signer })
    }

    /// Whether both are the same queue, read with the same identity.
    pub fn is_same(&self, other: &Self) -> bool {
        self.url == other.url && self.signer.same_identity(&other.signer)
    }

    /// Receives up to ten messages, waiting up to `wait_seconds` for the first.
    pub async fn receive(&self, wait_seconds: u64) -> Result<Vec<Message>, QueueError> {
        let request = json!({
            "MaxNumberOfMessages": 10,
            "WaitTimeSeconds": wait_seconds,
            "VisibilityTimeout": VISIBILITY_SECONDS,
            "MessageSystemAttributeNames": ["ApproximateReceiveCount"],
        });
        let answer = self.call("ReceiveMessage", request).await?;
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let message = |received: &Value| Message {
            body: text(&received["Body"]),
            deliveries: text(&received["Attributes"]["ApproximateReceiveCount"]).parse().unwrap_or(1),
            receipt: text(&received["ReceiptHandle"]),
        };
        Ok(answer["Messages"].as_array().into_iter().flatten().map(message).collect())
    }

    /// Deletes messages that one [`Self::receive`] returned. A message whose deletion fails is delivered again.
    pub async fn delete(&self, messages: &[Message]) -> Result<(), QueueError> {
        let entry =
            |(at, message): (usize, &Message)| json!({ "Id": at.to_string(), "ReceiptHandle": message.receipt });
        let entries: Vec<_> = messages.iter().enumerate().map(entry).collect();
        if !entries.is_empty() {
            self.call("DeleteMessageBatch", json!({ "Entries": entries })).await?;
        }
        Ok(())
    }

    /// Sends a signed request for an action of the SQS JSON API, and returns the answer. The queue's URL is added to
    /// `fields`.
    async fn call(&self, action: &'static str, mut fields: Value) -> Result<Value, QueueError> {
        let queue_error = |why: String| QueueError::Failed(format!("{action} at the queue of {}: {why}", self.source));
        let transport_error = |error: reqwest::Error| queue_error(innermost(&error.without_url()));

        // Sign and send the request.
        fields["QueueUrl"] = json!(self.url.as_str());
        let server = format!("{}/", self.url.origin().ascii_serialization());
        let body = fields.to_string();
        let request = http::Request::post(&server)
            .header("content-type", "application/x-amz-json-1.0")
            .header("x-amz-target", format!("AmazonSQS.{action}"))
            .header("x-amz-content-sha256", hex_sha256(body.as_bytes()));
        let (mut head, ()) = request.body(()).map_err(|error| queue_error(error.to_string()))?.into_parts();
        let used_credential = self.signer.sign(action, &mut head).await?;
        let request = self.http.post(server).headers(head.headers).body(body).timeout(TIME_LIMIT);
        let mut response = request.send().await.map_err(transport_error)?;

        // Read the response, up to the size limit.
        let mut response_body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(transport_error)?
            && response_body.len() < MAX_RESPONSE
        {
            response_body.extend_from_slice(&chunk);
        }
        let status = response.status();
        let answer = serde_json::from_slice::<Value>(&response_body).unwrap_or_default();
        if status.is_success() && answer.is_object() {
            return Ok(answer);
        }

        // The call has failed. Repeat only its error code, and only if that looks like an identifier.
        let code = answer["__type"].as_str().and_then(|name| name.rsplit(['#', '.']).next());
        let code = code.filter(|code| code.len() <= 64 && code.bytes().all(|byte| byte.is_ascii_alphanumeric()));
        if code.is_some_and(|code| code.contains("Token")) {
            // The session token was refused. Discard the credential, so that the next call obtains a new one.
            let _ = self.signer.refused(&used_credential);
        }
        Err(queue_error(format!(
            "{} (HTTP {}); `{QUEUE_OPTION}` must name a queue at which the source's credentials have sqs:ReceiveMessage and \
             sqs:DeleteMessage",
            code.unwrap_or("an unexpected response"),
            status.as_u16()
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_region_is_that_of_the_queues_host() {
        for (host, region) in [
            ("sqs.eu-west-1.amazonaws.com", Some("eu-west-1")),
            ("vpce-1.sqs.us-east-2.vpce.amazonaws.com", Some("us-east-2")),
            ("cn-north-1.queue.amazonaws.com.cn", Some("cn-north-1")),
            ("sqs.example.test", None),
        ] {
            assert_eq!(region_of(&Url::parse(&format!("https://{host}/1/q")).unwrap()), region);
        }
    }
}
