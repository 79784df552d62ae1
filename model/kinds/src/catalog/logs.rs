//! ② The tables of events and of the audit log.

use fluvial_base::table::{AUDIT_TABLE, Row, Rows, Table};

use super::declare::{declared, table};
use crate::decoding::names::FLUVIAL_GROUP;
use crate::kinds::core::Event;

table! {
    EVENTS = "events", "What recently happened to objects.",
    rows: [Rows::namespaced("", "events")],
    indexes: [[namespace, name, last_seen]],
    fn event_row(event: &Event) {
        namespace: Text "The event's namespace." = &event.metadata.namespace;
        kind: Text "The object's kind." = &event.involved_object.kind;
        name: Text "The object's name." = &event.involved_object.name;
        type: Text "`Normal` or `Warning`." = &event.event_type;
        reason: Text "What happened, in one word." = &event.reason;
        message: Text "The details." = &event.message;
        count: Integer "How often it happened." = event.count;
        last_seen: Time "When it last happened." = event.last_timestamp;
    }
}

/// The table of the audit log, to which the store appends rows itself ([`fluvial_base::audit`]). The records' hashes
/// depend on the values, so the columns are part of the disk format.
pub(super) const AUDIT: Table = Table {
    name: AUDIT_TABLE,
    description: "The audit log.",
    rows: &[Rows::fleet(FLUVIAL_GROUP, "audit")],
    columns: &[
        declared!(sequence, Integer, "The record's number."),
        declared!(time, Time, "When the request was made."),
        declared!(user, Text, "Who made it, such as `user/ann`."),
        declared!(groups, Text, "The caller's groups."),
        declared!(address, Text, "The caller's network address."),
        declared!(request, Text, "The request's id."),
        declared!(verb, Text, "The action, such as `create`."),
        declared!(api_group, Text, "The resource's API group."),
        declared!(resource, Text, "The resource, such as `datasets`."),
        declared!(namespace, Text, "The object's namespace."),
        declared!(name, Text, "The object's name."),
        declared!(code, Integer, "The HTTP status of the response."),
        declared!(revision, Integer, "The store's revision."),
        declared!(count, Integer, "How many requests the record stands for."),
        declared!(message, Text, "The details."),
        declared!(previous, Text, "The hash of the previous record."),
        declared!(hash, Text, "The hash of this record."),
    ],
    indexes: &[],
    stored: true,
};

pub(super) fn of_event(event: &Event) -> Vec<Row> {
    vec![event_row(event)]
}
