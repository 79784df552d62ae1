//! A linearizability checker for one register.
//!
//! This is the search of Wing and Gong (1993) with Lowe's memoization (2017). Calls and responses form a list in time
//! order. Any call before the first response can be linearized next; if none fits, the search backtracks. Visited
//! states (the set of linearized operations and the value) are cached.
//!
//! Two heuristics keep it fast. An operation that fits without changing the value is linearized at once. The others are
//! tried in revision order, with unobserved ones last, since most of those never happened. The order affects only
//! speed.

use std::collections::{HashMap, HashSet};

use super::{Kind, Operation};

/// Why the history is not linearizable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Impossible {
    /// The length of the longest valid prefix.
    pub valid_prefix: usize,
    /// The operation whose result no order explains.
    pub stuck: Operation,
}

/// A doubly linked list of calls and responses in time order. Node 0 is the head. Each operation has a node for its
/// call, and another for its response if it got one.
struct Events {
    next: Vec<usize>,
    before: Vec<usize>,
    /// For each list node, the index of its operation and whether the node is the call or the response.
    of: Vec<(usize, bool)>,
    /// The nodes of each operation.
    nodes: Vec<[usize; 2]>,
    /// In which order operations are tried.
    order: Vec<u64>,
}

const END: usize = usize::MAX;

impl Events {
    fn new(operations: &[Operation]) -> Self {
        let mut times = Vec::with_capacity(operations.len() * 2);
        for (number, operation) in operations.iter().enumerate() {
            // At equal times a call sorts before a response, so that the two operations count as overlapping.
            times.push((operation.called, false, number));
            times.extend(operation.answered.map(|answered| (answered, true, number)));
        }
        times.sort_unstable();
        let mut events = Self {
            next: vec![END],
            before: vec![END],
            of: vec![(END, false)],
            nodes: vec![[END; 2]; operations.len()],
            order: order(operations),
        };
        for (_, is_answer, number) in times {
            let node = events.of.len();
            events.next[node - 1] = node;
            events.next.push(END);
            events.before.push(node - 1);
            events.of.push((number, !is_answer));
            events.nodes[number][usize::from(is_answer)] = node;
        }
        events
    }

    /// Returns the operations that can be linearized next when the register holds `value`, in search order and each
    /// with its resulting value. Also returns the pending operation with the earliest response.
    fn candidates(&self, operations: &[Operation], value: u64) -> (Vec<(usize, u64)>, Option<usize>) {
        let mut candidates = Vec::new();
        let mut read_only = None;
        let mut at = self.next[0];
        while at != END {
            let (number, is_call) = self.of[at];
            if !is_call {
                break;
            }
            let kind = operations[number].kind;
            match step(value, kind) {
                Some(_) if is_read_only(kind) => read_only = read_only.or(Some(number)),
                Some(after) => candidates.push((number, after)),
                None => {}
            }
            at = self.next[at];
        }
        if let Some(number) = read_only {
            candidates = vec![(number, value)];
        }
        candidates.sort_by_key(|(number, _)| self.order[*number]);
        (candidates, (at != END).then(|| self.of[at].0))
    }

    /// Takes an operation out of the list.
    fn take(&mut self, number: usize) {
        self.nodes[number].into_iter().filter(|node| *node != END).for_each(|node| self.take_out(node));
    }

    /// Reinserts the most recently removed operation.
    fn give_back(&mut self, number: usize) {
        self.nodes[number].into_iter().rev().filter(|node| *node != END).for_each(|node| self.put_back(node));
    }

    fn take_out(&mut self, node: usize) {
        let before = self.before[node];
        let next = self.next[node];
        self.next[before] = next;
        if next != END {
            self.before[next] = before;
        }
    }

    /// Reinserts a node; must be called in reverse order of removal.
    fn put_back(&mut self, node: usize) {
        let before = self.before[node];
        let next = self.next[node];
        self.next[before] = node;
        if next != END {
            self.before[next] = node;
        }
    }
}

/// The value after an operation; `None` if its result is impossible at this value.
fn step(value: u64, kind: Kind) -> Option<u64> {
    match kind {
        Kind::Write { value } => Some(value),
        Kind::Read { value: read } => (read == value).then_some(value),
        Kind::Swap { expected, value: new, done } => {
            let does = expected == value;
            (done.is_none_or(|done| done == does)).then_some(if does { new } else { value })
        }
    }
}

/// Whether an operation only observes the value.
fn is_read_only(kind: Kind) -> bool {
    matches!(kind, Kind::Read { .. } | Kind::Swap { done: Some(false), .. })
}

/// The search order: by revision, with unobserved operations last.
fn order(operations: &[Operation]) -> Vec<u64> {
    let value = |kind| match kind {
        Kind::Read { value } | Kind::Write { value } | Kind::Swap { value, .. } => value,
    };
    let notifications = operations.iter().filter_map(|one| Some((value(one.kind), one.revision?)));
    let known: HashMap<u64, u64> = notifications.collect();
    operations.iter().map(|one| known.get(&value(one.kind)).copied().unwrap_or(u64::MAX)).collect()
}

/// A frame of the search stack.
struct SearchFrame {
    /// The operations that can be linearized next, each with its resulting value.
    candidates: Vec<(usize, u64)>,
    tried: usize,
    /// The pending operation with the earliest response.
    first: Option<usize>,
    /// The operation that led to this frame.
    via_operation: usize,
}

/// Checks that the history is linearizable, starting from `initial`.
///
/// # Errors
/// With the operation at which every order fails.
pub fn check(operations: &[Operation], initial: u64) -> Result<(), Impossible> {
    let mut events = Events::new(operations);
    let mut had_turn = vec![0_u64; operations.len().div_ceil(64)];
    let mut left = operations.iter().filter(|one| one.answered.is_some()).count();
    let all = left;
    let mut tried = HashSet::new();
    let mut worst: Option<Impossible> = None;
    let moment = |events: &Events, value, via_operation| {
        let (candidates, first) = events.candidates(operations, value);
        SearchFrame { candidates, tried: 0, first, via_operation }
    };
    let mut moments = vec![moment(&events, initial, END)];
    while let Some(now) = moments.last_mut()
        && left > 0
    {
        if let Some((number, after)) = now.candidates.get(now.tried).copied() {
            now.tried += 1;
            had_turn[number / 64] ^= 1 << (number % 64);
            if tried.insert((had_turn.clone(), after)) {
                events.take(number);
                left -= usize::from(operations[number].answered.is_some());
                moments.push(moment(&events, after, number));
            } else {
                had_turn[number / 64] ^= 1 << (number % 64);
            }
            continue;
        }
        let valid_prefix = all - left;
        if let Some(stuck) = now.first
            && worst.as_ref().is_none_or(|worst| worst.valid_prefix < valid_prefix)
        {
            worst = Some(Impossible { valid_prefix, stuck: operations[stuck] });
        }
        let number = now.via_operation;
        moments.pop();
        if number != END {
            events.give_back(number);
            left += usize::from(operations[number].answered.is_some());
            had_turn[number / 64] ^= 1 << (number % 64);
        }
    }
    match worst {
        Some(worst) if left > 0 => Err(worst),
        _ => Ok(()),
    }
}
