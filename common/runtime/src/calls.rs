//! Fault injection for RPCs: a simulation reorders and drops requests and responses.

/// Returns `answer` unchanged; this build has no simulation.
#[cfg(not(debug_assertions))]
pub const fn with_rpc_faults<F: Future>(answer: F) -> F {
    answer
}

/// Awaits `answer`, the handling of an RPC. A simulation may delay the request or the response, or drop either, in
/// which case this future never resolves.
#[cfg(debug_assertions)]
pub async fn with_rpc_faults<F: Future>(answer: F) -> F::Output {
    use crate::simulation::{Lost, RpcFaults, with};

    let Some(RpcFaults { before, after, lost }) = with(|simulation| simulation.next_rpc_faults()) else {
        return answer.await;
    };
    tokio::time::sleep(before).await;
    if lost == Lost::Call {
        return std::future::pending().await;
    }
    let answer = answer.await;
    tokio::time::sleep(after).await;
    if lost == Lost::Answer {
        return std::future::pending().await;
    }
    answer
}
