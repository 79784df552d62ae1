//! A session's settings, for `SET`, `RESET` and `SHOW`.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::SignedDuration;
use jiff::tz::TimeZone;

use crate::dialect::SERVER_VERSION;
use crate::error::{Result, SqlError, state};

const MAX_VALUE_BYTES: usize = 256;

/// What a setting can be set to.
#[derive(Clone, Copy)]
enum Values {
    /// Only the default value is accepted, in any spelling that begins with this text.
    Fixed(&'static str),
    /// Any value is accepted, since the setting makes no difference to a read-only catalog with one schema.
    Any,
    Zone,
    Timeout,
}

/// Each setting's name, default value and accepted values.
const SETTINGS: &[(&str, &str, Values)] = &[
    ("application_name", "", Values::Any),
    ("bytea_output", "hex", Values::Fixed("hex")),
    ("client_encoding", "UTF8", Values::Fixed("utf")),
    ("client_min_messages", "notice", Values::Any),
    ("DateStyle", "ISO, MDY", Values::Fixed("iso")),
    ("default_transaction_isolation", "read committed", Values::Fixed("read")),
    ("default_transaction_read_only", "on", Values::Fixed("on")),
    ("extra_float_digits", "1", Values::Any),
    ("idle_in_transaction_session_timeout", "0", Values::Any),
    ("in_hot_standby", "off", Values::Fixed("off")),
    ("integer_datetimes", "on", Values::Fixed("on")),
    ("IntervalStyle", "postgres", Values::Any),
    ("is_superuser", "off", Values::Fixed("off")),
    ("jit", "off", Values::Any),
    ("lock_timeout", "0", Values::Any),
    ("max_identifier_length", "63", Values::Fixed("63")),
    ("max_index_keys", "32", Values::Fixed("32")),
    ("search_path", "public", Values::Any),
    ("server_encoding", "UTF8", Values::Fixed("utf")),
    ("server_version", SERVER_VERSION, Values::Fixed("14.0")),
    ("server_version_num", "140000", Values::Fixed("140000")),
    ("standard_conforming_strings", "on", Values::Fixed("on")),
    ("statement_timeout", "0", Values::Timeout),
    ("TimeZone", "UTC", Values::Zone),
    ("transaction_isolation", "read committed", Values::Fixed("read")),
    ("transaction_read_only", "on", Values::Fixed("on")),
];

type Overrides = BTreeMap<&'static str, String>;

/// A session's settings that differ from the defaults. A value for the transaction overrides one for the session, which
/// overrides one from the startup message.
#[derive(Default)]
pub(super) struct Settings {
    startup: Overrides,
    session: Overrides,
    transaction: Overrides,
}

/// Looks up a setting, ignoring case. Returns its canonical name, its default and the values that it accepts.
fn find(name: &str) -> Result<(&'static str, &'static str, Values)> {
    SETTINGS.iter().copied().find(|(known, ..)| known.eq_ignore_ascii_case(name)).ok_or_else(|| {
        let message = format!("unknown setting \"{name}\": SHOW ALL lists the settings, and \\dt the tables");
        SqlError::new(state::UNDEFINED_OBJECT, message)
    })
}

/// Parses a timeout, which is either a number of milliseconds or a duration with a unit, such as `5s`.
fn timeout(text: &str) -> Option<Duration> {
    let milliseconds = text.parse().ok().map(Duration::from_millis);
    milliseconds.or_else(|| text.parse::<SignedDuration>().ok()?.try_into().ok())
}

impl Settings {
    /// Reads the initial settings from a startup message: from its parameters, and from the `-c name=value` pairs in
    /// its parameter `options`. Only an invalid pair in `options` is an error.
    pub fn new(parameters: &BTreeMap<String, String>) -> Result<Self> {
        let mut settings = Self::default();
        let is_local = false;
        for (name, value) in parameters {
            // Ignore an invalid parameter, because drivers send their machine's encoding and time zone unasked. The hub
            // later reports the values that apply.
            let _ = settings.set(name, value, is_local);
        }
        let options = parameters.get("options").into_iter().flat_map(|options| options.split_whitespace());
        for option in options.filter(|option| *option != "-c") {
            let option = option.strip_prefix("--").or(option.strip_prefix("-c")).unwrap_or(option);
            let (name, value) = option.split_once('=').unwrap_or((option, ""));
            settings.set(name, value, is_local)?;
        }
        Ok(Self { startup: settings.session, ..Self::default() })
    }

    /// A setting's canonical name and current value.
    pub fn get(&self, name: &str) -> Result<(&'static str, String)> {
        let (name, default, _) = find(name)?;
        let value = [&self.transaction, &self.session, &self.startup].into_iter().find_map(|layer| layer.get(name));
        Ok((name, value.map_or(default, String::as_str).to_owned()))
    }

    pub fn all(&self) -> Vec<(&'static str, String)> {
        SETTINGS.iter().filter_map(|(name, ..)| self.get(name).ok()).collect()
    }

    /// Checks a value and sets it for the session or, with `is_local`, for the transaction. The value `default`
    /// restores the one from startup.
    pub fn set(&mut self, name: &str, value: &str, is_local: bool) -> Result<()> {
        let (name, default, allowed_values) = find(name)?;
        let value = if value == "default" { self.startup.get(name).map_or(default, String::as_str) } else { value };
        // Find the value to store, or else a description of what is accepted. A fixed setting stores nothing.
        let checked_value = match allowed_values {
            _ if value.len() > MAX_VALUE_BYTES => Err("a shorter value"),
            Values::Any => Ok(value.to_owned()),
            Values::Fixed(prefix) if value.to_ascii_lowercase().starts_with(prefix) => return Ok(()),
            Values::Fixed(_) => Err(default),
            Values::Zone => match TimeZone::get(value) {
                Ok(zone) => Ok(zone.iana_name().unwrap_or(value).to_owned()),
                Err(_) => Err("a name such as Europe/Berlin"),
            },
            Values::Timeout => timeout(value).map(|_| value.to_owned()).ok_or("a duration such as 500ms"),
        };
        let value = checked_value.map_err(|expected| {
            SqlError::new(state::INVALID_PARAMETER_VALUE, format!("cannot set {name} to \"{value}\": use {expected}"))
        })?;
        self.transaction.remove(name);
        let layer = if is_local { &mut self.transaction } else { &mut self.session };
        layer.insert(name, value);
        Ok(())
    }

    /// Restores all settings to their values at the start of the session.
    pub fn reset(&mut self) {
        self.session.clear();
        self.transaction.clear();
    }

    pub fn end_transaction(&mut self) {
        self.transaction.clear();
    }

    /// The session's time zone, which is used to parse and print times and to find the start of a day.
    pub fn zone(&self) -> TimeZone {
        self.get("TimeZone").ok().and_then(|(_, name)| TimeZone::get(&name).ok()).unwrap_or(TimeZone::UTC)
    }

    /// The session's `statement_timeout`, or `None` if it is 0, which turns the timeout off.
    pub fn statement_timeout(&self) -> Option<Duration> {
        let (_, value) = self.get("statement_timeout").ok()?;
        timeout(&value).filter(|timeout| !timeout.is_zero())
    }
}
