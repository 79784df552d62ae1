//! Finds the namespaces of blocks that have no owner, so that they count towards a namespace's limit. An upgrade, a
//! restored hub and a salvaged database leave such blocks.

use std::collections::{BTreeMap, HashSet};
use std::io;

use fluvial_base::manifest::hash::BlockHash;

use super::local::Local;
use super::sweep::walk;

pub(super) type RootsByNamespace = BTreeMap<String, Vec<BlockHash>>;

/// Whether blocks without an owner have arrived since the last [`adopt`].
pub(super) fn has_unowned(local: &Local) -> io::Result<bool> {
    Ok(local.database.bytes_of("")? > 0)
}

/// Assigns each block without an owner to the first namespace whose roots lead to it.
pub(super) fn adopt(local: &Local, roots: RootsByNamespace) -> io::Result<()> {
    let damage_count = local.database.damage_count();
    let mut seen_blocks = HashSet::new();
    for (namespace, roots) in roots {
        let mut namespace_blocks = Vec::new();
        walk(local, roots, |hash| {
            let is_new = seen_blocks.insert(hash);
            namespace_blocks.extend(is_new.then_some(hash));
            is_new
        })?;
        local.database.adopt(&namespace_blocks, &namespace)?;
    }
    // Reset the count of unowned blocks, unless the database was found damaged meanwhile. Salvaging it drops the
    // owners, so the blocks must then be assigned again.
    if local.database.damage_count() == damage_count { local.database.forget_unowned() } else { Ok(()) }
}
