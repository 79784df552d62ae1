//! ⑥ The driver's name, and listening on its Unix sockets.

use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use tokio::net::UnixListener;

/// The name that PersistentVolumes, StorageClasses and the CSIDriver object know the driver by.
pub const DRIVER: &str = "csi.fluvial.io";
/// Maximum length of a Unix socket path.
const MAX_SOCKET_BYTES: usize = 107;

/// A driver socket could not be bound.
#[derive(Debug, thiserror::Error)]
#[error("listen at {socket}")]
pub struct Error {
    pub(super) socket: String,
    #[source]
    pub(super) source: io::Error,
}

/// Binds a socket, replacing any stale one from a previous agent.
pub(super) fn listen(socket: &Path) -> Result<UnixListener, Error> {
    let make = || {
        if socket.as_os_str().len() > MAX_SOCKET_BYTES {
            let message = format!("the path is too long for a socket: at most {MAX_SOCKET_BYTES} bytes");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }
        if let Some(folder) = socket.parent() {
            std::fs::create_dir_all(folder)?;
        }
        match std::fs::remove_file(socket) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let listener = UnixListener::bind(socket)?;
        // Whoever can write to the socket can request mounts, so only its owner gets access.
        std::fs::set_permissions(socket, std::fs::Permissions::from_mode(0o600))?;
        Ok(listener)
    };
    make().map_err(|source| Error { socket: socket.display().to_string(), source })
}
