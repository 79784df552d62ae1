//! The private directory of one dataset's engine.
//!
//! It has `mount/`, `cache/`, `config/`, `secrets/`, `identity.json` and `exits.json`, and for each component
//! `ROLE.sh`, `ROLE.revision` and, on a host, `ROLE.pid` and `ROLE.log`.
//!
//! Invariant: nothing below `mount/` is deleted recursively, because a client may mount the user's data there at any
//! moment.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder};
use std::io;
use std::net::{TcpListener, UdpSocket};
use std::os::unix::fs::{DirBuilderExt as _, FileTypeExt as _};
use std::path::{Component, Path, PathBuf};

use fluvial_certs::files;
use fluvial_model::engines::{Exits, MASTER_READY, PORT_RANGE, PORTS, Plan, Role};
use fluvial_mount::device;
use fluvial_stores::access::mount_table;
use serde::{Deserialize, Serialize};

const IDENTITY: &str = "identity.json";
const EXITS: &str = "exits.json";

/// The values that are chosen once for an engine on a node, and then kept.
#[derive(Serialize, Deserialize)]
pub(super) struct Identity {
    pub port: u16,
    /// Random text that is hashed into each component's revision. A revision is a hash that covers secrets and is sent
    /// off the node, so without the salt it would allow guessing them.
    pub salt: String,
    #[serde(skip)]
    _reservation: Option<UdpSocket>,
}

/// Reserves a block of TCP ports against other agents on this machine, even while no component listens on them. The
/// reservation is a UDP socket on the block's first port number, which the kernel releases when the agent dies.
fn reserve(first: u16) -> Option<UdpSocket> {
    UdpSocket::bind(("127.0.0.1", first)).ok()
}

/// Reserves the first block of ports that is neither reserved nor in use. `blocks` yields each block's first port.
/// Returns that port and the reservation.
fn reserve_free(blocks: impl IntoIterator<Item = u16>) -> Option<(u16, UdpSocket)> {
    let is_free = |first: u16| (first..first + PORTS).all(|port| TcpListener::bind(("0.0.0.0", port)).is_ok());
    blocks.into_iter().filter_map(|first| Some((first, reserve(first)?))).find(|(first, _)| is_free(*first))
}

#[derive(Debug, Clone)]
pub(super) struct EngineDirectory(pub PathBuf);

/// The entries of a directory. Errors are ignored, so an unreadable directory has none.
fn entries(directory: &Path) -> impl Iterator<Item = fs::DirEntry> + use<> {
    fs::read_dir(directory).into_iter().flatten().flatten()
}

fn read_identity(directory: &Path) -> Option<Identity> {
    serde_json::from_slice(&fs::read(directory.join(IDENTITY)).ok()?).ok()
}

fn unless_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

impl EngineDirectory {
    pub(super) fn mount_point(&self) -> PathBuf {
        self.0.join("mount")
    }

    /// The path of a component's file with this extension.
    pub(super) fn file(&self, role: Role, extension: &str) -> PathBuf {
        self.0.join(role.as_str()).with_extension(extension)
    }

    /// Creates the directory, chooses a free block of ports and a salt, and stores them. If that was done before,
    /// returns the stored values.
    pub(super) fn create(&self) -> io::Result<Identity> {
        if let Some(Identity { port, salt, .. }) = read_identity(&self.0) {
            return Ok(Identity { port, salt, _reservation: reserve(port) });
        }
        DirBuilder::new().recursive(true).mode(0o700).create(&self.0)?;
        for name in ["mount", "config", "secrets"] {
            fs::create_dir_all(self.0.join(name))?;
        }

        // Choose a random block of ports that no other dataset's engine on this node has.
        let other_identities = entries(&self.0.join("..")).filter_map(|other| read_identity(&other.path()));
        let taken_ports: BTreeSet<u16> = other_identities.map(|other| other.port).collect();
        let mut free_blocks: Vec<u16> =
            PORT_RANGE.step_by(PORTS.into()).filter(|port| !taken_ports.contains(port)).collect();
        rand::seq::SliceRandom::shuffle(&mut free_blocks[..], &mut rand::rng());
        let (port, reservation) = reserve_free(free_blocks)
            .ok_or_else(|| io::Error::other(format!("no {PORTS} free ports are left in {PORT_RANGE:?}")))?;
        let identity = Identity { port, salt: uuid::Uuid::new_v4().to_string(), _reservation: Some(reservation) };
        self.write(IDENTITY, &serde_json::to_string(&identity)?)?;
        Ok(identity)
    }

    /// Writes a private file at the relative path `name`, unless it already has this text.
    fn write(&self, name: &str, text: &str) -> io::Result<()> {
        if !Path::new(name).components().all(|part| matches!(part, Component::Normal(_))) {
            return Err(io::Error::other(format!("\"{name}\" is not a valid file name")));
        }
        let path = self.0.join(name);
        if fs::read(&path).is_ok_and(|known| known == text.as_bytes()) {
            return Ok(());
        }
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        files::write_secret(&path, &text.into()).map_err(io::Error::other)
    }

    /// Creates or removes the marker file that tells waiting components that the master is ready.
    pub(super) fn set_master_ready(&self, is_ready: bool) -> io::Result<()> {
        if is_ready { self.write(MASTER_READY, "") } else { unless_missing(fs::remove_file(self.0.join(MASTER_READY))) }
    }

    /// Reads the saved record of how the components' processes have exited, under this agent or an earlier one. `None`
    /// if it is missing or unreadable.
    pub(super) fn exits(&self) -> Option<Exits> {
        serde_json::from_slice(&fs::read(self.0.join(EXITS)).ok()?).ok()
    }

    pub(super) fn save_exits(&self, exits: &Exits) -> io::Result<()> {
        self.write(EXITS, &serde_json::to_string(exits)?)
    }

    /// The revision with which a component was last installed.
    pub(super) fn revision(&self, role: Role) -> Option<String> {
        fs::read_to_string(self.file(role, "revision")).ok()
    }

    /// Writes a plan's files and each component's script and revision, and deletes those of components that the plan
    /// lacks.
    ///
    /// Also deletes every cache directory except `cache`. A plan without components keeps none.
    pub(super) fn install(&self, plan: &Plan, salt: &str, cache: &Path) -> io::Result<()> {
        // Delete the cache directories that are no longer used.
        let is_used = !plan.components.is_empty();
        for old in entries(&self.0.join("cache")).filter(|entry| !is_used || entry.path() != cache) {
            fs::remove_dir_all(old.path())?;
        }
        if is_used {
            fs::create_dir_all(cache)?;
        }

        // Write the plan's files, and the script and revision of each component.
        for (name, text) in &plan.files {
            self.write(name, text)?;
        }
        for role in Role::ALL {
            let name = role.as_str();
            if let Some(component) = plan.components.iter().find(|component| component.role == role) {
                self.write(&format!("{name}.sh"), &component.script)?;
                self.write(&format!("{name}.revision"), &plan.revision(component, salt))?;
            } else {
                unless_missing(fs::remove_file(self.file(role, "sh")))?;
                unless_missing(fs::remove_file(self.file(role, "revision")))?;
            }
        }
        Ok(())
    }

    /// Deletes each file in `secrets/` whose text is neither one of the `current` secret values nor one of the plan's
    /// files.
    pub(super) fn remove_old_secrets(&self, plan: &Plan, current: &BTreeMap<String, String>) -> io::Result<()> {
        for file in entries(&self.0.join("secrets")).flat_map(|secret| entries(&secret.path())) {
            let is_old = |text: String| !current.values().chain(plan.files.values()).any(|value| *value == text);
            if fs::read_to_string(file.path()).is_ok_and(is_old) {
                unless_missing(fs::remove_file(file.path()))?;
            }
        }
        Ok(())
    }

    /// Detaches what the client has mounted, whether it is alive or not.
    pub(super) fn unmount(&self) -> io::Result<()> {
        for mount in mount_table::mounted_below(&self.mount_point())?.iter().rev() {
            // The client may be unmounting at the same time, so an error counts only if the mount is still there.
            if let Err(error) = device::unmount(&mount.directory)
                && device::mounted_at(&mount.directory)?.is_some()
            {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Deletes the directory. Fails if a client has mounted again.
    pub(super) fn remove(&self) -> io::Result<()> {
        self.unmount()?;
        // Rename the mount point before deleting it. The rename fails if something is mounted there, and no client
        // mounts at the new name.
        let mount_point = self.mount_point();
        let retired = self.0.join("retired");
        remove_mount_points(&retired)?;
        unless_missing(fs::rename(&mount_point, &retired))?;
        remove_mount_points(&retired)?;
        for entry in entries(&self.0).filter(|entry| entry.path() != mount_point) {
            let path = entry.path();
            if entry.file_type()?.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }?;
        }
        unless_missing(fs::remove_dir(&self.0))
    }
}

/// Removes a tree of empty directories and sockets in which nothing is mounted.
fn remove_mount_points(directory: &Path) -> io::Result<()> {
    if !mount_table::mounted_below(directory)?.is_empty() {
        return Err(io::ErrorKind::ResourceBusy.into());
    }
    for entry in entries(directory) {
        match entry.file_type()? {
            kind if kind.is_dir() => remove_mount_points(&entry.path())?,
            kind if kind.is_socket() => fs::remove_file(entry.path())?,
            _ => {}
        }
    }
    unless_missing(fs::remove_dir(directory))
}

#[cfg(test)]
mod tests {
    use super::*;

    // When no work needs a Secret any more, the agent erases it from its disk.
    #[test]
    fn only_the_secrets_of_the_assignment_stay() {
        let folder = tempfile::tempdir().unwrap();
        let directory = EngineDirectory(folder.path().to_owned());
        let names = ["secrets/old/key", "secrets/new/key"];
        names.iter().for_each(|name| directory.write(name, name).unwrap());
        directory.remove_old_secrets(&Plan::default(), &[("id".to_owned(), names[1].to_owned())].into()).unwrap();
        assert_eq!(names.map(|name| folder.path().join(name).exists()), [false, true]);
    }

    #[test]
    fn ports_are_reserved_before_anything_listens_and_after_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let directory = EngineDirectory(folder.path().join("uid"));
        for _ in 0..2 {
            let identity = directory.create().unwrap();
            assert!(reserve_free([identity.port]).is_none());
        }
    }
}
