//! A prepared statement and the types of its parameters and columns.

use std::sync::{Arc, Mutex, MutexGuard};

use fluvial_base::helpers::poison::Locked as _;
use jiff::tz::TimeZone;
use pgwire::messages::extendedquery::Bind;
use rusqlite::types::Value;

use super::cursor::{Fields, Formats};
use super::session::Session;
use crate::dialect::command::Command;
use crate::error::{Result, SqlError, state};
use crate::types::Type;
use crate::values;

/// The bytes that a prepared statement counts towards the memory limit, in addition to its text.
const STATEMENT_OVERHEAD: usize = 2048;
/// The OIDs with which a client leaves a parameter's type open.
const UNSPECIFIED: [u32; 2] = [0, 705];

/// The type of a prepared statement's parameter.
#[derive(Clone, Copy)]
pub(super) struct ParameterType {
    pub oid: u32,
    /// Whether the client specified the type. Otherwise it was inferred from the statement.
    pub is_given: bool,
}

pub(super) struct Statement {
    pub command: Command,
    pub parameters: Vec<ParameterType>,
    pub types: Vec<Type>,
    pub bytes: usize,
    described: Mutex<Described>,
}

/// Which description of a statement's columns the client has received.
pub(super) enum Described {
    Never,
    /// The columns were described for the statement's latest portal only. The next portal may have other types.
    Portal(Fields),
    /// The columns were described for the statement itself, so these types apply to all its portals.
    Statement(Fields),
}

impl Statement {
    /// Validates a statement for `Parse`, and infers the types of the parameters that the client left open.
    ///
    /// `given` has the type OIDs that the client sent. `text_bytes` is the size of the statement's name and text, which
    /// counts towards the memory limit.
    pub async fn prepare(command: Command, given: &[u32], text_bytes: usize, session: &Session) -> Result<Arc<Self>> {
        let mut types: Vec<Type> = given.iter().map(|oid| Type::of_oid(*oid).unwrap_or(Type::Unknown)).collect();
        if let Some(select) = command.select() {
            types = session.translate(select, &types).await?.parameters;
            types.resize(types.len().max(given.len()), Type::Unknown);
        }
        let parameter = |(index, kind): (usize, &Type)| match given.get(index).filter(|oid| !UNSPECIFIED.contains(oid))
        {
            Some(oid) => ParameterType { oid: *oid, is_given: true },
            None => ParameterType { oid: kind.sent().oid(), is_given: false },
        };
        let parameters: Vec<ParameterType> = types.iter().enumerate().map(parameter).collect();
        let bytes = STATEMENT_OVERHEAD + text_bytes + size_of_val(&parameters[..]) + size_of_val(&types[..]);
        Ok(Arc::new(Self { command, parameters, types, bytes, described: Mutex::new(Described::Never) }))
    }

    /// A statement without parameters.
    pub fn new(command: Command) -> Arc<Self> {
        let (parameters, types, bytes) = Default::default();
        Arc::new(Self { command, parameters, types, bytes, described: Mutex::new(Described::Never) })
    }

    pub fn described(&self) -> MutexGuard<'_, Described> {
        self.described.locked()
    }

    /// Decodes the parameter values of a `Bind` message by the statement's parameter types.
    pub fn decode(&self, bind: &Bind, zone: &TimeZone) -> Result<Vec<Value>> {
        let given_count = bind.parameters.len();
        let expected_count = self.parameters.len();
        if given_count != expected_count {
            let message = format!("{given_count} parameters were given, but the statement has {expected_count}");
            return Err(SqlError::new(state::PROTOCOL_VIOLATION, message));
        }
        let formats = Formats(bind.parameter_format_codes.clone());
        formats.check(given_count)?;
        let values = bind.parameters.iter().zip(&self.parameters).enumerate().map(|(index, (bytes, parameter))| {
            let Some(bytes) = bytes else { return Ok(Value::Null) };
            let ParameterType { oid, is_given: is_type_explicit } = *parameter;
            let is_binary = formats.is_binary(index);
            // Text that does not parse as the inferred type stays text, such as a tag given for a version number.
            let fall_back_to_text = || {
                if is_type_explicit || is_binary || self.types[index].is_temporal() {
                    return None;
                }
                values::decode(bytes, Type::Text.oid(), false, zone)
            };
            values::decode(bytes, oid, is_binary, zone).or_else(fall_back_to_text).ok_or_else(|| {
                let message = format!(
                    "cannot read parameter ${} (type OID {oid}): use a number, text, boolean, time, interval, bytes or an array",
                    index + 1
                );
                SqlError::new(state::INVALID_TEXT_REPRESENTATION, message)
            })
        });
        values.collect()
    }
}
