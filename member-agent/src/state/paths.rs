//! Looks up paths in the versions whose manifests the agent has.

use fluvial_base::manifest::hash::Root;
use fluvial_base::manifest::links;
use fluvial_base::manifest::read::lookup;
use fluvial_transfer::records::blocks::BlockStore;

use super::locate;

/// Those of `paths` that a version lacks. `None` if its manifest has not arrived yet.
pub(crate) async fn missing(blocks: &BlockStore, root: Root, paths: Vec<String>) -> Option<Vec<String>> {
    let get_block = blocks.getter();
    let find = move || {
        let mut missing = Vec::new();
        for text in paths {
            let exists = match locate::path(&text) {
                Ok(path) if lookup(root, &path, &get_block).ok()?.is_some() => true,
                Ok(path) => links::resolve(root, &path, &get_block).ok()?.is_some(),
                Err(_) => false,
            };
            if !exists {
                missing.push(text);
            }
        }
        Some(missing)
    };
    fluvial_runtime::spawn_blocking(find).await.ok()?
}
