//! Splits SQL text into statements, and those into terms that nest as their parentheses do.

use crate::error::{Result, SqlError, state};

/// As over HTTP.
pub(super) const MAX_SQL_BYTES: usize = 64 * 1024;
const MAX_PARAMETERS: usize = 999;
/// Together they bound the recursion of everything that walks terms.
const MAX_DEPTH: usize = 48;
const MAX_SUFFIXES: usize = 3;

/// Words that are neither an operand nor the name of a function.
const KEYWORDS: &str = "select distinct from where and or not in on as by join using when then else between like ilike \
                        is having limit offset union except intersect all values with case escape";
/// Operators of several characters, each before its prefixes.
const OPERATORS: &[&str] = &["->>", "!~*", "->", "!~", "~*", "<=", ">=", "<>", "!=", "==", "||", "<<", ">>"];

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Node {
    /// A keyword or a dotted name, each part as written.
    Name(Vec<String>),
    Call(Vec<String>, Vec<Term>),
    /// The value of a string literal.
    Text(String),
    /// A number or a blob.
    Literal(String),
    /// Counted from 1.
    Parameter(usize),
    Symbol(String),
    Group(Vec<Term>),
    /// What is between `CASE` and `END`.
    Case(Vec<Term>),
    /// `operand::type`.
    Cast(Box<Term>, String),
    /// `operand[index]`.
    Subscript(Box<Term>, Vec<Term>),
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Term {
    pub node: Node,
    /// Whether a space or a comment precedes it. SQLite names a result column after its text.
    pub spaced: bool,
}

/// An identifier without its quotes, or else in lower case.
pub(super) fn identifier(written: &str) -> String {
    match written.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(quoted) => quoted.replace("\"\"", "\""),
        None => written.to_ascii_lowercase(),
    }
}

/// Whether `word` is in a list that is separated by spaces.
pub(super) fn listed(word: &str, list: &str) -> bool {
    list.split(' ').any(|known| known.eq_ignore_ascii_case(word))
}

impl Term {
    /// Whether it is one of these words or symbols, which are separated by spaces.
    pub(super) fn is(&self, list: &str) -> bool {
        match &self.node {
            Node::Name(parts) => matches!(&parts[..], [word] if listed(word, list)),
            Node::Symbol(symbol) => listed(symbol, list),
            _ => false,
        }
    }

    /// The last part of a name, also of a function's.
    pub(super) fn name(&self) -> Option<String> {
        match &self.node {
            Node::Name(parts) | Node::Call(parts, _) => parts.last().map(|part| identifier(part)),
            Node::Cast(operand, _) => operand.name(),
            _ => None,
        }
    }

    /// Whether it calls one of these functions.
    pub(super) fn calls(&self, list: &str) -> bool {
        matches!(&self.node, Node::Call(parts, _) if parts.last().is_some_and(|name| listed(name, list)))
    }

    pub(super) fn is_operand(&self) -> bool {
        !matches!(self.node, Node::Symbol(_)) && !self.is(KEYWORDS)
    }
}

/// Visits every list of terms, the inner ones first.
pub(super) fn walk(terms: &[Term], visit: &mut dyn FnMut(&[Term])) {
    for term in terms {
        if let Node::Cast(operand, _) | Node::Subscript(operand, _) = &term.node {
            walk(std::slice::from_ref(operand), visit);
        }
        if let Node::Call(_, inner) | Node::Group(inner) | Node::Case(inner) | Node::Subscript(_, inner) = &term.node {
            walk(inner, visit);
        }
    }
    visit(terms);
}

/// Whether a term at any depth satisfies `test`.
pub(super) fn contains(terms: &[Term], test: impl Fn(&Term) -> bool) -> bool {
    let mut found = false;
    walk(terms, &mut |terms| found |= terms.iter().any(&test));
    found
}

/// The terms after the first `keyword`, up to the next clause.
pub(super) fn clause<'a>(terms: &'a [Term], keyword: &str) -> &'a [Term] {
    let rest = terms.splitn(2, |term| term.is(keyword)).nth(1).unwrap_or_default();
    rest.split(|term| term.is("from where group having order limit union except intersect")).next().unwrap_or_default()
}

/// The expression and alias of each column of a `SELECT`.
pub(super) fn select_list(terms: &[Term]) -> Vec<(&[Term], Option<String>)> {
    let list = match clause(terms, "select") {
        [] => return Vec::new(),
        [first, rest @ ..] if first.is("distinct all") => rest,
        list => list,
    };
    let items = list.split(|term| term.is(",")).map(|item| match item {
        [expression @ .., word, alias] if word.is("as") => (expression, alias.name()),
        [.., last, alias @ Term { node: Node::Name(_), .. }] if last.is_operand() => {
            (&item[..item.len() - 1], alias.name())
        }
        _ => (item, None),
    });
    items.collect()
}

/// The statements in `sql`, without empty ones.
pub(crate) fn statements(sql: &str) -> Result<Vec<Vec<Term>>> {
    if sql.len() > MAX_SQL_BYTES {
        return Err(SqlError::limit(format!("it has {} bytes, more than {MAX_SQL_BYTES}", sql.len())));
    }
    let terms = Parser { rest: sql }.terms(None, 0)?;
    Ok(terms.split(|term| term.is(";")).filter(|terms| !terms.is_empty()).map(<[_]>::to_vec).collect())
}

fn missing(what: impl std::fmt::Display) -> SqlError {
    SqlError::new(state::SYNTAX_ERROR, format!("syntax error: {what} is missing"))
}

fn is_word(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_' || !character.is_ascii()
}

struct Parser<'a> {
    rest: &'a str,
}

impl<'a> Parser<'a> {
    fn take(&mut self, length: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(length);
        self.rest = rest;
        taken
    }

    fn take_while(&mut self, mut test: impl FnMut(char) -> bool) -> &'a str {
        self.take(self.rest.find(|character| !test(character)).unwrap_or(self.rest.len()))
    }

    /// Skips spaces and comments, and returns whether there were any.
    fn skip_space(&mut self) -> bool {
        let before = self.rest.len();
        loop {
            self.rest = self.rest.trim_ascii_start();
            let end = match self.rest.get(..2) {
                Some("--") => "\n",
                Some("/*") => "*/",
                _ => return self.rest.len() < before,
            };
            self.rest = self.rest[2..].split_once(end).map_or("", |(_, rest)| rest);
        }
    }

    /// Consumes a symbol or whole words, if they are next.
    fn eat(&mut self, text: &str) -> bool {
        let Some((next, rest)) = self.rest.trim_ascii_start().split_at_checked(text.len()) else { return false };
        let found = next.eq_ignore_ascii_case(text) && !(text.ends_with(is_word) && rest.starts_with(is_word));
        if found {
            self.rest = rest;
        }
        found
    }

    fn terms(&mut self, close: Option<&str>, depth: usize) -> Result<Vec<Term>> {
        if depth > MAX_DEPTH {
            return Err(SqlError::limit(format!("it nests deeper than {MAX_DEPTH} levels")));
        }
        let mut terms = Vec::new();
        loop {
            let spaced = self.skip_space();
            match close {
                Some(close) if self.eat(close) => return Ok(terms),
                Some(close) if self.rest.is_empty() => return Err(missing(format!("\"{close}\""))),
                None if self.rest.is_empty() => return Ok(terms),
                _ => {}
            }
            let mut term = Term { node: self.node(depth + 1)?, spaced };
            for _ in 0..MAX_SUFFIXES {
                let node = if self.eat("::") {
                    Node::Cast(Box::new(term), self.type_name(depth + 1)?)
                } else if self.rest.starts_with('[') && term.is_operand() && self.eat("[") {
                    Node::Subscript(Box::new(term), self.terms(Some("]"), depth + 1)?)
                } else {
                    break;
                };
                term = Term { node, spaced };
            }
            terms.push(term);
        }
    }

    fn node(&mut self, depth: usize) -> Result<Node> {
        if self.eat("(") {
            return self.terms(Some(")"), depth).map(Node::Group);
        }
        if self.eat("case") {
            return self.terms(Some("END"), depth).map(Node::Case);
        }
        Ok(match self.rest.as_bytes() {
            [b'\'', ..] => {
                let quoted = self.quoted('\'')?;
                Node::Text(quoted[1..quoted.len() - 1].replace("''", "'"))
            }
            [b'e' | b'E', b'\'', ..] => Node::Text(self.escaped()?),
            [b'x' | b'X', b'\'', ..] => Node::Literal([self.take(1), self.quoted('\'')?].concat()),
            [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => {
                let mut last = ' ';
                let number = self.take_while(|next| {
                    let follows_exponent = matches!(std::mem::replace(&mut last, next), 'e' | 'E');
                    is_word(next) || next == '.' || (follows_exponent && matches!(next, '+' | '-'))
                });
                Node::Literal(number.into())
            }
            // SQLite would take each of these for a parameter, and an unbound one for NULL.
            [b'$' | b'?' | b':' | b'@', ..] => {
                let (sign, name) = (self.take(1), self.take_while(is_word));
                let number = name.parse().ok().filter(|number| sign == "$" && (1..=MAX_PARAMETERS).contains(number));
                let message = || format!("syntax error at \"{sign}{name}\": parameters are $1 to ${MAX_PARAMETERS}");
                Node::Parameter(number.ok_or_else(|| SqlError::new(state::SYNTAX_ERROR, message()))?)
            }
            _ if self.rest.starts_with(|first| is_word(first) || "\"`[".contains(first)) => {
                let parts = self.name()?;
                if !listed(&parts[0], KEYWORDS) && self.eat("(") {
                    Node::Call(parts, self.terms(Some(")"), depth)?)
                } else {
                    Node::Name(parts)
                }
            }
            _ => {
                let operator = OPERATORS.iter().find(|operator| self.rest.starts_with(**operator));
                Node::Symbol(self.take(operator.map_or(1, |operator| operator.len())).into())
            }
        })
    }

    /// A dotted name. After a final dot, as in `d.*`, the last part is empty.
    fn name(&mut self) -> Result<Vec<String>> {
        let mut parts = Vec::new();
        loop {
            let part = match self.rest.chars().next() {
                Some(quote @ ('"' | '`')) => self.quoted(quote)?,
                Some('[') => self.quoted(']')?,
                _ => self.take_while(is_word),
            };
            parts.push(part.to_owned());
            let Some(rest) = self.rest.strip_prefix('.') else { return Ok(parts) };
            self.rest = rest;
        }
    }

    /// A type without its schema and precision.
    fn type_name(&mut self, depth: usize) -> Result<String> {
        self.skip_space();
        let mut name = identifier(&self.name()?.pop().unwrap_or_default());
        for words in ["precision", "varying", "with time zone", "without time zone"] {
            if self.eat(words) {
                name = format!("{name} {words}");
            }
            if self.eat("(") {
                self.terms(Some(")"), depth)?;
            }
        }
        Ok(if self.eat("[]") { name + "[]" } else { name })
    }

    /// Quoted text, with its quotes. A doubled quote does not end it.
    fn quoted(&mut self, close: char) -> Result<&'a str> {
        let mut end = 0;
        loop {
            end += 2 + self.rest[end + 1..].find(close).ok_or_else(|| missing(format!("a closing {close}")))?;
            if close == ']' || !self.rest[end..].starts_with(close) {
                return Ok(self.take(end));
            }
        }
    }

    /// The value of `E'…'`, as which libpq quotes text that has a backslash.
    fn escaped(&mut self) -> Result<String> {
        let (mut text, mut characters) = (String::new(), self.rest[2..].chars());
        loop {
            match characters.next().ok_or_else(|| missing("a closing '"))? {
                '\'' if characters.as_str().starts_with('\'') => text.extend(characters.next()),
                '\'' => break,
                '\\' => match characters.next() {
                    Some('n') => text.push('\n'),
                    Some('r') => text.push('\r'),
                    Some('t') => text.push('\t'),
                    Some(code @ ('0'..='7' | 'b' | 'f' | 'x' | 'u' | 'U')) => {
                        return Err(SqlError::unsupported(format!("the escape \\{code} is not supported: use char()")));
                    }
                    other => text.extend(other),
                },
                other => text.push(other),
            }
        }
        self.rest = characters.as_str();
        Ok(text)
    }
}
