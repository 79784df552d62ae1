//! ④ The rule by which an agent accepts an assignment.

/// What to do with an assignment that arrives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acceptance {
    /// Persist it, then act on it.
    Accept,
    /// The agent already has this generation, with the same content.
    Duplicate,
    /// The assignment is older than the known generation, so its message arrived late.
    Stale,
    /// The assignment has the known generation but other content. The sender is broken, so nothing is changed.
    Contradiction,
}

/// Decides what to do with an `offered` assignment by comparing it with the persisted (`known`) one. Each is a pair of
/// generation and content.
pub fn accept<T: PartialEq>(known: Option<(u64, &T)>, offered: (u64, &T)) -> Acceptance {
    let (offered_generation, offered_content) = offered;
    match known {
        None => Acceptance::Accept,
        Some((generation, _)) if offered_generation > generation => Acceptance::Accept,
        Some((generation, _)) if offered_generation < generation => Acceptance::Stale,
        Some((_, content)) if content == offered_content => Acceptance::Duplicate,
        Some(_) => Acceptance::Contradiction,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_generations_are_never_accepted() {
        assert_eq!(accept(None, (1, &"a")), Acceptance::Accept);
        assert_eq!(accept(Some((3, &"a")), (4, &"b")), Acceptance::Accept);
        assert_eq!(accept(Some((3, &"a")), (3, &"a")), Acceptance::Duplicate);
        assert_eq!(accept(Some((3, &"a")), (2, &"b")), Acceptance::Stale);
        assert_eq!(accept(Some((3, &"a")), (3, &"b")), Acceptance::Contradiction);
    }
}
