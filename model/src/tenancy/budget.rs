//! ③ Budgets: the monthly cost limit for a namespace's migrations, based on the Link prices in their plans.
//!
//! A pass is charged once, when it starts, regardless of its outcome. A pass with an unknown cost is refused if any
//! limit applies.

use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::display::amount;
use fluvial_kinds::kinds::identity::quota::{Quota, QuotaStatus};
use fluvial_kinds::kinds::operations::datamigrate::MigratePlan;
use fluvial_kinds::kinds::parts::operation::OperationStatus;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use jiff::Timestamp;

/// Fails an operation that its namespace has no budget for, before it has done anything.
pub fn refuse(status: &mut OperationStatus, message: &str, now: Timestamp) {
    status.started_time = None;
    status.finish(OperationPhase::Failed, Reason::OverBudget, message, now);
}

/// A cost, or a message that says which prices must be declared for the cost to be known.
pub type Cost = Result<f64, String>;

/// The cost of a plan.
///
/// # Errors
/// A message that says which prices must be declared.
pub fn cost_of(plan: &MigratePlan) -> Cost {
    plan.cost.ok_or_else(|| plan.unpriced.join("; "))
}

/// Why a plan is refused under the operation's `maxCost`, if it is.
pub(crate) fn over_limit(plan: &MigratePlan, max_cost: Option<f64>) -> Option<String> {
    let max = max_cost?;
    match cost_of(plan) {
        Ok(cost) => {
            (cost > max).then(|| format!("estimated cost {} exceeds the limit of {}", amount(cost), amount(max)))
        }
        Err(why) => Some(format!("the cost is unknown, so it may exceed the limit of {}: {why}", amount(max))),
    }
}

/// The quota's status after charging `cost`; `None` if there is no cost limit or no cost.
///
/// # Errors
/// A user-facing message if the month's budget would be exceeded, or the cost is unknown.
pub fn charge(quota: &Quota, cost: &Cost, now: Timestamp) -> Result<Option<QuotaStatus>, String> {
    if *cost == Ok(0.0) {
        return Ok(None);
    }
    let Some(max) = quota.spec.monthly_cost else { return Ok(None) };
    let name = &quota.metadata.name;
    let cost =
        cost.clone().map_err(|why| format!("the cost is unknown, and quota \"{name}\" has a monthlyCost: {why}"))?;
    // Take the month from the timestamp, such as `2026-12` from `2026-12-31T…Z`.
    let month: String = now.to_string().chars().take(7).collect();
    let previous = quota.status.clone().unwrap_or_default();
    let spent = if previous.month == month { previous.cost } else { 0.0 };
    if spent + cost > max {
        let [cost, left, max] = [cost, (max - spent).max(0.0), max].map(amount);
        return Err(format!("it would cost {cost}, and quota \"{name}\" has {left} left of {max} for {month}"));
    }
    Ok(Some(QuotaStatus { month, cost: spent + cost, ..previous }))
}

#[cfg(test)]
mod tests {
    use fluvial_kinds::kinds::identity::quota::QuotaSpec;

    use super::*;

    // Promise: limits/budget
    #[test]
    fn budget_is_enforced_and_resets_each_month() {
        let spec = QuotaSpec { monthly_cost: Some(10.0), ..QuotaSpec::default() };
        let mut quota = Quota::new("n", "q", spec);
        let at = |time: &str| time.parse::<Timestamp>().unwrap();
        quota.status = charge(&quota, &Ok(7.5), at("2026-12-30T10:00:00Z")).unwrap();
        assert_eq!(quota.status.as_ref().map(|status| status.cost), Some(7.5));
        let refused = charge(&quota, &Ok(2.6), at("2026-12-31T23:59:59Z")).unwrap_err();
        assert!(refused.contains("2.50 left of 10.00 for 2026-12"), "{refused}");
        assert_eq!(charge(&quota, &Ok(2.5), at("2026-12-31T23:59:59Z")).unwrap().unwrap().cost, 10.0);
        assert_eq!(charge(&quota, &Ok(9.0), at("2027-01-01T00:00:00Z")).unwrap().unwrap().cost, 9.0);
        assert_eq!(charge(&quota, &Ok(0.0), at("2026-12-31T00:00:00Z")), Ok(None), "free migrations are not counted");
    }
}
