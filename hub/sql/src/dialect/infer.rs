//! Predicts the types of result columns and parameters, since SQLite knows types only for a table's own columns.
//!
//! Names are looked up without regard to scope. A wrong prediction cannot corrupt a value: the result's values
//! overrule it, or, if the client was already told the type, the statement fails.

use std::collections::HashMap;
use std::slice::from_ref;

use fluvial_base::table::Table;

use super::syntax::{Node, Term, contains, listed, select_list, walk};
use crate::types::Type;

const COMPARISONS: &str = "= == <> != < <= > >= is in between";
const ARITHMETIC: &str = "+ - * / %";

/// Functions by the type of their result.
const FUNCTIONS: &[(Type, &str)] = &[
    (Type::Integer, "count length octet_length instr unixepoch extract row_number rank dense_rank ntile exists random"),
    (Type::Real, "avg total round julianday percent_rank cume_dist pow power sqrt exp ln log log2 log10"),
    (Type::Text, "lower upper substr substring replace trim printf format group_concat string_agg date strftime hex"),
    (Type::Time, "datetime now"),
];
/// Functions whose result has the type of their first argument, and of any argument.
const LIKE_FIRST: &str = "sum abs nullif floor ceil ceiling lag lead first_value last_value nth_value";
const LIKE_ANY: &str = "min max coalesce ifnull";

/// The types of the columns and aliases that a statement can name; `None` where they are ambiguous.
pub(super) struct Scope(HashMap<String, Option<Type>>);

fn widest(types: impl Iterator<Item = Option<Type>>) -> Option<Type> {
    types.reduce(|one, other| Some(one?.widen(other?))).flatten()
}

impl Scope {
    pub fn of(statement: &[Term], tables: &[Table]) -> Self {
        let mut scope = Self(HashMap::from([("current_timestamp".to_owned(), Some(Type::Time))]));
        let is_named = |table: &&Table| contains(statement, |term| term.name().as_deref() == Some(table.name));
        for column in tables.iter().filter(is_named).flat_map(|table| table.columns) {
            scope.declare(column.name.into(), Some(column.kind.into()));
        }
        walk(statement, &mut |terms| {
            for (expression, alias) in select_list(terms) {
                if let Some(alias) = alias {
                    scope.declare(alias, scope.expression(expression));
                }
            }
        });
        scope
    }

    fn declare(&mut self, name: String, kind: Option<Type>) {
        self.0.entry(name).and_modify(|known| *known = known.filter(|_| *known == kind)).or_insert(kind);
    }

    /// The type of each item in the select list.
    pub fn columns(&self, statement: &[Term]) -> Vec<Option<Type>> {
        select_list(statement).iter().map(|(expression, _)| self.expression(expression)).collect()
    }

    /// The types by name, for the columns that a `*` stands for.
    pub fn into_names(self) -> Vec<(String, Type)> {
        self.0.into_iter().filter_map(|(name, kind)| Some((name, kind?))).collect()
    }

    fn expression(&self, terms: &[Term]) -> Option<Type> {
        let has = |list| terms.iter().any(|term| term.is(list));
        match terms {
            _ if has("select") => self.expression(select_list(terms).first()?.0),
            _ if has(COMPARISONS) || has("and or not like ilike glob") => Some(Type::Integer),
            _ if has("||") => Some(Type::Text),
            _ if has("interval") => Some(Type::Time),
            _ if has(ARITHMETIC) => {
                let operands = terms.split(|term| term.is(ARITHMETIC)).filter(|operand| !operand.is_empty());
                widest(operands.map(|operand| self.expression(operand)))
                    .filter(|kind| matches!(kind, Type::Integer | Type::Real))
            }
            [term] => self.term(term),
            [word, term] if word.is("distinct") => self.term(term),
            [term, next, ..] if next.calls("over filter") || next.is("over collate") => self.term(term),
            _ => None,
        }
    }

    fn term(&self, term: &Term) -> Option<Type> {
        match &term.node {
            Node::Name(_) => *self.0.get(&term.name()?)?,
            Node::Text(_) => Some(Type::Text),
            Node::Literal(text) if text.parse::<i64>().is_ok() => Some(Type::Integer),
            Node::Literal(text) => text.parse::<f64>().ok().map(|_| Type::Real),
            Node::Cast(_, name) => Type::named(name),
            Node::Group(inner) => self.expression(inner),
            Node::Case(inner) => {
                let results = inner.split(|term| term.is("then else")).skip(1);
                let results = results.filter_map(|result| result.split(|term| term.is("when")).next());
                let results = results.filter(|result| !matches!(result, [only] if only.is("null")));
                widest(results.map(|result| self.expression(result)))
            }
            Node::Call(_, inner) => {
                let mut arguments = inner.split(|term| term.is(",")).map(|argument| self.expression(argument));
                match term.name()?.as_str() {
                    "cast" => Type::named(&inner.rsplit(|term| term.is("as")).next()?.first()?.name()?),
                    name if listed(name, LIKE_FIRST) => arguments.next()?,
                    name if listed(name, LIKE_ANY) => widest(arguments),
                    name => FUNCTIONS.iter().find(|(_, list)| listed(name, list)).map(|(kind, _)| *kind),
                }
            }
            Node::Parameter(_) | Node::Symbol(_) | Node::Subscript(..) => None,
        }
    }

    /// The type OID of each parameter: that of its cast or of what it is compared with, and otherwise text.
    pub fn parameters(&self, statement: &[Term]) -> Vec<u32> {
        let mut oids = Vec::new();
        walk(statement, &mut |terms| {
            for (at, term) in terms.iter().enumerate() {
                let beside = || self.neighbour(&terms[..at], &terms[at + 1..]);
                let (candidates, oid) = match &term.node {
                    Node::Parameter(_) => (from_ref(term), beside().map(|kind| kind.info().oid)),
                    Node::Group(list) if list.get(1).is_none_or(|second| second.is(",")) => {
                        (&list[..], beside().map(|kind| kind.info().oid))
                    }
                    Node::Call(_, inner) if term.calls("any") => {
                        (&inner[..], Some(beside().unwrap_or(Type::Text).info().array_oid))
                    }
                    Node::Call(_, inner) if term.calls("cast") => {
                        (&inner[..], self.term(term).map(|kind| kind.info().oid))
                    }
                    Node::Cast(operand, name) => {
                        let info = Type::named(name.trim_end_matches("[]")).map(Type::info);
                        let oid = info.map(|info| if name.ends_with("[]") { info.array_oid } else { info.oid });
                        (from_ref(&**operand), oid)
                    }
                    _ => continue,
                };
                for candidate in candidates {
                    if let Node::Parameter(number) = candidate.node {
                        oids.resize(oids.len().max(number), None);
                        oids[number - 1] = oids[number - 1].or(oid);
                    }
                }
            }
        });
        oids.into_iter().map(|oid| oid.unwrap_or(Type::Text.info().oid)).collect()
    }

    /// The type of the other operand of the operator next to a term.
    fn neighbour(&self, before: &[Term], after: &[Term]) -> Option<Type> {
        let is_operator = |term: &Term| term.is(COMPARISONS) || term.is(ARITHMETIC);
        let last_operand = |terms: &[Term]| self.term(terms.iter().rfind(|term| !term.is("not"))?);
        match (before, after) {
            ([.., word], _) if word.is("limit offset") => Some(Type::Integer),
            ([left @ .., between, _, and], _) if between.is("between") && and.is("and") => last_operand(left),
            ([left @ .., operator], _) if is_operator(operator) => last_operand(left),
            (_, [operator, right, ..]) if is_operator(operator) => self.term(right),
            _ => None,
        }
    }
}
