//! Translates calls of functions, aggregates and window functions.

use fluvial_base::helpers::quoting::sql_literal;
use sqlparser::ast::{
    DuplicateTreatment, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentClause, FunctionArguments, Ident,
    WindowFrameBound, WindowFrameUnits, WindowSpec, WindowType,
};

use super::from::{is_set_function, plain_arguments};
use super::select::clause;
use super::signatures::{ADVICE, NATIVE, SIGNATURES, SQLITE_ONLY};
use super::syntax::{base_and_exclusion, folded, listed, unqualified};
use super::translator::{
    Columns, Origin, Relation, SERVER_VERSION, Translator, Typed, joined, mismatch, quote_name, refuse,
};
use crate::error::Result;
use crate::types::Type;

/// The functions that take only numbers. A time as their argument is refused, because SQLite would silently use only
/// its year.
const OF_NUMBERS: &str = "sum avg total abs sign round trunc floor ceil ceiling mod pow power sqrt exp ln log log10";

/// The clauses of a function call other than its arguments.
#[derive(Default)]
struct Modifiers {
    distinct: &'static str,
    order: String,
    /// The text of the `FILTER` and `OVER` clauses.
    suffix: String,
}

impl Modifiers {
    /// The text of a call of `name` with `arguments` and these clauses.
    fn apply(&self, name: &str, arguments: &str) -> String {
        format!("{name}({}{arguments}{}){}", self.distinct, self.order, self.suffix)
    }
}

/// Replaces each placeholder of a template, such as `#0` or `#z`, with the text that `value` returns for it.
pub(super) fn expand(template: &str, value: &mut dyn FnMut(&str) -> Result<String>) -> Result<String> {
    let mut pieces = template.split('#');
    let mut sql = pieces.next().unwrap_or_default().to_owned();
    for (mark, rest) in pieces.map(|piece| piece.split_at(1)) {
        sql.extend([&value(mark)?, rest]);
    }
    Ok(sql)
}

/// Formats values as the arguments of SQLite's JSON constructors, so that JSON, arrays and booleans keep their types.
fn as_json(values: &[Typed]) -> String {
    let each = values.iter().map(|Typed { sql, kind, .. }| match kind {
        Type::Json | Type::Array(_) => format!("json({sql})"),
        Type::Boolean => format!("json(CASE {sql} WHEN 1 THEN 'true' WHEN 0 THEN 'false' END)"),
        _ => sql.clone(),
    });
    each.collect::<Vec<_>>().join(", ")
}

/// The result type of one of SQLite's functions, if it is always the same.
fn native_type(name: &str) -> Option<Type> {
    NATIVE.iter().find(|(_, names)| listed(name, names)).map(|(kind, _)| *kind)
}

impl Translator<'_> {
    /// Translates a function call, with its `DISTINCT`, `ORDER BY`, `FILTER` and `OVER` clauses.
    pub(super) fn function(&mut self, call: &Function) -> Result<Typed> {
        let name = unqualified(&call.name);
        if let Some(value) = self.system_function(&name, &call.args)? {
            return Ok(value);
        }
        if is_set_function(call) {
            return refuse(&format!("{name} in this place"), "it in FROM");
        }
        // Handle the calls that have no ordinary argument list.
        let argument_list = match &call.args {
            FunctionArguments::List(argument_list) if name == "make_interval" => {
                return self.make_interval(&argument_list.args);
            }
            FunctionArguments::List(argument_list) if call.null_treatment.is_none() => argument_list,
            // A bare `user` means a column of that name if there is one, as in the audit log, and otherwise the current
            // user.
            FunctionArguments::None if name == "user" => {
                return self.find(None, &Ident::new("user")).map_or_else(|| self.call("current_user", Vec::new()), Ok);
            }
            FunctionArguments::None => return self.call(&name, Vec::new()),
            FunctionArguments::Subquery(query) if name == "array" => {
                self.found.postgres_spelling = true;
                let Relation { sql, columns } = self.query(query, None)?;
                let kind = columns.known.first().map_or(Type::Unknown, |(_, value)| value.kind).array();
                return Ok(Typed::new(
                    format!("(WITH _rows(_value) AS ({sql}) SELECT json_group_array(_value) FROM _rows)"),
                    kind,
                ));
            }
            _ => return refuse(call, "only its arguments"),
        };

        // Translate the arguments.
        let mut arguments = match &argument_list.args[..] {
            [FunctionArg::Unnamed(FunctionArgExpr::Wildcard)] => Vec::new(),
            // SQLite cannot count rows of several values, as in `count(DISTINCT (a, b))`, so each row becomes one JSON
            // text.
            [FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Tuple(row)))] if name == "count" => {
                self.found.postgres_spelling = true;
                vec![Typed::new(format!("json_array({})", joined(&self.expressions(row)?)), Type::Text)]
            }
            args => self.arguments(&name, &plain_arguments(args)?)?,
        };

        // Translate the clauses. An ordered-set aggregate takes its order from `WITHIN GROUP`, and any other from an
        // `ORDER BY` among its arguments.
        let is_ordered_set = listed(&name, "percentile_cont percentile_disc mode");
        let order = match (&argument_list.clauses[..], &call.within_group[..], is_ordered_set) {
            ([], [], false) => &[][..],
            ([FunctionArgumentClause::OrderBy(order)], [], false) => order,
            ([], order @ [term], true) => {
                // SQLite has no `WITHIN GROUP`, so the sorted expression becomes the first argument.
                arguments.insert(0, self.expression(&term.expr)?);
                order
            }
            (.., true) => return refuse(call, "it with WITHIN GROUP (ORDER BY x)"),
            _ => return refuse(call, "only its arguments and ORDER BY"),
        };
        let mut modifiers = Modifiers { order: self.order(order, &Columns::default())?, ..Modifiers::default() };
        if argument_list.duplicate_treatment == Some(DuplicateTreatment::Distinct) {
            modifiers.distinct = "DISTINCT ";
        }
        if let Some(condition) = &call.filter {
            modifiers.suffix = format!(" FILTER (WHERE {})", self.truth(condition)?);
        }
        match &call.over {
            Some(WindowType::NamedWindow(name)) => modifiers.suffix += &format!(" OVER {}", quote_name(&name.value)),
            Some(WindowType::WindowSpec(window)) => modifiers.suffix += &format!(" OVER {}", self.window(window)?),
            None => {}
        }

        // Choose the translation: an array of percentiles, an emulated aggregate, a scalar function, or else SQLite's
        // own function with these clauses.
        if let [FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Array(fractions)))] = &argument_list.args[..]
            && listed(&name, "percentile_cont percentile_disc")
        {
            return self.percentiles(&name, &arguments[0], &fractions.elem, &modifiers);
        }
        let is_plain_call = modifiers.apply("", "") == "()";
        match self.aggregate(&name, &arguments, &modifiers)? {
            Some(value) => Ok(value),
            None if is_plain_call => self.call(&name, arguments),
            None => self.native(&name, arguments, &modifiers),
        }
    }

    /// Translates the arguments of the function `name`.
    ///
    /// Under SQLite's rules, a double-quoted word that names no column is a string.
    ///
    /// That is accepted from the second argument on, and for the first only in `date` and the functions that PostgreSQL
    /// lacks.
    pub(super) fn arguments(&mut self, name: &str, arguments: &[&Expr]) -> Result<Vec<Typed>> {
        let begins_with_text = listed(name, SQLITE_ONLY) || name == "date";
        let argument = |(index, expr): (usize, &&Expr)| {
            if index > 0 || begins_with_text { self.operand(expr) } else { self.expression(expr) }
        };
        arguments.iter().enumerate().map(argument).collect()
    }

    /// Translates a window definition, with its parentheses: the base window, `PARTITION BY`, `ORDER BY` and the frame.
    pub(super) fn window(&mut self, window: &WindowSpec) -> Result<String> {
        let (base, exclusion) = base_and_exclusion(window);
        let base = if base.is_empty() { String::new() } else { quote_name(base) };
        let partition_keys: Vec<String> = self.expressions(&window.partition_by)?.iter().map(Typed::collated).collect();
        let order = self.order(&window.order_by, &Columns::default())?;
        let mut frame = String::new();
        if let Some(window_frame) = &window.window_frame {
            // Translate both bounds of the frame. The end defaults to the current row, and only a bound with an offset
            // has an expression to translate.
            let mut bounds = Vec::new();
            for bound in
                [&window_frame.start_bound, window_frame.end_bound.as_ref().unwrap_or(&WindowFrameBound::CurrentRow)]
            {
                let (WindowFrameBound::Preceding(Some(offset)) | WindowFrameBound::Following(Some(offset))) = bound
                else {
                    bounds.push(bound.to_string());
                    continue;
                };
                let offset = self.expression(offset)?;
                if window_frame.units == WindowFrameUnits::Range {
                    let sort_key = window.order_by.first().map(|term| self.expression(&term.expr)).transpose()?;
                    if sort_key.is_some_and(|sort_key| sort_key.kind.is_temporal()) {
                        return refuse(
                            &"RANGE over times",
                            "ROWS, or RANGE in seconds with ORDER BY extract(epoch from x)",
                        );
                    }
                }
                let side = if matches!(bound, WindowFrameBound::Preceding(_)) { "PRECEDING" } else { "FOLLOWING" };
                bounds.push(format!("{} {side}", offset.sql));
            }
            frame = format!(" {} BETWEEN {}{exclusion}", window_frame.units, bounds.join(" AND "));
        }
        Ok(format!("({base}{}{order}{frame})", clause("PARTITION BY", &partition_keys)))
    }

    /// Translates a percentile aggregate with several fractions. The result is an array with one percentile per
    /// fraction, or NULL for a group without values.
    fn percentiles(&mut self, name: &str, value: &Typed, fractions: &[Expr], modifiers: &Modifiers) -> Result<Typed> {
        let count = modifiers.apply("count", &value.sql);
        // The call is repeated for each fraction, so check that the resulting SQL stays within the size limit before
        // building it.
        self.count(count.len() * fractions.len())?;
        let mut percentiles = Vec::new();
        for fraction in self.expressions(fractions)? {
            percentiles.extend(self.aggregate(name, &[value.clone(), fraction], modifiers)?);
        }
        let kind = self.unify(&mut percentiles)?.array();
        Ok(Typed::new(format!("CASE WHEN {count} > 0 THEN json_array({}) END", joined(&percentiles)), kind))
    }

    /// Translates a PostgreSQL aggregate that SQLite lacks, using SQLite's aggregates and Fluvial's own `fv_`
    /// functions. Returns `None` for any other function.
    fn aggregate(&mut self, name: &str, arguments: &[Typed], modifiers: &Modifiers) -> Result<Option<Typed>> {
        let Some((first @ Typed { sql: value_sql, kind, .. }, rest)) = arguments.split_first() else { return Ok(None) };
        let (sql, kind) = match (name, rest) {
            ("sum" | "avg", []) if *kind == Type::Interval && modifiers.distinct.is_empty() => {
                // The parts of an interval do not convert into each other exactly, so each is summed separately.
                let parts = ["months", "days", "microseconds"]
                    .map(|part| modifiers.apply("sum", &format!("fv_{part}({value_sql})")));
                let sum = format!("fv_interval({})", parts.join(", "));
                if name == "sum" {
                    (sum, *kind)
                } else {
                    (format!("fv_interval_divide({sum}, {})", modifiers.apply("count", value_sql)), *kind)
                }
            }
            // Booleans are 0 and 1 in SQLite, so the minimum is their conjunction and the maximum their disjunction.
            ("bool_and" | "every", []) => (modifiers.apply("min", value_sql), Type::Boolean),
            ("bool_or", []) => (modifiers.apply("max", value_sql), Type::Boolean),
            ("array_agg", []) | ("string_agg", [_]) if name == "array_agg" || !modifiers.distinct.is_empty() => {
                // PostgreSQL finds distinct values by sorting, so sort them here too to give the same order.
                let needs_sorting = !modifiers.distinct.is_empty() && modifiers.order.is_empty();
                let order =
                    if needs_sorting { format!(" ORDER BY {} NULLS LAST", first.collated()) } else { String::new() };
                // Without any rows, PostgreSQL returns NULL where SQLite returns an empty array.
                let array =
                    format!("nullif({}, '[]')", modifiers.apply("json_group_array", &format!("{value_sql}{order}")));
                match rest {
                    [separator] => (
                        format!(
                            "fv_join(nullif({array}, '[null]'), {}, {}, {})",
                            separator.sql,
                            kind.code(),
                            self.zone()
                        ),
                        Type::Text,
                    ),
                    _ => (array, kind.array()),
                }
            }
            ("json_agg" | "jsonb_agg", []) => (
                self.json(format!("nullif({}, '[]')", modifiers.apply("json_group_array", &as_json(arguments))))?,
                Type::Json,
            ),
            ("json_object_agg" | "jsonb_object_agg", [_]) => (
                self.json(format!("nullif({}, '{{}}')", modifiers.apply("json_group_object", &as_json(arguments))))?,
                Type::Json,
            ),
            ("mode", []) => (modifiers.apply("fv_mode", &format!("{value_sql}, 0")), *kind),
            ("percentile_cont" | "percentile_disc", [fraction]) => {
                if fraction.kind.element().is_some() {
                    return refuse(&"this array of percentiles", "array[0.5, 0.9]");
                }
                let result_type = match kind {
                    _ if name == "percentile_disc" || *kind == Type::Interval => *kind,
                    _ if kind.is_number() => Type::Real,
                    _ => return Err(mismatch(name, &arguments[..1])),
                };
                let fraction = self.convert(fraction.clone(), Type::Real)?.sql;
                (modifiers.apply(&format!("fv_{name}"), &format!("{value_sql}, {fraction}")), result_type)
            }
            ("stddev" | "stddev_samp" | "stddev_pop" | "variance" | "var_samp" | "var_pop", []) => {
                let value_sql = self.convert(first.clone(), Type::Numeric(None))?.sql;
                // `fv_variance` divides by the count minus this correction: 1 for a sample, and 0 for a population.
                let correction = u8::from(!name.ends_with("pop"));
                let variance = modifiers.apply("fv_variance", &format!("{value_sql}, {correction}"));
                (
                    if name.starts_with("var") { variance } else { format!("sqrt({variance})") },
                    kind.common(Type::Numeric(None)),
                )
            }
            _ => return Ok(None),
        };
        self.found.postgres_spelling = true;
        Ok(Some(Typed::new(sql, kind)))
    }

    /// Translates a call of a scalar function whose arguments are already translated.
    pub(super) fn call(&mut self, name: &str, mut arguments: Vec<Typed>) -> Result<Typed> {
        let is_native = native_type(name).is_some() || listed(name, OF_NUMBERS);
        let is_substring_by_pattern = name == "substr"
            && matches!(&arguments[..], [_, second] if !self.accepts(Type::Real, second) && second.is_untyped());
        let is_trunc_with_places = name == "trunc" && arguments.len() == 2;
        // Under SQLite's rules its own function is used, except for two forms that only PostgreSQL has: `substring`
        // with a pattern, and `trunc` with decimal places.
        if is_native && !self.is_postgres() && !is_substring_by_pattern && !is_trunc_with_places {
            return self.native(name, arguments, &Modifiers::default());
        }

        // Emulate PostgreSQL's function. A call that matches none of its forms is passed on to SQLite.
        let text = |text: &str| Ok(Typed::new(sql_literal(text), Type::Text));
        let value = match (name, &arguments[..]) {
            ("current_user" | "session_user" | "current_role", []) => text(&self.context.user),
            ("current_catalog" | "current_database", []) => text(&self.context.database),
            ("current_schema", []) => text("public"),
            ("version", []) => text(&format!("PostgreSQL {SERVER_VERSION}")),
            ("pg_backend_pid", []) => self.constant(&self.context.process.to_string(), Type::Small),
            ("now" | "current_timestamp" | "statement_timestamp" | "transaction_timestamp" | "clock_timestamp", []) => {
                self.constant("now", Type::Time)
            }
            ("localtimestamp", []) => self.constant("now", Type::Timestamp),
            ("current_date", []) => self.constant("now", Type::Date),
            ("date", [time]) => self.convert(time.clone(), Type::Date),
            ("age", [_]) => {
                arguments.insert(0, self.constant("now", Type::Date)?);
                self.overloaded(name, arguments)
            }
            ("extract", [field, time]) => {
                // PostgreSQL prints seconds with six decimal places and milliseconds with three. The field's plural `s`
                // is trimmed before matching, so the unit `s` appears here as an empty text and `ms` as `m`.
                let decimal_places = match field.sql.to_ascii_lowercase().trim_matches('\'').trim_end_matches('s') {
                    "epoch" | "second" | "sec" | "" if time.kind != Type::Date => 6,
                    "millisecond" | "m" => 3,
                    _ => 0,
                };
                self.overloaded("date_part", arguments)
                    .map(|value| Typed { kind: Type::Numeric(Some(decimal_places)), ..value })
            }
            ("json_build_object" | "jsonb_build_object", keys_and_values) => {
                Ok(Typed::new(self.json(format!("json_object({})", as_json(keys_and_values)))?, Type::Json))
            }
            ("timezone", [zone, time]) => self.at_zone(zone, time.clone()),
            ("greatest" | "least", [_, ..]) => self.extreme(if name == "least" { "min" } else { "max" }, arguments),
            ("mod", [x, y]) => self.operation(x.clone(), "%", y.clone()),
            ("round" | "trunc" | "floor" | "ceil" | "ceiling", [x] | [x, _]) if !x.kind.is_temporal() => {
                self.rounded(name, x, arguments.get(1))
            }
            ("format", [Typed { origin: Origin::Literal(format), .. }, rest @ ..]) => self.format(format, rest),
            _ if is_native && self.signature(name, &arguments).is_none() => {
                return self.native(name, arguments, &Modifiers::default());
            }
            _ if SIGNATURES.iter().any(|(names, ..)| listed(name, names)) => self.overloaded(name, arguments),
            _ => return self.native(name, arguments, &Modifiers::default()),
        };
        self.found.postgres_spelling = true;
        value
    }

    /// Passes a call on to SQLite's function of the same name, and infers its result type. Refuses a function that is
    /// listed in `ADVICE`. An unknown function is left for SQLite to report.
    fn native(&mut self, name: &str, mut arguments: Vec<Typed>, modifiers: &Modifiers) -> Result<Typed> {
        if let Some((_, alternative)) = ADVICE.iter().find(|(names, _)| listed(name, names)) {
            return refuse(&format!("{name}()"), alternative);
        }
        if listed(name, OF_NUMBERS) && arguments.iter().any(|argument| argument.kind.is_temporal()) {
            return Err(mismatch(name, &arguments));
        }
        // These forms exist only in SQLite, which is evidence that the statement was written for it.
        self.found.sqlite_spelling |=
            listed(name, "total char") || (listed(name, "min max date") && arguments.len() > 1);
        let first_type = arguments.first().map_or(Type::Unknown, |argument| argument.kind);
        // SQLite knows no result types, so derive the type here for the expressions that use this call.
        let kind = match (name, &mut arguments[..]) {
            // SQLite's `coalesce` needs at least two arguments, whereas PostgreSQL's accepts one.
            ("coalesce" | "ifnull", [value]) => return Ok(value.clone()),
            ("coalesce" | "ifnull", values) | ("iif" | "if", [_, values @ ..]) => self.unify(values)?,
            ("min" | "max", [value]) => {
                value.sql = value.collated();
                first_type
            }
            ("min" | "max" | "nullif", values) => {
                let kind = self.unify(values)?;
                self.align(values)?;
                if name == "nullif" && first_type.is_integer() == kind.is_integer() && !kind.is_time() {
                    first_type
                } else {
                    kind
                }
            }
            ("lag" | "lead", [value, _, default]) => {
                let mut value_and_default = [value.clone(), default.clone()];
                let kind = self.unify(&mut value_and_default)?;
                [*value, *default] = value_and_default;
                kind
            }
            ("lag" | "lead" | "first_value" | "last_value" | "nth_value", _) => first_type,
            ("sum", _) if first_type == Type::Integer && self.is_postgres() => Type::Numeric(Some(0)),
            ("sum", _) => first_type.common(Type::Integer),
            ("avg", _) if first_type.is_number() && self.is_postgres() => first_type.common(Type::Numeric(None)),
            ("sign", _) if self.is_postgres() => {
                if matches!(first_type, Type::Numeric(_)) {
                    Type::Numeric(Some(0))
                } else {
                    Type::Real
                }
            }
            ("log", [_, _]) if self.is_postgres() => Type::Numeric(None),
            ("log" | "ln" | "sqrt" | "power" | "pow", _) if matches!(first_type, Type::Numeric(_)) => {
                Type::Numeric(None)
            }
            ("abs" | "floor" | "ceil" | "ceiling" | "trunc", _) => first_type.common(Type::Small),
            ("concat" | "concat_ws" | "string_agg", values) => {
                for argument in values {
                    *argument = self.printed(argument.clone())?;
                }
                Type::Text
            }
            _ => native_type(name).unwrap_or(Type::Unknown),
        };
        Ok(Typed::new(modifiers.apply(&quote_name(name), &joined(&arguments)), kind))
    }

    /// Wraps SQL that yields JSON text in a cast to `jsonb`.
    fn json(&mut self, text: String) -> Result<String> {
        Ok(self.convert(Typed::new(text, Type::Text), Type::Json)?.sql)
    }

    /// Converts a value to text as PostgreSQL prints it. This is like a cast, except that a boolean becomes `t` or `f`.
    fn printed(&mut self, value: Typed) -> Result<Typed> {
        match value.kind {
            Type::Boolean if self.is_postgres() => {
                Ok(Typed::new(format!("substr('ft', {} + 1, 1)", value.sql), Type::Text))
            }
            _ => self.as_text(value),
        }
    }

    /// Whether `argument` can be passed for a parameter of this type. A literal can if its text parses as that type.
    fn accepts(&self, parameter: Type, argument: &Typed) -> bool {
        match (&argument.origin, argument.kind, parameter) {
            (Origin::Literal(_), _, Type::Array(_)) => false,
            (Origin::Literal(text), ..) => self.constant(text, parameter).is_ok(),
            (Origin::Computed, Type::Unknown, Type::Date | Type::Interval) => false,
            (_, Type::Unknown, _)
            | (_, _, Type::Unknown)
            | (_, Type::Array(_), Type::Array(_))
            | (_, Type::Text, Type::Time | Type::Json) => true,
            (_, kind, Type::Integer) => kind.places() == Some(0),
            (_, kind, Type::Real) => kind.is_number(),
            (_, kind, Type::Time) => kind.is_time(),
            (_, kind, _) => kind == parameter,
        }
    }

    /// The first signature of `name` that accepts the arguments: its parameter types, result type and SQLite template.
    fn signature(&self, name: &str, arguments: &[Typed]) -> Option<(&'static [Type], Type, &'static str)> {
        SIGNATURES.iter().find_map(|&(names, parameters, result, template)| {
            let mut pairs = parameters.iter().zip(arguments);
            let fits = parameters.len() == arguments.len()
                && listed(name, names)
                && pairs.all(|(kind, value)| self.accepts(*kind, value));
            fits.then_some((parameters, result, template))
        })
    }

    /// Translates a function or operator by the first entry of [`SIGNATURES`] that accepts its arguments: converts the
    /// arguments, and fills them into that entry's SQLite template.
    pub(super) fn overloaded(&mut self, name: &str, mut arguments: Vec<Typed>) -> Result<Typed> {
        self.found.postgres_spelling = true;
        if !SIGNATURES.iter().any(|(names, ..)| listed(name, names)) {
            return refuse(&format!("the operator {name}"), "one of those in the manual's SQL reference");
        }
        let (parameters, result_type, template) =
            self.signature(name, &arguments).ok_or_else(|| mismatch(name, &arguments))?;
        let has_argument_of = |kind| arguments.iter().any(|argument| argument.kind == kind);
        // If no time among the arguments has a zone, compute in UTC and return a time without a zone. The third
        // argument of `date_trunc` names a zone itself.
        let lacks_zoned_time = !has_argument_of(Type::Time)
            && (has_argument_of(Type::Timestamp) || (has_argument_of(Type::Date) && listed(name, "+ - date_part")));
        let is_zoneless = lacks_zoned_time && (name, arguments.len()) != ("date_trunc", 3);
        for (argument, &parameter) in arguments.iter_mut().zip(parameters) {
            if argument.is_untyped() || parameter == Type::Time {
                let kind = if parameter == Type::Time && is_zoneless { Type::Timestamp } else { parameter };
                *argument = self.convert(argument.clone(), kind)?;
            }
        }
        let sql = expand(template, &mut |placeholder| {
            // `#0` to `#3` are the arguments, `#t` is the first argument's type, and `#z` is the time zone.
            Ok(match placeholder.parse::<usize>() {
                Ok(index) => arguments[index].sql.clone(),
                Err(_) if placeholder == "t" => arguments[0].kind.code().to_string(),
                Err(_) if is_zoneless => sql_literal("UTC"),
                Err(_) => self.zone(),
            })
        })?;
        // If the arguments had no time zone, convert a resulting instant back into a time without a zone.
        if !is_zoneless || result_type != Type::Time {
            return Ok(Typed::new(sql, result_type));
        }
        let [from_code, to_code] = [result_type, Type::Timestamp]
            .map(|kind| if name == "generate_series" { kind.array() } else { kind }.code());
        Ok(Typed::new(format!("fv_cast({sql}, {from_code}, {to_code}, 'UTC')"), Type::Timestamp))
    }

    /// Translates `AT TIME ZONE`, which turns a time without a zone into an instant, and an instant into a local time.
    fn at_zone(&mut self, zone: &Typed, time: Typed) -> Result<Typed> {
        // Refuse abbreviations and offsets, which PostgreSQL reads in surprising ways: CET has no summer time, and +02
        // is west of Greenwich.
        if matches!(&zone.origin, Origin::Literal(name) if !name.contains('/') && !listed(name, "utc gmt")) {
            return refuse(&format!("the time zone {}", zone.sql), "one like 'Europe/Berlin' or 'UTC'");
        }
        let (from, to) =
            if time.kind == Type::Timestamp { (time.kind, Type::Time) } else { (Type::Time, Type::Timestamp) };
        Ok(Typed::new(
            format!("fv_cast({}, {}, {}, {})", self.convert(time, from)?.sql, from.code(), to.code(), zone.sql),
            to,
        ))
    }

    /// Translates `greatest` or `least` into SQLite's `function`, which is `max` or `min`. PostgreSQL skips NULL
    /// arguments, whereas SQLite would return NULL.
    fn extreme(&mut self, function: &str, mut arguments: Vec<Typed>) -> Result<Typed> {
        let kind = self.unify(&mut arguments)?;
        let argument_list = joined(&arguments);
        self.align(&mut arguments)?;
        // The whole list is repeated for each argument, so check the size limit before building the SQL.
        self.count(argument_list.len() * arguments.len())?;
        // Replace each NULL argument with the first one that is not NULL, which cannot change the result.
        let non_null: Vec<String> = arguments
            .iter()
            .map(|argument| Typed::new(format!("coalesce({}, {argument_list})", argument.sql), kind).collated())
            .collect();
        Ok(Typed::new(
            if non_null.len() == 1 { argument_list } else { format!("{function}({})", non_null.join(", ")) },
            kind,
        ))
    }

    /// Translates `round`, `trunc`, `floor` or `ceil` of `number`, to a whole number or to `places` decimal places.
    fn rounded(&mut self, name: &str, number: &Typed, places: Option<&Typed>) -> Result<Typed> {
        // `ceiling` is another name for `ceil`.
        let name = name.trim_end_matches("ing");
        let x = &number.sql;
        Ok(match (places, number.kind) {
            (Some(places), _) => {
                let places = self.convert(places.clone(), Type::Small)?.sql;
                let constant_places =
                    places.trim_matches(['(', ')']).parse::<i8>().ok().map(|places| places.max(0).unsigned_abs());
                Typed::new(format!("fv_{name}({x}, {places})"), Type::Numeric(constant_places))
            }
            (None, Type::Numeric(_) | Type::Unknown) => {
                Typed::new(format!("fv_{name}({x}, 0)"), Type::Numeric(Some(0)))
            }
            (None, _) => {
                Typed::new(format!("{}({x})", if name == "round" { "fv_round_even" } else { name }), Type::Real)
            }
        })
    }

    /// Translates `format` with a literal format string. Of PostgreSQL's specifiers only `%s` is supported; one that
    /// PostgreSQL lacks, such as `%d`, marks the statement as written for SQLite.
    fn format(&mut self, format: &str, arguments: &[Typed]) -> Result<Typed> {
        // Names in the system tables never need quoting, so `%I` can be treated as `%s` there.
        let format = if self.is_introspection() { format.replace("%I", "%s") } else { format.into() };
        let mut translated = vec![Typed::literal(&format)];
        for rest in format.replace("%%", "").split('%').skip(1) {
            match rest.trim_start_matches(|c: char| c.is_ascii_digit() || c == '-').chars().next() {
                Some('s') => {}
                Some('I' | 'L' | '$') => return refuse(&format!("the format '{format}'"), "%s for each argument"),
                _ => self.found.sqlite_spelling = true,
            }
        }
        for argument in arguments {
            translated.push(self.printed(argument.clone())?);
        }
        Ok(Typed::new(format!("format({})", joined(&translated)), Type::Text))
    }

    /// Translates `make_interval` as a sum with one term for each argument: its value times an interval of one unit.
    fn make_interval(&mut self, arguments: &[FunctionArg]) -> Result<Typed> {
        let mut sum = self.constant("0", Type::Interval)?;
        for (argument, unit) in arguments.iter().zip(["years", "months", "weeks", "days", "hours", "mins", "secs"]) {
            let (unit, count) = match argument {
                FunctionArg::Unnamed(FunctionArgExpr::Expr(count)) => (unit.into(), count),
                FunctionArg::Named { name, arg: FunctionArgExpr::Expr(count), .. } => (folded(name), count),
                _ => return refuse(argument, "days => 7"),
            };
            let factors = vec![self.constant(&format!("1 {unit}"), Type::Interval)?, self.expression(count)?];
            let part = self.overloaded("*", factors)?;
            sum = self.overloaded("+", vec![sum, part])?;
        }
        Ok(sum)
    }
}
