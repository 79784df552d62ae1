//! The PostgreSQL wire protocol, version 3.0, read-only and over TLS.
//!
//! [`listener`] takes a connection through TLS and login, [`protocol`] answers its messages, and [`session`] executes
//! their statements. `pgwire` encodes and decodes the messages.
//!
//! Invariants: no password is asked for without TLS; the token and its rights are checked for every statement;
//! connections, messages, prepared statements and unsent results are bounded, and every wait has a deadline.

// A session accepts these statements:
// - Queries: `SELECT` with the parameters `$1` to `$999`, and `COPY (SELECT …) TO STDOUT (FORMAT binary)`.
// - Transactions: `BEGIN`, `COMMIT`, `ROLLBACK` and savepoints. Each statement sees the newest state.
//   `BEGIN … REPEATABLE READ` only warns, because DuckDB needs it. Other requests for more isolation are refused.
// - Cursors: `DECLARE`, forward `FETCH` and `CLOSE`.
// - Settings: `SET`, `RESET` and `SHOW`. Only `TimeZone` and `statement_timeout` have an effect.
// - System tables: The tables and columns in `pg_catalog` and `information_schema`, without joins to the catalog.
//
// Columns have the type `text`, `bigint`, `double precision` or `timestamptz`. A computed value that does not fit its
// column's type fails with SQLSTATE 42804: add a `CAST`.
//
// A statement beyond one of these limits fails:
// - One statement. Value: 64 KiB of SQL; by default 5 s, 100,000 rows and 64 MiB of result (`--query-timeout`,
//   `--query-rows`, `--query-bytes`). SQLSTATE: 54000.
// - Statements at once, and the memory for results and prepared statements. Value: the user's share of the hub.
//   SQLSTATE: 53000.
// - Sessions on a hub. Value: 256, and 64 per user. SQLSTATE: 53300.
// - One session. Value: 16 cursors, 4 MiB of prepared statements. SQLSTATE: 54000.
// - One protocol message. Value: 1 MiB. SQLSTATE: 08P01.
// - Idle time of a session. Value: 1 hour, or 5 minutes with unfetched rows. SQLSTATE: 57P05.

mod cursor;
mod listener;
mod protocol;
mod server;
mod session;
mod settings;
mod statement;
mod wire;

pub use self::listener::serve;
pub use self::server::{Authenticator, Server, User};
