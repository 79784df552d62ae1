//! ⑤ Who serves the cluster's Datasets: Fluvial or Fluid.

/// Who serves the Datasets of a cluster to its pods.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Service {
    /// Fluvial's agent serves them.
    #[default]
    Ours,
    /// An existing Fluid installation. Its Datasets are registered with the hub but not modified.
    Fluids,
}
