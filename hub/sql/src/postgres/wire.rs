//! Sends and receives the messages of one connection.

use std::io;
use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use pgwire::error::PgWireError;
use pgwire::messages::response::{ErrorResponse, NoticeResponse};
use pgwire::messages::{DecodeContext, Message, PgWireFrontendMessage, ProtocolVersion};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use crate::error::{Result, SqlError, state};

/// How much output is collected before it is sent.
const BUFFER_BYTES: usize = 64 * 1024;
/// How long a client may take to accept one buffer of output.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// Error messages are cut to this length, because they quote their input and libpq limits their size.
const MAX_ERROR_CHARACTERS: usize = 2000;

pub(super) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

pub(super) struct Wire {
    socket: Box<dyn Socket>,
    context: DecodeContext,
    input: BytesMut,
    output: BytesMut,
}

pub(super) fn violation(message: impl Into<String>) -> SqlError {
    SqlError::fatal(state::PROTOCOL_VIOLATION, message)
}

impl From<PgWireError> for SqlError {
    fn from(error: PgWireError) -> Self {
        violation(error.to_string())
    }
}

impl Wire {
    /// Wraps a socket that is about to deliver a startup message. `received` has the bytes of that message that were
    /// already read.
    pub fn new(socket: impl Socket + 'static, received: &[u8]) -> Self {
        let mut context = DecodeContext::new(ProtocolVersion::PROTOCOL3_0);
        context.awaiting_frontend_ssl = false;
        Self { socket: Box::new(socket), context, input: received.into(), output: BytesMut::new() }
    }

    /// Receives the next message. A message longer than `limit` bytes is refused as soon as its header arrives.
    pub async fn receive(&mut self, limit: usize) -> Result<PgWireFrontendMessage> {
        loop {
            // Find the length field. It follows a type byte in every message except the startup message.
            let mut header = self.input.get(usize::from(!self.context.awaiting_frontend_startup)..).unwrap_or_default();
            if let Some(length) = header.try_get_u32().ok().filter(|length| *length as usize > limit) {
                return Err(violation(format!("a message has {length} bytes, more than {limit}")));
            }
            if let Some(message) = PgWireFrontendMessage::decode(&mut self.input, &self.context)? {
                self.context.awaiting_frontend_startup = false;
                return Ok(message);
            }
            self.input.reserve(1024);
            if self.socket.read_buf(&mut self.input).await? == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
        }
    }

    /// Queues a message.
    pub fn put(&mut self, message: impl Message) -> Result<()> {
        Ok(message.encode(&mut self.output)?)
    }

    pub async fn flush_if_full(&mut self) -> Result<()> {
        if self.output.len() < BUFFER_BYTES { Ok(()) } else { self.flush().await }
    }

    /// Sends all queued messages. Fails if the client does not accept them within `WRITE_TIMEOUT`.
    pub async fn flush(&mut self) -> Result<()> {
        let mut output = std::mem::take(&mut self.output);
        let write = async {
            self.socket.write_all_buf(&mut output).await?;
            self.socket.flush().await
        };
        Ok(tokio::time::timeout(WRITE_TIMEOUT, write).await.map_err(io::Error::from)??)
    }

    /// Queues a warning for the client.
    pub fn warn(&mut self, message: &str) -> Result<()> {
        // The fields are the severity, the untranslated severity, the SQLSTATE and the message.
        let fields = [(b'S', "WARNING"), (b'V', "WARNING"), (b'C', state::WARNING), (b'M', message)];
        self.put(NoticeResponse::new(fields.map(|(code, text)| (code, text.to_owned())).to_vec()))
    }

    /// Sends an error to the client immediately. Its message is truncated, and loses any NUL, which would end the
    /// field.
    pub async fn send_error(&mut self, error: &SqlError) -> Result<()> {
        let severity = if error.is_fatal { "FATAL" } else { "ERROR" };
        let message = error.message.chars().filter(|character| *character != '\0').take(MAX_ERROR_CHARACTERS).collect();
        // The fields are the severity, the untranslated severity, the SQLSTATE and the message.
        let fields =
            vec![(b'S', severity.into()), (b'V', severity.into()), (b'C', error.state.into()), (b'M', message)];
        self.put(ErrorResponse::new(fields))?;
        self.flush().await
    }

    /// Closes the connection, and first sends `reason` as a fatal error. If the connection itself has failed, nothing
    /// can be sent, so that error is returned.
    pub async fn close(mut self, reason: Option<SqlError>) -> Result<()> {
        match reason {
            Some(error) if error.state == state::CONNECTION_FAILURE => return Err(error),
            Some(error) => self.send_error(&SqlError { is_fatal: true, ..error }).await?,
            None => {}
        }
        Ok(tokio::time::timeout(WRITE_TIMEOUT, self.socket.shutdown()).await.map_err(io::Error::from)??)
    }
}
