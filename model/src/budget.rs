//! ③ Budgets: the monthly cost limit for a namespace's migrations, based on the Link prices in their plans.
//!
//! A migration is charged once, when it starts, regardless of its outcome.

use jiff::Timestamp;

use crate::kinds::{OperationPhase, OperationStatus, Quota, QuotaStatus};

/// The reason of an operation that would cost too much.
pub const OVER_BUDGET: &str = "OverBudget";

/// Fails an operation that its namespace has no budget for, before it has done anything.
pub fn refuse(status: &mut OperationStatus, message: &str, now: Timestamp) {
    status.started_time = None;
    status.end(OperationPhase::Failed, OVER_BUDGET, message, now);
}

/// The quota's status after charging `cost`; `None` if there is no cost limit or no cost.
///
/// # Errors
/// A user-facing message if the month's budget would be exceeded.
pub fn charge(quota: &Quota, cost: f64, now: Timestamp) -> Result<Option<QuotaStatus>, String> {
    let Some(max) = quota.spec.monthly_cost.filter(|_| cost > 0.0) else { return Ok(None) };
    // For example, `2026-12` from `2026-12-31T…Z`.
    let month: String = now.to_string().chars().take(7).collect();
    let known = quota.status.clone().unwrap_or_default();
    let spent = if known.month == month { known.cost } else { 0.0 };
    if spent + cost > max {
        return Err(format!(
            "it would cost {cost:.2}, and quota \"{}\" has {:.2} left of {max:.2} for {month}",
            quota.metadata.name,
            (max - spent).max(0.0)
        ));
    }
    Ok(Some(QuotaStatus { month, cost: spent + cost, ..known }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::QuotaSpec;

    #[test]
    fn budget_is_enforced_and_resets_each_month() {
        let spec = QuotaSpec { monthly_cost: Some(10.0), ..QuotaSpec::default() };
        let mut quota = Quota::new("n", "q", spec);
        let at = |time: &str| time.parse::<Timestamp>().unwrap();
        quota.status = charge(&quota, 7.5, at("2026-12-30T10:00:00Z")).unwrap();
        assert_eq!(quota.status.as_ref().map(|status| status.cost), Some(7.5));
        let refused = charge(&quota, 2.6, at("2026-12-31T23:59:59Z")).unwrap_err();
        assert!(refused.contains("2.50 left of 10.00 for 2026-12"), "{refused}");
        assert_eq!(charge(&quota, 2.5, at("2026-12-31T23:59:59Z")).unwrap().unwrap().cost, 10.0);
        assert_eq!(charge(&quota, 9.0, at("2027-01-01T00:00:00Z")).unwrap().unwrap().cost, 9.0);
        assert_eq!(charge(&quota, 0.0, at("2026-12-31T00:00:00Z")), Ok(None), "free migrations are not counted");
    }
}
