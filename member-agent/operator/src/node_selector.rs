//! ⑤ Matches node selector terms against a node.

use std::collections::BTreeMap;

use serde_json::Value;

/// The name of the field that holds a node selector's terms.
pub(crate) const TERMS: &str = "nodeSelectorTerms";

/// Whether any node selector term matches the node; true without a selector.
pub(crate) fn selects(terms: Option<&Value>, machine: &str, labels: &Labels) -> bool {
    terms.and_then(Value::as_array).is_none_or(|terms| terms.iter().any(|term| term_matches(term, machine, labels)))
}

/// Whether a node, given by its name (`machine`) and labels, meets all requirements of one node selector term. An empty
/// term matches no node.
fn term_matches(term: &Value, machine: &str, labels: &Labels) -> bool {
    let rules = |field| term.get(field).and_then(Value::as_array).into_iter().flatten();
    let label_verdicts = rules("matchExpressions").map(|rule| {
        let label = rule["key"].as_str().and_then(|key| labels.get(key));
        is_met(rule, label.map(String::as_str))
    });
    // The only field that `matchFields` can name is the node's name.
    let mut verdicts = label_verdicts.chain(rules("matchFields").map(|rule| is_met(rule, Some(machine)))).peekable();
    verdicts.peek().is_some() && verdicts.all(|met| met)
}

/// Whether a node's value for a label, or its lack of one, meets a node selector requirement.
fn is_met(rule: &Value, label: Option<&str>) -> bool {
    let mut values = rule["values"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let number = |text: &str| text.parse::<i64>().ok();
    match rule["operator"].as_str() {
        Some("In") => values.any(|value| Some(value) == label),
        Some("NotIn") => !values.any(|value| Some(value) == label),
        Some("Exists") => label.is_some(),
        Some("DoesNotExist") => label.is_none(),
        Some(order @ ("Gt" | "Lt")) => {
            let pair = label.and_then(number).zip(values.next().and_then(number));
            pair.is_some_and(|(label, value)| if order == "Gt" { label > value } else { label < value })
        }
        _ => false,
    }
}

/// The labels of a node.
pub type Labels = BTreeMap<String, String>;
