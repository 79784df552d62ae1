//! The PostgreSQL types of parameters and results.

use fluvial_base::table::ColumnType;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Type {
    Boolean,
    Integer,
    Real,
    Text,
    Bytes,
    Time,
}

/// A row of `pg_type`.
pub(crate) struct TypeInfo {
    pub oid: u32,
    pub array_oid: u32,
    pub name: &'static str,
    pub sql_name: &'static str,
    /// Bytes of a value, or -1 if they vary.
    pub length: i16,
    pub kind: Type,
}

const fn info(oid: u32, array_oid: u32, name: &'static str, sql: &'static str, length: i16, kind: Type) -> TypeInfo {
    TypeInfo { oid, array_oid, name, sql_name: sql, length, kind }
}

/// The types that parameters may have. Those of results come first, in the order of [`Type`].
pub(crate) const TYPES: &[TypeInfo] = &[
    info(16, 1000, "bool", "boolean", 1, Type::Boolean),
    info(20, 1016, "int8", "bigint", 8, Type::Integer),
    info(701, 1022, "float8", "double precision", 8, Type::Real),
    info(25, 1009, "text", "text", -1, Type::Text),
    info(17, 1001, "bytea", "bytea", -1, Type::Bytes),
    info(1184, 1185, "timestamptz", "timestamp with time zone", 8, Type::Time),
    info(21, 1005, "int2", "smallint", 2, Type::Integer),
    info(23, 1007, "int4", "integer", 4, Type::Integer),
    info(26, 1028, "oid", "oid", 4, Type::Integer),
    info(700, 1021, "float4", "real", 4, Type::Real),
    info(1700, 1231, "numeric", "numeric", -1, Type::Real),
    info(19, 1003, "name", "name", 64, Type::Text),
    info(114, 199, "json", "json", -1, Type::Text),
    info(1042, 1014, "bpchar", "character", -1, Type::Text),
    info(1043, 1015, "varchar", "character varying", -1, Type::Text),
    info(1082, 1182, "date", "date", 4, Type::Text),
    info(1114, 1115, "timestamp", "timestamp without time zone", 8, Type::Time),
];

impl Type {
    pub fn info(self) -> &'static TypeInfo {
        &TYPES[self as usize]
    }

    /// The type that a cast or a column's declaration names.
    pub fn named(name: &str) -> Option<Self> {
        match name.to_ascii_lowercase().as_str() {
            "int" => Some(Self::Integer),
            "float" | "decimal" => Some(Self::Real),
            "char" | "jsonb" => Some(Self::Text),
            "blob" => Some(Self::Bytes),
            name if name.contains("time") && name != "time" => Some(Self::Time),
            name => TYPES.iter().find(|info| info.name == name || info.sql_name == name).map(|info| info.kind),
        }
    }

    /// The narrowest type that holds the values of both.
    pub fn widen(self, other: Self) -> Self {
        match (self, other) {
            _ if self == other => self,
            (Self::Integer, Self::Real) | (Self::Real, Self::Integer) => Self::Real,
            _ => Self::Text,
        }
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
