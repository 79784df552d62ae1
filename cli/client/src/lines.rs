//! Responses that are read or printed as they arrive.

use anyhow::{Context as _, Result, bail};
use fluvial_base::helpers::text;
use http::Method;
use http_body_util::BodyExt as _;
use kube::Client;
use kube::client::Body;
use serde_json::Value;

use crate::client::{self, Call, Failure, JSON};
use crate::output;

/// Reads the next chunk of a response body; `None` at its end.
pub(crate) async fn chunk(body: &mut Body, url: &str) -> Result<Option<Vec<u8>>, Failure> {
    loop {
        let frame = tokio::time::timeout(client::RESPONSE_TIMEOUT, body.frame()).await.map_err(|_| Failure::Silent)?;
        let Some(frame) = frame else { return Ok(None) };
        let frame = frame.map_err(|error| Failure::Answer { path: url.to_owned(), source: error.into() })?;
        if let Ok(data) = frame.into_data() {
            return Ok(Some(data.into()));
        }
    }
}

/// Sends a POST request that may take long, and returns its JSON response.
///
/// The hub sends the status 200 early, and then newlines until it has a result. A failure therefore arrives in the
/// body, as a `Status`.
pub(crate) async fn post_and_wait(client: &Client, path: &str, request: &Value) -> Result<Value, Failure> {
    let content = Some((JSON, request.to_string().into_bytes()));
    let response = client::open(client, Call { method: Method::POST, path, content, accept: JSON }).await?;
    client::print_warnings(response.headers());
    let mut body = response.into_body();
    let mut text = Vec::new();
    while let Some(data) = chunk(&mut body, path).await? {
        text.extend(data);
    }
    let unreadable = |error: serde_json::Error| Failure::Answer { path: path.to_owned(), source: error.into() };
    let answer: Value = serde_json::from_slice(&text).map_err(unreadable)?;
    if answer["kind"] == "Status" {
        return Err(Failure::Refused(serde_json::from_value(answer).map_err(unreadable)?));
    }
    Ok(answer)
}

/// Reads a response of JSON lines, and prints the text that `format_row` returns for each. If the hub cannot finish the
/// response, its last line is `{"error": …}`, which becomes an error here.
///
/// `url` and `response_name` name the response in errors.
pub(crate) async fn print(
    mut body: Body,
    url: &str,
    response_name: &str,
    mut format_row: impl FnMut(&Value) -> Result<String>,
) -> Result<()> {
    let mut buffer: Vec<u8> = Vec::new();
    while let Some(data) = chunk(&mut body, url).await? {
        buffer.extend_from_slice(&data);
        let Some(end) = buffer.iter().rposition(|byte| *byte == b'\n') else { continue };
        let lines: Vec<u8> = buffer.drain(..=end).collect();
        let mut text = String::new();
        for line in lines.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
            let row: Value =
                serde_json::from_slice(line).with_context(|| format!("reading a line of the {response_name}"))?;
            if let Some(error) = row.get("error") {
                output::write(text::plain_lines(&text).as_bytes())?;
                bail!("the {response_name} was interrupted: {}", output::cell(error));
            }
            text += &format_row(&row)?;
        }
        output::write(text::plain_lines(&text).as_bytes())?;
    }
    Ok(())
}
