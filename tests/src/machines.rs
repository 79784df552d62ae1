//! Disks, clocks and networks that a test can break.

pub mod clock;
pub mod disk;
pub mod line;
pub mod network;
pub mod proxy;
