//! The lines that tell the user what a command's locations mean.

use std::collections::BTreeMap;

use fluvial_kinds::answers::locations::LocationRequest;
use fluvial_kinds::uri::{Uri, redacted};

use super::access::{Side, advice_on_sides};
use super::context::{Inputs, Location, Plan, Refusal, Topic};
use super::other_work::{OtherWork, have_same_flags};
use super::stored::server;

/// The server of a bucket as shown to users: its `endpoint` option with secrets redacted, or else the server that the
/// URI and options select.
pub(super) fn address(uri: &Uri, options: &BTreeMap<String, String>) -> String {
    options.get("endpoint").map_or_else(|| server(uri, options), |endpoint| redacted(endpoint))
}

/// The advice for a target whose bucket is missing. It names `--create-bucket` only where that would work.
fn advice_on_bucket(request: &LocationRequest, uri: &Uri) -> &'static str {
    let mode = request.sync.as_ref().map(|operation| operation["spec"]["mode"].as_str().unwrap_or("sync"));
    if mode == Some("sync") && !request.dry_run && !request.create_bucket && uri.scheme() != "gs" {
        "; if the name is right, create the bucket, or add --create-bucket"
    } else {
        "; if the name is right, create the bucket"
    }
}

/// Refuses a location that an agent could not use with the command's own options.
///
/// # Errors
/// The agent's reason, with the server and the identity that it tried.
pub fn require_usable(request: &LocationRequest, location: &Location) -> Result<(), Refusal> {
    let end = &location.end;
    let verb = if end.side == Side::Source { "read" } else { "written" };
    let access_details =
        if fluvial_kinds::sources::lending::is_agent(&end.options) && !end.options.contains_key("endpoint") {
            // The server is not known, because the profile could not be read or is the agent's own. Name only the
            // identity.
            format!(" with {}", end.identity())
        } else if end.uri.is_object_store() {
            format!(" at {} with {}", address(&end.uri, &end.options), end.identity())
        } else {
            String::new()
        };
    let advice = if location.probed.cannot_delete {
        "; to copy without removing files, add --no-delete".to_owned()
    } else {
        let on_bucket = if location.probed.lacks_bucket { advice_on_bucket(request, &end.uri) } else { "" };
        format!("{on_bucket}{}", advice_on_sides(request, end).unwrap_or_default())
    };
    match &location.probed.problem {
        Some(problem) => Err(format!("{} cannot be {verb}{access_details}: {problem}{advice}", end.uri).into()),
        None => Ok(()),
    }
}

impl Plan {
    /// Adds a note for the user, unless the plan already has one with the same text.
    pub(super) fn note(&mut self, topic: Topic, text: String) {
        if self.notes.iter().all(|(_, known)| *known != text) {
            self.notes.push((topic, text));
        }
    }

    pub fn notes(&self) -> Vec<String> {
        self.notes.iter().map(|(_, text)| text.clone()).collect()
    }

    /// Adds a note that names a bucket's server and the credentials that sign its requests. Does nothing for a folder.
    pub(super) fn note_server(&mut self, uri: &Uri, options: &BTreeMap<String, String>, identity: &str) {
        let address = address(uri, options);
        if uri.is_object_store() && !address.is_empty() {
            self.note(Topic::Server, format!("{uri} is at {address}, with {identity}"));
        }
    }

    /// Plans to open a location with the command's own credentials, and refuses if the agent's trial of them failed.
    /// Adds a note on the server, and a warning if recurring work would outlive the keys.
    pub(super) fn use_identity(&mut self, inputs: &Inputs<'_>, location: &Location) -> Result<(), Refusal> {
        require_usable(inputs.request, location)?;
        let end = &location.end;
        self.note_server(&end.uri, &end.options, &end.identity());
        let is_recurring = inputs.sync.is_none_or(|spec| spec.follow.is_some() || !spec.common.schedule.is_empty());
        let is_recurring = inputs.request.repository.as_ref().map_or(is_recurring, |given| given.command.is_lasting());
        if is_recurring && end.has_expiring_keys() {
            self.warnings.push(format!(
                "the keys for {} are temporary, and copying stops when they expire: repeat this command with new keys \
                 before then, or use a profile that renews them",
                end.uri
            ));
        }
        Ok(())
    }

    /// Warns if a rule, a follower or a schedule also syncs to the copy at `uri` with other flags. The warning is given
    /// only if this command forbids deletions, or is itself recurring.
    pub(super) fn warn_of_other_work(&mut self, inputs: &Inputs<'_>, work: Option<OtherWork<'_>>, uri: &Uri) {
        let Some((spec, work)) = inputs.sync.zip(work.filter(|work| work.is_standing())) else { return };
        let is_recurring = spec.follow.is_some() || !spec.common.schedule.is_empty();
        match work {
            OtherWork::Rule(name) if spec.no_delete || is_recurring => {
                self.warnings.push(format!("rule {name} also syncs to {uri}, without the flags of this command"));
            }
            OtherWork::Operation(other) => {
                let mut spec = spec.clone();
                spec.no_delete |= inputs.is_upload();
                let has_other_flags = !have_same_flags(&spec, &other.spec);
                let starts_rival_sync = is_recurring && has_other_flags && !inputs.request.dry_run;
                let other_deletes_anyway = spec.no_delete && !other.spec.no_delete;
                if starts_rival_sync || other_deletes_anyway {
                    let name = &other.metadata.name;
                    let cancel = inputs.command(&format!("op cancel {name}"));
                    self.warnings.push(format!(
                        "operation {name} also syncs to {uri}, without the flags of this command; {cancel} stops it"
                    ));
                }
            }
            OtherWork::Rule(_) => {}
        }
    }

    /// Adds a note that the object `what` has been registered, or would be in a dry run.
    pub(super) fn note_registered(&mut self, inputs: &Inputs<'_>, what: &str) {
        let verb = if inputs.request.dry_run { "would register" } else { "registered" };
        self.note(Topic::Registration, format!("{verb} {what}"));
    }

    /// Returns the notes that are hidden unless the user asks for them. If the command registers an object, those are
    /// the notes on registrations. Otherwise they are the notes on servers.
    pub fn minor_notes(&self) -> Vec<String> {
        let is_repeat = self.notes.iter().all(|(topic, _)| *topic != Topic::Registration);
        let minor = if is_repeat { Topic::Server } else { Topic::Registration };
        self.notes.iter().filter(|(topic, _)| *topic == minor).map(|(_, text)| text.clone()).collect()
    }

    /// Adds a note that `object` has been given a new `what`, or would be in a dry run.
    pub(super) fn note_changed(&mut self, inputs: &Inputs<'_>, object: &str, what: &str) {
        let verb = if inputs.request.dry_run { "would give" } else { "gave" };
        self.note(Topic::Effect, format!("{verb} {object} the new {what}"));
    }
}
