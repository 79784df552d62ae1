//! The passes of syncs between locations. The tests label the objects as the hub does, so that they can choose which
//! dataset and Storage each pass uses.

mod faults;
mod fixture;
mod removals;
mod succession;
