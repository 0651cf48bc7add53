//! The TLS settings of routers and entry points, and the TLS options that they name.

use super::configuration::{Configuration, DEFAULT_OPTIONS};
use super::settings::Settings;
use crate::missing::{Missing, Note};

/// Options that choose protocols and ciphers, and say nothing about who the client is.
const HARMLESS_OPTIONS: [&str; 8] = [
    "minVersion",
    "maxVersion",
    "cipherSuites",
    "curvePreferences",
    "sniStrict",
    "alpnProtocols",
    "disableSessionTickets",
    "preferServerCipherSuites",
];

/// `tls` of a router or of an entry point.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Tls {
    /// The name of its TLS options, unless they are the default ones.
    pub(super) options: Option<String>,
    pub(super) has_resolver: bool,
}

impl Tls {
    pub(super) fn read(mut settings: Settings, place: &str, notes: &mut Vec<Note>) -> Tls {
        let tls = Tls {
            options: settings.text("options").filter(|name| name != DEFAULT_OPTIONS),
            has_resolver: settings.text("certResolver").is_some(),
        };
        settings.ignore(&["domains"]);
        notes.extend(settings.unknown(place));
        tls
    }
}

/// The notes for a router of `provider` with these TLS options, or else with the default ones.
pub(super) fn option_notes(
    name: Option<&str>,
    provider: &str,
    configuration: &Configuration,
) -> Vec<Note> {
    let options = &configuration.tls_options;
    let found = match name {
        Some(name) => options.find("tls.options", name, provider),
        None if options.has(DEFAULT_OPTIONS, "") => {
            options.find("tls.options", DEFAULT_OPTIONS, "")
        }
        None => return Vec::new(),
    };
    let mut settings = match found {
        Ok(part) => Settings::of(part.settings.clone()),
        Err(note) => return vec![note],
    };
    let place = format!("tls.options {}", name.unwrap_or(DEFAULT_OPTIONS));
    let mut notes = Vec::new();
    if let Some(client_auth) = settings.section("clientAuth") {
        notes.extend(client_certificates(client_auth, &format!("{place}, clientAuth")));
    }
    if HARMLESS_OPTIONS.map(|key| settings.is_set(key)).contains(&true) {
        let what = format!("{place}: nodes choose versions and ciphers of TLS themselves");
        notes.push(Note::advice(what, "see docs/guides/https.md"));
    }
    notes.extend(settings.unknown(&place));
    notes
}

fn client_certificates(mut settings: Settings, place: &str) -> Vec<Note> {
    let has_authorities = settings.is_set("caFiles");
    let kind = settings.text("clientAuthType");
    let mut notes = settings.unknown(place);
    let note = Missing::ClientCertificate.note(place);
    match kind.as_deref() {
        // Traefik requires a certificate if only `caFiles` is set.
        None if !has_authorities => {}
        Some("NoClientCert") => {}
        Some("RequestClientCert" | "VerifyClientCertIfGiven") => {
            notes.push(Note { closes: false, ..note });
        }
        _ => notes.push(note),
    }
    notes
}
