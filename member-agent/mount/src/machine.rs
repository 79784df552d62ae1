//! Identifies the current boot of this machine, and its view of mounts.

/// The kernel's boot id, or empty if it is unavailable. The trailing newline stays, because stored records include it.
pub fn boot_id() -> String {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default()
}

/// Identifies this machine and its view of mounts, by boot id and mount namespace. Empty if neither is available.
pub fn id() -> String {
    let boot = boot_id();
    let mounts = std::fs::read_link("/proc/self/ns/mnt").unwrap_or_default();
    let text = format!("{} {}", boot.trim(), mounts.display());
    if text.trim().is_empty() { String::new() } else { text }
}
