//! A range of a file that is handed out in chunks while the rest of it is still arriving.

use bytes::{Bytes, BytesMut};
use tokio::time::timeout;

use super::transport::exchange::Reply;
use super::transport::http::{REQUEST_LIMIT, innermost};
use super::transport::signals::{self, Signal};

/// The result of `Reader::download`. The default is a download without any bytes.
#[derive(Default)]
pub struct Download {
    /// The bytes that have arrived and have not been handed out.
    arrived: Bytes,
    /// The response that has the rest of the range.
    response: Option<Box<reqwest::Response>>,
    /// The memory of a chunk. The next chunk reuses it if the caller has dropped the previous one.
    buffer: BytesMut,
    /// The beginning of the chunk in which the download has ended.
    left_over: BytesMut,
}

impl From<Bytes> for Download {
    fn from(arrived: Bytes) -> Self {
        Self { arrived, ..Self::default() }
    }
}

impl Download {
    fn of(response: Box<reqwest::Response>) -> Self {
        Self { response: Some(response), ..Self::default() }
    }

    /// The body of the reply to a request for `length` bytes. It has no bytes unless the reply offers them all.
    pub(super) fn of_reply(reply: Reply, length: u64) -> Self {
        match reply.unread {
            Some(response) => Self::of(response),
            None if reply.body.len() as u64 == length => reply.body.into(),
            None => Self::default(),
        }
    }

    /// How many bytes had arrived of the chunk that [`Self::next`] could not complete.
    pub fn left_over_bytes(&self) -> u64 {
        self.left_over.len() as u64
    }

    /// Puts the left-over bytes of a `broken` download before this new one, which begins where they end. The next chunk
    /// must be longer than they are.
    #[must_use]
    pub fn after(self, broken: Self) -> Self {
        Self { buffer: broken.left_over, ..self }
    }

    /// Returns exactly the next `length` bytes, or `None` if the download ends, breaks or stalls before them. The
    /// caller then gets the rest with `Reader::read`, which retries and reports the cause of a failure.
    pub async fn next(&mut self, length: usize) -> Option<Bytes> {
        if self.buffer.is_empty() && self.arrived.len() >= length {
            return Some(self.arrived.split_to(length));
        }
        self.buffer.reserve(length - self.buffer.len());
        while self.buffer.len() + self.arrived.len() < length {
            // The frame is dropped before the next one is received, so that the connection can reuse its memory.
            self.buffer.extend_from_slice(&std::mem::take(&mut self.arrived));
            let Some(frame) = self.receive().await else {
                self.left_over = std::mem::take(&mut self.buffer);
                return None;
            };
            self.arrived = frame;
        }
        self.buffer.extend_from_slice(&self.arrived.split_to(length - self.buffer.len()));
        Some(self.buffer.split().freeze())
    }

    /// Receives the next frame of the response. Returns `None` at its end, and also if it fails or stalls, which
    /// abandons the download.
    async fn receive(&mut self) -> Option<Bytes> {
        let why = match timeout(REQUEST_LIMIT, self.response.as_mut()?.chunk()).await {
            Ok(Ok(frame)) => return frame,
            // The URL is removed from the error, because it may hold a token.
            Ok(Err(error)) => innermost(&error.without_url()),
            Err(_) => "no progress".to_owned(),
        };
        tracing::debug!(why, "a download broke off");
        signals::send(Signal::Failed);
        self.response = None;
        None
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use futures::{StreamExt as _, stream};

    use super::*;

    /// A download that stalls after these frames. An empty frame stands for a broken connection.
    fn download(frames: &'static [&'static str]) -> Download {
        let frames =
            frames.iter().map(|frame| if frame.is_empty() { Err(io::Error::other("reset")) } else { Ok(*frame) });
        let body = reqwest::Body::wrap_stream(stream::iter(frames).chain(stream::pending()));
        Download::of(Box::new(http::Response::new(body).into()))
    }

    #[tokio::test(start_paused = true)]
    async fn a_chunk_is_put_together_from_broken_downloads() {
        let mut joined = Download::default();
        for (frames, left_over) in [(&["a", ""], 1), (&["b", ""], 2)] {
            joined = download(frames).after(joined);
            assert_eq!(joined.next(3).await, None);
            assert_eq!(joined.left_over_bytes(), left_over);
        }
        joined = Download::from(Bytes::from("cdef")).after(joined);
        assert_eq!(joined.next(3).await.unwrap(), "abc");
        assert_eq!(joined.next(3).await.unwrap(), "def");
    }

    #[tokio::test(start_paused = true)]
    async fn chunks_are_whole_wherever_the_frames_end() {
        for mut download in [
            download(&["a", "b", "cdefg", "hi"]),
            download(&["abc", "de", "fghij"]),
            download(&["abcdefghij", "", "klmnop"]),
            Download::from(Bytes::from("abcdefghijk")),
        ] {
            let mut chunks = Vec::new();
            while let Some(chunk) = download.next(3).await {
                chunks.push(chunk);
            }
            assert_eq!(chunks, ["abc", "def", "ghi"]);
        }
    }
}
