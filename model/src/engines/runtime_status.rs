//! ⑧ The state of an engine's components, in the status fields of Fluid's runtime kinds.

use fluvial_kinds::kinds::data::dataset::EngineStatus;
use serde_json::{Map, Value, json};

/// Builds the status fields of a Fluid runtime of this kind: the phase and replica counts of its masters, workers and
/// clients.
///
/// `engines` has the engine's status in each cluster, and the counts are summed.
pub fn runtime_status(kind: &str, engines: &[&EngineStatus]) -> Map<String, Value> {
    let sum = |count: fn(&EngineStatus) -> u32| engines.iter().copied().map(count).sum::<u32>();
    let unready_engine = engines.iter().find(|engine| !engine.ready);
    let message = unready_engine.map_or("", |engine| &engine.message);
    let masters = sum(|engine| engine.ready_masters);
    let clients = sum(|engine| engine.ready_clients);
    let workers = [sum(|engine| engine.desired_workers), sum(|engine| engine.ready_workers)];
    let mut status = Map::new();
    // Only workers have a desired count of their own. For the other parts, it is the number that are ready.
    for (part, [desired_count, ready_count]) in [("Master", [masters; 2]), ("Worker", workers), ("Fuse", [clients; 2])]
    {
        let phase = match ready_count {
            0 if unready_engine.is_some() => "NotReady",
            _ if ready_count < desired_count => "PartialReady",
            _ => "Ready",
        };
        let name = part.to_ascii_lowercase();
        if kind == "CacheRuntime" {
            let component = json!({
                "phase": phase, "message": message,
                "desiredReplicas": desired_count, "currentReplicas": ready_count, "readyReplicas": ready_count,
            });
            status.insert(name.replace("fuse", "client"), component);
        } else {
            status.extend([
                (format!("{name}Phase"), phase.into()),
                (format!("{name}Reason"), message.into()),
                (format!("desired{part}NumberScheduled"), desired_count.into()),
                (format!("current{part}NumberScheduled"), ready_count.into()),
                (format!("{name}NumberReady"), ready_count.into()),
            ]);
        }
    }
    status
}
