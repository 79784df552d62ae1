//! ① Label selectors, in both of Kubernetes' forms: the object in a spec and the text in a request.

use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::decoding::field::{FieldErrors, Path};
use crate::decoding::names::{label_key_problem, label_value_problem};

/// The labels of an object, by key.
pub type Labels = BTreeMap<String, String>;

/// Chooses objects by labels: every requirement must hold; none at all chooses everything.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct LabelSelector {
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub match_labels: Labels,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub match_expressions: Vec<Requirement>,
}

/// One condition on one label.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Requirement {
    pub key: String,
    pub operator: Operator,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub values: Vec<String>,
}

/// How a label is compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Operator {
    In,
    NotIn,
    Exists,
    DoesNotExist,
}

impl Requirement {
    /// Whether labels meet the condition. `NotIn` holds where the label is absent, as in Kubernetes.
    pub fn matches(&self, labels: &Labels) -> bool {
        let value = labels.get(&self.key);
        match self.operator {
            Operator::In => value.is_some_and(|v| self.values.contains(v)),
            Operator::NotIn => value.is_none_or(|v| !self.values.contains(v)),
            Operator::Exists => value.is_some(),
            Operator::DoesNotExist => value.is_none(),
        }
    }
}

impl LabelSelector {
    pub fn matches(&self, labels: &Labels) -> bool {
        self.match_labels.iter().all(|(key, value)| labels.get(key) == Some(value))
            && self.match_expressions.iter().all(|requirement| requirement.matches(labels))
    }

    /// Reports every rule that the selector breaks.
    pub fn validate(&self, path: &Path, errors: &mut FieldErrors) {
        for (key, value) in &self.match_labels {
            let label_path = path.key("matchLabels").key(key);
            if let Some(problem) = label_key_problem(key) {
                errors.invalid(&path.key("matchLabels"), key, format!("key {problem}"));
            }
            if let Some(problem) = label_value_problem(value) {
                errors.invalid(&label_path, value, problem);
            }
        }
        for (index, requirement) in self.match_expressions.iter().enumerate() {
            let requirement_path = path.key("matchExpressions").index(index);
            if let Some(problem) = label_key_problem(&requirement.key) {
                errors.invalid(&requirement_path.key("key"), &requirement.key, problem);
            }
            let wants_values = matches!(requirement.operator, Operator::In | Operator::NotIn);
            let has_values = !requirement.values.is_empty();
            if wants_values != has_values {
                let rule =
                    if wants_values { "In and NotIn need values" } else { "Exists and DoesNotExist take no values" };
                errors.push(&requirement_path.key("values"), rule);
            }
        }
    }

    /// Parses the text form: `a=b,c!=d,e in (f,g),h notin (i),j,!k`.
    ///
    /// # Errors
    /// Names the part that could not be read.
    pub fn parse(text: &str) -> Result<Self, String> {
        let match_expressions = split_top_level(text).map(parse_requirement).collect::<Result<Vec<_>, _>>()?;
        Ok(Self { match_labels: Labels::new(), match_expressions })
    }
}

/// Writes the text form, which [`LabelSelector::parse`] reads.
impl fmt::Display for LabelSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let labels = self.match_labels.iter().map(|(key, value)| format!("{key}={value}"));
        let parts: Vec<String> = labels.chain(self.match_expressions.iter().map(Requirement::to_string)).collect();
        f.write_str(&parts.join(","))
    }
}

impl fmt::Display for Requirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = &self.key;
        match (self.operator, &self.values[..]) {
            (Operator::In, [value]) => write!(f, "{key}={value}"),
            (Operator::NotIn, [value]) => write!(f, "{key}!={value}"),
            (Operator::In, values) => write!(f, "{key} in ({})", values.join(",")),
            (Operator::NotIn, values) => write!(f, "{key} notin ({})", values.join(",")),
            (Operator::Exists, _) => f.write_str(key),
            (Operator::DoesNotExist, _) => write!(f, "!{key}"),
        }
    }
}

/// Splits at commas that stand outside parentheses.
fn split_top_level(text: &str) -> impl Iterator<Item = &str> {
    let mut depth = 0_i32;
    text.split(move |c: char| {
        match c {
            '(' => depth += 1,
            ')' => depth -= 1,
            _ => {}
        }
        c == ',' && depth <= 0
    })
    .map(str::trim)
    .filter(|part| !part.is_empty())
}

/// Parses one requirement of the text form, such as `a=b`, `a in (b,c)` or `!a`.
fn parse_requirement(text: &str) -> Result<Requirement, String> {
    let checked_requirement = |key: &str, operator, values: Vec<String>| {
        let key = key.trim();
        if let Some(problem) = label_key_problem(key) {
            return Err(format!("label selector \"{text}\": key {problem}"));
        }
        if let Some(problem) = values.iter().find_map(|v| label_value_problem(v)) {
            return Err(format!("label selector \"{text}\": value {problem}"));
        }
        Ok(Requirement { key: key.to_owned(), operator, values })
    };

    // Try the forms with a list first, then the comparisons, and last the tests for existence.
    if let Some((key_and_operator, list)) = text.split_once('(') {
        let list = list.trim().strip_suffix(')').ok_or_else(|| format!("label selector \"{text}\": missing ')'"))?;
        let values = list.split(',').map(|v| v.trim().to_owned()).collect();
        return match key_and_operator.trim().rsplit_once(char::is_whitespace) {
            Some((key, "in")) => checked_requirement(key, Operator::In, values),
            Some((key, "notin")) => checked_requirement(key, Operator::NotIn, values),
            _ => Err(format!("label selector \"{text}\": write KEY in (A,B) or KEY notin (A,B)")),
        };
    }
    if let Some((key, value)) = text.split_once("!=") {
        return checked_requirement(key, Operator::NotIn, vec![value.trim().to_owned()]);
    }
    if let Some((key, value)) = text.split_once("==").or_else(|| text.split_once('=')) {
        return checked_requirement(key, Operator::In, vec![value.trim().to_owned()]);
    }
    match text.strip_prefix('!') {
        Some(key) => checked_requirement(key, Operator::DoesNotExist, Vec::new()),
        None => checked_requirement(text, Operator::Exists, Vec::new()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(pairs: &[(&str, &str)]) -> Labels {
        pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
    }

    #[test]
    fn the_text_form_is_written_as_it_is_read() {
        let text = "a=b,c!=d,e in (f,g),h notin (i,j),k,!l";
        assert_eq!(LabelSelector::parse(text).unwrap().to_string(), text);
    }

    #[test]
    fn string_selectors_match_as_in_kubernetes() {
        let eu = labels(&[("region", "eu"), ("gpu", "a100")]);
        for (text, expected) in [
            ("", true),
            ("region=eu", true),
            ("region==eu,gpu", true),
            ("region!=eu", false),
            ("absent!=x", true),
            ("region in (us, eu)", true),
            ("region notin (eu)", false),
            ("!gpu", false),
            ("!absent", true),
            ("absent", false),
        ] {
            assert_eq!(LabelSelector::parse(text).unwrap().matches(&eu), expected, "{text}");
        }
    }

    #[test]
    fn malformed_selectors_are_rejected() {
        for text in ["a in b", "a in (b", "=x", "a=b c", "a='; drop table datasets"] {
            assert!(LabelSelector::parse(text).is_err(), "{text}");
        }
    }
}
