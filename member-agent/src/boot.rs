//! Identifies the current boot of this machine.

/// The kernel's boot id, or empty if it is unavailable. The trailing newline stays, because stored records include it.
pub(crate) fn boot_id() -> String {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default()
}
