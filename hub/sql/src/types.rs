//! The PostgreSQL types of expressions, parameters and results.

use fluvial_base::table::ColumnType;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Type {
    /// The type is not known in advance, and is inferred from the values.
    Unknown,
    Boolean,
    /// PostgreSQL's `integer`. It differs from `bigint` in one way that matters here: `sum(x) / n` is an integer
    /// division if `x` is an `integer`, but not if `x` is a `bigint`.
    Small,
    Integer,
    /// PostgreSQL's `numeric`, with its number of decimal places if that is known. SQLite holds it as an integer or a
    /// double.
    Numeric(Option<u8>),
    Real,
    Text,
    Bytes,
    /// PostgreSQL's `timestamptz`: an instant, which is printed in the session's time zone.
    Time,
    /// `timestamp`, which has no zone.
    Timestamp,
    Date,
    Interval,
    Json,
    Array(&'static Type),
}

/// A row of `pg_type`.
pub(crate) struct TypeInfo {
    pub oid: u32,
    pub array_oid: u32,
    pub name: &'static str,
    pub sql_name: &'static str,
    /// The size of a value in bytes, or -1 if the size varies.
    pub length: i16,
    pub kind: Type,
}

const fn info(oid: u32, array_oid: u32, name: &'static str, sql: &'static str, length: i16, kind: Type) -> TypeInfo {
    TypeInfo { oid, array_oid, name, sql_name: sql, length, kind }
}

/// The PostgreSQL types that parameters may have. If several map to one [`Type`], the first one represents it.
pub(crate) const TYPES: &[TypeInfo] = &[
    info(25, 1009, "text", "text", -1, Type::Text),
    info(16, 1000, "bool", "boolean", 1, Type::Boolean),
    info(20, 1016, "int8", "bigint", 8, Type::Integer),
    info(701, 1022, "float8", "double precision", 8, Type::Real),
    info(17, 1001, "bytea", "bytea", -1, Type::Bytes),
    info(1184, 1185, "timestamptz", "timestamp with time zone", 8, Type::Time),
    info(23, 1007, "int4", "integer", 4, Type::Small),
    info(21, 1005, "int2", "smallint", 2, Type::Small),
    info(26, 1028, "oid", "oid", 4, Type::Integer),
    info(700, 1021, "float4", "real", 4, Type::Real),
    info(1700, 1231, "numeric", "numeric", -1, Type::Numeric(None)),
    info(19, 1003, "name", "name", 64, Type::Text),
    info(114, 199, "json", "json", -1, Type::Json),
    info(3802, 3807, "jsonb", "jsonb", -1, Type::Json),
    info(1042, 1014, "bpchar", "character", -1, Type::Text),
    info(1043, 1015, "varchar", "character varying", -1, Type::Text),
    info(1082, 1182, "date", "date", 4, Type::Date),
    info(1114, 1115, "timestamp", "timestamp without time zone", 8, Type::Timestamp),
    info(1186, 1187, "interval", "interval", 16, Type::Interval),
];

impl Type {
    /// The `pg_type` row of this type. For an array, it is the row of the element type.
    pub fn info(self) -> &'static TypeInfo {
        match self {
            Self::Array(element) => element.info(),
            Self::Numeric(Some(_)) => Self::Numeric(None).info(),
            _ => TYPES.iter().find(|info| info.kind == self).unwrap_or(&TYPES[0]),
        }
    }

    pub fn oid(self) -> u32 {
        if self.element().is_some() { self.info().array_oid } else { self.info().oid }
    }

    /// The type or array type with this PostgreSQL OID, if it is supported.
    pub fn of_oid(oid: u32) -> Option<Self> {
        let info = TYPES.iter().find(|info| info.oid == oid || info.array_oid == oid)?;
        Some(if info.oid == oid { info.kind } else { Self::Array(&info.kind) })
    }

    /// Encodes the type as a number, to pass it as an argument to a SQL function. The code is the type's OID, the
    /// negated decimal places of a `numeric`, or 1 (which is no OID) for `Unknown`.
    pub fn code(self) -> i64 {
        match self {
            Self::Numeric(Some(places)) => -i64::from(places),
            Self::Unknown => 1,
            _ => self.oid().into(),
        }
    }

    /// The inverse of `code`: zero or a negative number is a `numeric` with that many decimal places.
    pub fn of_code(code: i64) -> Self {
        match code {
            ..=0 => Self::Numeric(code.unsigned_abs().try_into().ok()),
            _ => code.try_into().ok().and_then(Self::of_oid).unwrap_or(Self::Unknown),
        }
    }

    /// The type that is reported to a client. Every number is reported as `bigint` or `double precision`.
    pub fn sent(self) -> Self {
        match self {
            Self::Small | Self::Numeric(Some(0)) => Self::Integer,
            Self::Numeric(_) => Self::Real,
            Self::Array(element) => element.sent().array(),
            _ => self,
        }
    }

    /// The type of an array with elements of this type.
    pub fn array(self) -> Self {
        Self::Array(if self == Self::Unknown { &Self::Unknown } else { &self.info().kind })
    }

    pub fn element(self) -> Option<Self> {
        if let Self::Array(element) = self { Some(*element) } else { None }
    }

    /// Whether SQLite stores this type as an integer, which includes booleans.
    pub fn is_integer(self) -> bool {
        matches!(self, Self::Boolean | Self::Small | Self::Integer)
    }

    /// Whether this is a numeric type. Booleans count as numbers, because the catalog stores its flags as integers.
    pub fn is_number(self) -> bool {
        self.is_integer() || matches!(self, Self::Numeric(_) | Self::Real)
    }

    /// Whether this is a point in time: a date, or a timestamp with or without a zone.
    pub fn is_time(self) -> bool {
        matches!(self, Self::Time | Self::Timestamp | Self::Date)
    }

    /// Whether this is a point in time or an interval.
    pub fn is_temporal(self) -> bool {
        self.is_time() || self == Self::Interval
    }

    /// The number of decimal places: 0 for an integer, and `None` if it is not known.
    pub fn places(self) -> Option<u8> {
        if let Self::Numeric(places) = self { places } else { self.is_integer().then_some(0) }
    }

    /// The type that a cast or a column's declaration names.
    pub fn named(name: &str) -> Option<Self> {
        match name.to_ascii_lowercase().as_str() {
            "int" => Some(Self::Small),
            "float" | "double" => Some(Self::Real),
            "decimal" => Some(Self::Numeric(None)),
            "char" => Some(Self::Text),
            "blob" => Some(Self::Bytes),
            "timestamp_text" | "datetime" => Some(Self::Time),
            name => TYPES.iter().find(|info| info.name == name || info.sql_name == name).map(|info| info.kind),
        }
    }

    /// The common type to which PostgreSQL converts values of both types, or `Unknown` if there is none.
    pub fn common(self, other: Self) -> Self {
        if self == other {
            return self;
        }
        let either_is = |kind: Self| self == kind || other == kind;
        if self.is_time() && other.is_time() {
            return if either_is(Self::Time) { Self::Time } else { Self::Timestamp };
        }
        if self.is_integer() && other.is_integer() {
            return if either_is(Self::Integer) { Self::Integer } else { Self::Small };
        }
        if self.is_number() && other.is_number() {
            let decimal_places = self.places().zip(other.places()).map(|(left, right)| left.max(right));
            return if either_is(Self::Real) { Self::Real } else { Self::Numeric(decimal_places) };
        }
        match (self, other) {
            (Self::Array(element), Self::Array(other_element)) => element.common(*other_element).array(),
            _ => Self::Unknown,
        }
    }

    /// The type for a result column that has values of both types: `Real` for integers and floats, and `Text` for any
    /// other mix.
    pub fn widen(self, other: Self) -> Self {
        match (self, other) {
            _ if self == other => self,
            (Self::Integer, Self::Real) | (Self::Real, Self::Integer) => Self::Real,
            _ => Self::Text,
        }
    }
}

impl std::fmt::Display for Type {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{}{}", self.info().sql_name, if self.element().is_some() { "[]" } else { "" })
    }
}

impl From<ColumnType> for Type {
    fn from(kind: ColumnType) -> Self {
        match kind {
            ColumnType::Text => Self::Text,
            ColumnType::Integer => Self::Integer,
            ColumnType::Real => Self::Real,
            ColumnType::Time => Self::Time,
        }
    }
}
