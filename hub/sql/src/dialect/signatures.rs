//! The functions and operators whose translation depends only on the types of their arguments.

use crate::types::Type::{self, Boolean, Date, Integer, Interval, Json, Numeric, Real, Small, Text, Time, Unknown};

const ARRAY: Type = Type::Array(&Unknown);
const TEXTS: Type = Type::Array(&Text);

/// The functions that SQLite has and PostgreSQL lacks.
pub(super) const SQLITE_ONLY: &str = "datetime strftime julianday unixepoch timediff iif if ifnull instr printf group_concat \
    hex unhex typeof unicode quote zeroblob randomblob json_extract json_type json_valid json_quote json_patch json_tree \
    json_group_array json_group_object";

/// Each signature has the function's names, parameter types, result type and SQLite template. The first signature that
/// fits is used.
///
/// In a template, `#0` to `#3` stand for the arguments, `#t` for the type of the first argument, and `#z` for the
/// session's time zone. If none of the times among the arguments has a zone, the result has none either.
#[rustfmt::skip]
pub(super) const SIGNATURES: &[(&str, &[Type], Type, &str)] = &[
    ("+", &[Interval, Interval], Interval, "fv_interval_add(#0, #1)"),
    ("+", &[Date, Integer], Date, "fv_add_days(#0, #1)"),
    ("+", &[Integer, Date], Date, "fv_add_days(#1, #0)"),
    ("+", &[Time, Interval], Time, "fv_add(#0, #1, #z)"),
    ("+", &[Interval, Time], Time, "fv_add(#1, #0, #z)"),
    ("-", &[Interval], Interval, "fv_negate(#0)"),
    ("-", &[Date, Date], Small, "fv_days(fv_between(#0, #1))"),
    ("-", &[Date, Integer], Date, "fv_add_days(#0, -#1)"),
    ("-", &[Time, Time], Interval, "fv_between(#0, #1)"),
    ("-", &[Time, Interval], Time, "fv_add(#0, fv_negate(#1), #z)"),
    ("-", &[Interval, Interval], Interval, "fv_interval_add(#0, fv_negate(#1))"),
    ("*", &[Interval, Real], Interval, "fv_interval_times(#0, #1)"),
    ("*", &[Real, Interval], Interval, "fv_interval_times(#1, #0)"),
    ("/", &[Interval, Real], Interval, "fv_interval_divide(#0, #1)"),
    ("age", &[Time, Time], Interval, "fv_age(#0, #1, #z)"),
    ("date_bin", &[Interval, Time, Time], Time, "fv_date_bin(#0, #1, #2)"),
    ("date_part", &[Text, Time], Real, "fv_extract(#0, #1, #z)"),
    ("date_part", &[Text, Interval], Real, "fv_interval_extract(#0, #1)"),
    ("date_trunc", &[Text, Time], Time, "fv_date_trunc(#0, #1, #z)"),
    ("date_trunc", &[Text, Time, Text], Time, "fv_date_trunc(#0, #1, #2)"),
    ("date_trunc", &[Text, Interval], Interval, "fv_interval_trunc(#0, #1)"),
    ("justify_interval", &[Interval], Interval, "fv_justify(#0)"),
    ("make_date", &[Integer, Integer, Integer], Date, "date(fv_parse_time(#0 || '-' || #1 || '-' || #2, 'YYYY-MM-DD', 'UTC'))"),
    ("to_char", &[Time, Text], Text, "fv_time_to_char(#0, #1, #z)"),
    ("to_char", &[Interval, Text], Text, "fv_interval_to_char(#0, #1)"),
    ("to_char", &[Real, Text], Text, "fv_number_to_char(#0, #1)"),
    ("to_date", &[Text, Text], Date, "date(fv_parse_time(#0, #1, 'UTC'))"),
    ("to_timestamp", &[Real], Time, "fv_from_epoch(#0)"),
    ("to_timestamp", &[Text, Text], Time, "fv_parse_time(#0, #1, #z)"),
    // The set-returning functions below are computed as arrays. Their listed result type is the type of one element.
    ("generate_series", &[Small, Small], Small, "fv_series(#0, #1, 1)"),
    ("generate_series", &[Small, Small, Small], Small, "fv_series(#0, #1, #2)"),
    ("generate_series", &[Integer, Integer], Integer, "fv_series(#0, #1, 1)"),
    ("generate_series", &[Integer, Integer, Integer], Integer, "fv_series(#0, #1, #2)"),
    ("generate_series", &[Time, Time, Interval], Time, "fv_time_series(#0, #1, #2, #z)"),
    ("regexp_split_to_table", &[Text, Text], Text, "fv_regexp_split(#0, #1, '')"),

    ("div", &[Real, Real], Numeric(Some(0)), "fv_trunc(fv_divide(#0, #1), 0)"),
    ("pg_size_bytes", &[Text], Integer, "fv_size_bytes(#0)"),
    ("pg_size_pretty", &[Real], Text, "fv_size_pretty(#0)"),
    ("random", &[], Real, "((random() & 9007199254740991) / 9007199254740992.0)"),
    ("width_bucket", &[Real, Real, Real, Integer], Small, "fv_width_bucket(#0, #1, #2, #3)"),

    ("ascii", &[Text], Small, "coalesce(unicode(#0), length(#0))"),
    ("btrim", &[Text], Text, "trim(#0)"),
    ("btrim", &[Text, Text], Text, "trim(#0, #1)"),
    ("char_length character_length", &[Text], Small, "length(#0)"),
    ("chr", &[Integer], Text, "nullif(char(#0), char(0))"),
    ("initcap", &[Text], Text, "fv_initcap(#0)"),
    ("left", &[Text, Integer], Text, "fv_left(#0, #1)"),
    ("lower", &[Text], Text, "fv_lower(#0)"),
    ("lpad", &[Text, Integer], Text, "(fv_padding(#0, #1, ' ') || fv_left(#0, max(#1, 0)))"),
    ("lpad", &[Text, Integer, Text], Text, "(fv_padding(#0, #1, #2) || fv_left(#0, max(#1, 0)))"),
    ("repeat", &[Text, Integer], Text, "fv_repeat(#0, #1)"),
    ("reverse", &[Text], Text, "fv_reverse(#0)"),
    ("right", &[Text, Integer], Text, "fv_right(#0, #1)"),
    ("rpad", &[Text, Integer], Text, "(fv_left(#0, max(#1, 0)) || fv_padding(#0, #1, ' '))"),
    ("rpad", &[Text, Integer, Text], Text, "(fv_left(#0, max(#1, 0)) || fv_padding(#0, #1, #2))"),
    ("split_part", &[Text, Text, Integer], Text, "fv_split_part(#0, #1, #2)"),
    ("starts_with ^@", &[Text, Text], Boolean, "(instr(#0, #1) = 1)"),
    ("strpos", &[Text, Text], Small, "instr(#0, #1)"),
    ("substr substring", &[Text, Integer], Text, "substr(#0, max(#1, 1))"),
    ("substr substring", &[Text, Integer, Integer], Text, "fv_substr(#0, #1, #2)"),
    ("substr substring", &[Text, Text], Text, "fv_element(fv_regexp_match(#0, #1, ''), 1)"),
    ("upper", &[Text], Text, "fv_upper(#0)"),

    ("~~", &[Text, Text], Boolean, "fv_like(#0, #1, '\\', 0)"),
    ("~~*", &[Text, Text], Boolean, "fv_like(#0, #1, '\\', 1)"),
    ("!~~", &[Text, Text], Boolean, "(NOT fv_like(#0, #1, '\\', 0))"),
    ("!~~*", &[Text, Text], Boolean, "(NOT fv_like(#0, #1, '\\', 1))"),
    ("~ regexp_like", &[Text, Text], Boolean, "fv_regexp_like(#0, #1, '')"),
    ("~*", &[Text, Text], Boolean, "fv_regexp_like(#0, #1, 'i')"),
    ("!~", &[Text, Text], Boolean, "(NOT fv_regexp_like(#0, #1, ''))"),
    ("!~*", &[Text, Text], Boolean, "(NOT fv_regexp_like(#0, #1, 'i'))"),
    ("regexp_count", &[Text, Text], Small, "fv_regexp_count(#0, #1, '')"),
    ("regexp_like", &[Text, Text, Text], Boolean, "fv_regexp_like(#0, #1, #2)"),
    ("regexp_match", &[Text, Text], TEXTS, "fv_regexp_match(#0, #1, '')"),
    ("regexp_match", &[Text, Text, Text], TEXTS, "fv_regexp_match(#0, #1, #2)"),
    ("regexp_replace", &[Text, Text, Text], Text, "fv_regexp_replace(#0, #1, '', #2)"),
    ("regexp_replace", &[Text, Text, Text, Text], Text, "fv_regexp_replace(#0, #1, #3, #2)"),
    ("regexp_split_to_array", &[Text, Text], TEXTS, "fv_regexp_split(#0, #1, '')"),

    ("[]", &[ARRAY, Integer], Unknown, "fv_element(#0, #1)"),
    ("[:]", &[ARRAY, Integer, Integer], Unknown, "fv_slice(#0, #1, #2)"),
    ("&&", &[ARRAY, ARRAY], Boolean, "fv_overlap(#0, #1)"),
    ("array_length array_upper", &[ARRAY, Integer], Small, "nullif(json_array_length(#0) * (#1 = 1), 0)"),
    ("array_to_string", &[ARRAY, Text], Text, "fv_join(#0, #1, #t, #z)"),
    ("cardinality", &[ARRAY], Small, "json_array_length(#0)"),
    ("string_to_array", &[Text, Text], TEXTS, "fv_split(#0, #1)"),
    ("-> []", &[Json, Unknown], Json, "fv_json_member(#0, #1)"),
    ("->> json_extract_path_text jsonb_extract_path_text", &[Json, Unknown], Text, "fv_json_text(#0, #1)"),
    ("? jsonb_exists", &[Json, Text], Boolean, "fv_json_has(#0, #1)"),
    ("@>", &[Json, Json], Boolean, "fv_json_contains(#0, #1)"),
    ("@>", &[ARRAY, ARRAY], Boolean, "fv_json_contains(#0, #1)"),
    ("<@", &[Json, Json], Boolean, "fv_json_contains(#1, #0)"),
    ("<@", &[ARRAY, ARRAY], Boolean, "fv_json_contains(#1, #0)"),
    ("jsonb_array_length", &[Json], Small, "json_array_length(#0)"),
];

/// SQLite's built-in functions that have a fixed result type. Each entry has a type and the names of the functions that
/// return it.
pub(super) const NATIVE: &[(Type, &str)] = &[
    (Integer, "count row_number rank dense_rank random unixepoch"),
    (Small, "length octet_length instr unicode ntile json_array_length"),
    (
        Real,
        "avg total round julianday percent_rank cume_dist pow power sqrt exp ln log log2 log10 mod pi degrees radians \
            sin cos tan asin acos atan atan2",
    ),
    (
        Text,
        "lower upper substr substring replace trim ltrim rtrim printf format concat concat_ws group_concat string_agg \
            strftime time hex char quote typeof",
    ),
    (Date, "date current_date"),
    (Time, "datetime current_timestamp"),
];

/// Alternatives to suggest for the PostgreSQL functions that are not supported.
pub(super) const ADVICE: &[(&str, &str)] = &[
    ("median", "percentile_cont(0.5) WITHIN GROUP (ORDER BY x)"),
    ("regexp_matches regexp_substr", "regexp_match"),
    ("string_to_table", "unnest(string_to_array(x, ','))"),
    ("array_position", "unnest(x) WITH ORDINALITY, or CASE"),
    ("array_remove", "array_agg(x) FILTER (WHERE x IS NOT NULL)"),
    ("justify_days justify_hours", "justify_interval"),
    ("make_timestamp make_timestamptz", "make_date(y, m, d) + make_interval(hours => h)"),
    ("to_number", "x::numeric"),
    ("row_to_json to_json to_jsonb", "jsonb_build_object('name', x)"),
    ("localtime make_time", "to_char(x, 'HH24:MI:SS')"),
    ("translate", "replace"),
];
