//! Real hubs: TLS on loopback, a real store on disk.

mod audit;
mod enrolment;
mod expiry;
mod fixture;
mod fleet;
mod hooks;
mod matrix;
mod port;
mod registrations;
mod revocation;
mod rights;
mod rotation;
mod session;
mod snapshot;
mod token_checks;
mod unreadable;
mod upgrade;
