//! Why a call to an SFTP server failed, and what that means to the backend's callers.

use std::io;

use crate::backend::advice;
use crate::error::TransferError;

pub(super) type Result<T> = std::result::Result<T, Error>;

#[derive(Debug, Clone)]
pub(super) enum Error {
    EndOfFile,
    NotFound,
    Denied,
    Unsupported,
    NoSpace,
    /// Any other failure. SFTP version 3 has one general status code for most errors.
    Failed(String),
    /// The connection broke or could not be made; another may work.
    Lost(String),
    /// The server is not trusted, or does not speak the protocol.
    Unusable(String),
    LoginRefused(String),
    /// The file is not the version that was asked for.
    Changed,
    NotADirectory,
    /// A directory above the path is a link.
    BehindLink,
    DirectoryNotEmpty,
    /// The temporary file of an upload is gone.
    NoSuchUpload,
    /// The entry cannot be part of a dataset, for this reason.
    BadEntry(String),
}

impl Error {
    /// Converts an SFTP status code and its message to an error.
    pub(super) fn of_status(code: u32, message: &[u8]) -> Self {
        let text = || format!("SFTP status {code}, \"{}\"", message[..message.len().min(200)].escape_ascii());
        // The codes above 8 are from later drafts, and some servers send them regardless.
        match code {
            1 => Self::EndOfFile,
            2 | 10 => Self::NotFound,
            3 | 12 => Self::Denied,
            6 | 7 => Self::Lost(text()),
            8 => Self::Unsupported,
            14 | 15 => Self::NoSpace,
            _ => Self::Failed(text()),
        }
    }

    /// Converts to the transfer error of operation `op` on the path `below` in the backend `name`.
    pub(super) fn at(self, op: &'static str, name: &str, below: &str) -> TransferError {
        let backend = name.to_owned();
        let path = below.to_owned();
        let io = |kind, why: &str| TransferError::io(op, name, below, io::Error::new(kind, why));
        match self {
            Self::NotFound => TransferError::NotFound { op, backend, path },
            Self::Denied => TransferError::Denied { op, backend, path, cause: String::new() },
            Self::NoSpace => TransferError::NoSpace { op, backend, path },
            Self::EndOfFile => io(io::ErrorKind::UnexpectedEof, "the server reported the end of the file"),
            Self::Unsupported => io(io::ErrorKind::Unsupported, "the server does not support this request"),
            Self::Failed(why) => io(io::ErrorKind::InvalidData, &why),
            Self::Lost(why) => TransferError::Unreachable { op, backend, why },
            Self::Unusable(why) => TransferError::BadLocation { uri: backend, why },
            Self::LoginRefused(code) => TransferError::CredentialsRefused { op, backend, code },
            Self::Changed => TransferError::Changed { backend, path },
            Self::NotADirectory => TransferError::Refused {
                op,
                backend,
                path,
                code: "NotADirectory".into(),
                advice: advice::FILE_IN_THE_WAY,
            },
            // A local directory gives the same error for a path that leads through a link.
            Self::BehindLink => TransferError::io(op, name, below, io::Error::from_raw_os_error(nix::libc::ENOTDIR)),
            Self::DirectoryNotEmpty => {
                let code = "DirectoryNotEmpty".into();
                TransferError::Refused { op, backend, path, code, advice: advice::DIRECTORY_IN_THE_WAY }
            }
            Self::NoSuchUpload => TransferError::Server { op, backend, path, status: 404, code: "NoSuchUpload".into() },
            Self::BadEntry(why) => TransferError::BadEntry { backend, name: path.escape_debug().to_string(), why },
        }
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        let is_closed = error.kind() == io::ErrorKind::UnexpectedEof;
        Self::Lost(if is_closed { "the connection was closed".to_owned() } else { error.to_string() })
    }
}

impl From<russh::Error> for Error {
    fn from(error: russh::Error) -> Self {
        match error {
            russh::Error::NoCommonAlgo { .. } | russh::Error::WrongServerSig => Self::Unusable(error.to_string()),
            error => Self::Lost(error.to_string()),
        }
    }
}

/// Turns "not found" into `None`.
pub(super) fn if_present<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(Error::NotFound) => Ok(None),
        result => result.map(Some),
    }
}

/// Turns any refusal by the server into `None`. A lost connection or an unusable server remains an error.
pub(super) fn if_possible<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error @ (Error::Lost(_) | Error::Unusable(_))) => Err(error),
        result => Ok(result.ok()),
    }
}

/// Turns the error for [`Error::BehindLink`] into `None`, since the tree has nothing at such a path.
pub(super) fn if_inside<T>(
    result: std::result::Result<T, TransferError>,
) -> std::result::Result<Option<T>, TransferError> {
    match result {
        Err(TransferError::Io { source, .. }) if source.kind() == io::ErrorKind::NotADirectory => Ok(None),
        result => result.map(Some),
    }
}
