//! What users' requests may take of a hub.

use fluvial_base::memory::MemoryBudget;
use fluvial_hub_api::catalog::Limits;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestLimits {
    /// The size of the [`MemoryBudget`].
    pub memory_bytes: usize,
    pub queries: Limits,
}

impl Default for RequestLimits {
    fn default() -> Self {
        Self { memory_bytes: MemoryBudget::default().total(), queries: Limits::default() }
    }
}
