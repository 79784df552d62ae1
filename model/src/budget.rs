//! ③ Budgets: what the migrations of a namespace may cost in a month, by the prices of the Links that their plans count on.
//!
//! A migration is charged once, when it begins, whatever becomes of it.

use jiff::Timestamp;

use crate::kinds::{OperationPhase, OperationStatus, Quota, QuotaStatus};

/// The reason of an operation that would cost too much.
pub(crate) const OVER_BUDGET: &str = "OverBudget";

/// Fails an operation that its namespace has no budget for, before it has done anything.
pub fn refuse(status: &mut OperationStatus, message: &str, now: Timestamp) {
    status.started_time = None;
    status.end(OperationPhase::Failed, OVER_BUDGET, message, now);
}

/// What a quota says after a migration of this cost has begun; `None` if it has nothing to say of costs.
///
/// # Errors
/// When the month's budget does not suffice, in words for people.
pub fn charge(quota: &Quota, cost: f64, now: Timestamp) -> Result<Option<QuotaStatus>, String> {
    let Some(most) = quota.spec.monthly_cost.filter(|_| cost > 0.0) else { return Ok(None) };
    // As `2026-12` of `2026-12-31T…Z`.
    let month: String = now.to_string().chars().take(7).collect();
    let known = quota.status.clone().unwrap_or_default();
    let spent = if known.month == month { known.cost } else { 0.0 };
    if spent + cost > most {
        return Err(format!(
            "it would cost {cost:.2}, and quota \"{}\" has {:.2} left of {most:.2} for {month}",
            quota.metadata.name,
            (most - spent).max(0.0)
        ));
    }
    Ok(Some(QuotaStatus { month, cost: spent + cost, ..known }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::QuotaSpec;

    #[test]
    fn a_month_has_its_budget_and_the_next_one_another() {
        let spec = QuotaSpec { monthly_cost: Some(10.0), ..QuotaSpec::default() };
        let mut quota = Quota::new("n", "q", spec);
        let at = |time: &str| time.parse::<Timestamp>().unwrap();
        quota.status = charge(&quota, 7.5, at("2026-12-30T10:00:00Z")).unwrap();
        assert_eq!(quota.status.as_ref().map(|status| status.cost), Some(7.5));
        let refused = charge(&quota, 2.6, at("2026-12-31T23:59:59Z")).unwrap_err();
        assert!(refused.contains("2.50 left of 10.00 for 2026-12"), "{refused}");
        assert_eq!(charge(&quota, 2.5, at("2026-12-31T23:59:59Z")).unwrap().unwrap().cost, 10.0);
        assert_eq!(charge(&quota, 9.0, at("2027-01-01T00:00:00Z")).unwrap().unwrap().cost, 9.0);
        assert_eq!(charge(&quota, 0.0, at("2026-12-31T00:00:00Z")), Ok(None), "what costs nothing is not counted");
    }
}
