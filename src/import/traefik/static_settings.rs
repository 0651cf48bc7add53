//! Reads Traefik's static configuration: its entry points, and the settings that apply to all
//! routers.
//!
//! Providers are read together with the containers, and not here.

use std::collections::BTreeMap;

use serde_json::Value;

use super::settings::TraefikSettings;
use super::tls::TlsSection;
use crate::missing::Note;
use crate::translation::Translation;

/// Sections of the static configuration that affect neither routing nor protection. `experimental`
/// declares plugins, but a router that uses one is closed by its middleware.
const HARMLESS_SECTIONS: [&str; 14] = [
    "providers",
    "api",
    "log",
    "accessLog",
    "metrics",
    "tracing",
    "ping",
    "global",
    "experimental",
    "core",
    "spiffe",
    "ocsp",
    "pilot",
    "tcpServersTransport",
];

/// Settings of an entry point that concern only its connections.
const HARMLESS_IN_ENTRY_POINT: [&str; 6] =
    ["allowACMEByPass", "reusePort", "transport", "http2", "http3", "udp"];

/// The static configuration of all sources together.
#[derive(Debug, Default)]
pub(super) struct StaticSettings {
    /// The entry points by lower-case name, because environment variables do not preserve case.
    pub(super) entry_points: BTreeMap<String, EntryPoint>,
    /// The default `serversTransport` of services.
    pub(super) transport: Option<Value>,
    /// The value of `--configFile`.
    file: Option<String>,
    unknown: Vec<Note>,
}

/// A port of Traefik, with the settings that its routers inherit.
#[derive(Clone, Debug, Default)]
pub(super) struct EntryPoint {
    pub(super) source: String,
    pub(super) port: Option<u16>,
    pub(super) is_udp: bool,
    pub(super) is_default: bool,
    pub(super) disables_access_log: bool,
    /// Whether the entry point trusts the `X-Forwarded-Proto` of a proxy in front.
    pub(super) trusts_proxies: bool,
    /// The default TLS settings of the entry point's routers.
    pub(super) tls: Option<TlsSection>,
    pub(super) middlewares: Vec<String>,
    pub(super) redirection: Option<Redirection>,
    /// Notes that apply to every router at this entry point.
    pub(super) notes: Vec<Note>,
}

/// `http.redirections.entryPoint`, which Traefik turns into a router for all hosts.
#[derive(Clone, Debug)]
pub(super) struct Redirection {
    /// The name of an entry point, or a port such as `:8443`.
    pub(super) to: String,
    pub(super) scheme: String,
    pub(super) is_permanent: bool,
    /// The redirection's priority among routers. Without a priority, it comes before all routers.
    pub(super) priority: Option<i64>,
}

impl StaticSettings {
    pub(super) fn add(&mut self, mut settings: Value, source: &str, all: &mut Translation) {
        if let Some(entries) = settings.as_object_mut() {
            // Drop the keys that by convention only hold YAML anchors.
            entries.retain(|key, _| !key.starts_with("x-") && !key.starts_with('.'));
        }

        let mut settings = TraefikSettings::of(settings);
        for (name, value) in settings.entries("entryPoints") {
            let name = name.to_ascii_lowercase();
            let location = format!("entry point {name}");
            let entry_point = self.entry_points.entry(name).or_default();
            entry_point.source = format!("{location} of {source}");
            entry_point.read(TraefikSettings::of(value), &location, all);
        }

        if settings.is_set("certificatesResolvers") {
            let instead =
                "run `tradewind orchestrator --acme …`, then `tradewind certificate add HOST`";
            let what =
                "certificatesResolvers: certificates are obtained by the orchestrator through ACME";
            all.note(source, Note::advice(what, instead));
        }
        if settings.is_set("hostResolver") {
            let what = "hostResolver: rules match the request's host, not its CNAME";
            all.note(source, Note::new(what, "add the aliases to match.hosts"));
        }

        self.transport = settings.take("serversTransport").or(self.transport.take());
        self.file = settings.text("configFile").or(self.file.take());
        settings.ignore(&HARMLESS_SECTIONS);
        self.unknown.extend(settings.unknown(source));
    }

    /// The notes that close every router.
    pub(super) fn closing_notes(&self) -> Vec<Note> {
        let mut notes = self.unknown.clone();
        if let Some(file) = &self.file
            && self.entry_points.is_empty()
        {
            let what = format!(
                "configFile {file} was not imported, and its entry points may restrict access to \
                 the router"
            );
            notes.push(Note::closing(what, "import that file together with this one"));
        }
        notes
    }
}

impl EntryPoint {
    /// Merges settings into the entry point. If several sources define it, the protection from each
    /// of them applies.
    fn read(&mut self, mut settings: TraefikSettings, location: &str, all: &mut Translation) {
        if let Some(address) = settings.text("address") {
            let (address, protocol) = address.split_once('/').unwrap_or((&address, "tcp"));
            self.port = address.rsplit(':').next().and_then(|port| port.parse().ok());
            self.is_udp = protocol.eq_ignore_ascii_case("udp");
        }
        self.disables_access_log |= settings.access_logs() == Some(false);
        self.is_default |= settings.flag("asDefault");

        for key in ["forwardedHeaders", "proxyProtocol"] {
            let Some(mut proxies) = settings.section(key) else { continue };
            let has_networks = proxies.is_set("trustedIPs");
            if proxies.flag("insecure") || has_networks {
                self.trusts_proxies |= key == "forwardedHeaders";
                let what = format!("{key}: trusted proxies are configured with node flags");
                let instead = "see docs/guides/access-rules.md#client-addresses";
                all.note(&self.source, Note::advice(what, instead));
            }

            proxies.ignore(&["connection", "notAppendXForwardedFor", "addXForwardedSchemeHeaders"]);
            self.notes.extend(proxies.unknown(&format!("{location}, {key}")));
        }

        if let Some(http) = settings.section("http") {
            self.read_http(http, &format!("{location}, http"));
        }
        settings.ignore(&HARMLESS_IN_ENTRY_POINT);
        self.notes.extend(settings.unknown(location));
    }

    fn read_http(&mut self, mut http: TraefikSettings, location: &str) {
        for middleware in http.texts("middlewares") {
            if !self.middlewares.contains(&middleware) {
                self.middlewares.push(middleware);
            }
        }

        // Merge the TLS settings with those of an earlier source, whose options must not differ.
        if let Some(settings) = http.section("tls") {
            let mut tls = TlsSection::read(settings, &format!("{location}.tls"), &mut self.notes);
            let earlier = self.tls.take().and_then(|earlier| earlier.options);
            if earlier.is_some() && tls.options.is_some() && earlier != tls.options {
                let what = format!("{location}.tls.options is set twice with different values");
                self.notes
                    .push(Note::closing(what, "import only the configuration that Traefik uses"));
            }
            tls.options = tls.options.or(earlier);
            self.tls = Some(tls);
        }

        if let Some(mut redirections) = http.section("redirections") {
            let location = format!("{location}.redirections");
            if let Some(mut settings) = redirections.section("entryPoint") {
                self.redirection = Some(Redirection {
                    to: settings.text("to").unwrap_or_default().to_ascii_lowercase(),
                    scheme: settings.text("scheme").unwrap_or_else(|| "https".to_owned()),
                    is_permanent: settings.optional_flag("permanent").unwrap_or(true),
                    priority: settings.parsed("priority"),
                });
                self.notes.extend(settings.unknown(&location));
            }
            self.notes.extend(redirections.unknown(&location));
        }

        // Close the routers if Traefik blocks paths or headers that nodes let through.
        for (key, value) in http.pairs("encodedCharacters") {
            if !value.eq_ignore_ascii_case("true") {
                let what = format!(
                    "{location}.encodedCharacters, {key}: paths with these encoded characters \
                     are not blocked"
                );
                let instead = "block these paths with path.regex in an `access` filter";
                self.notes.push(Note::closing(what, instead));
            }
        }
        if http.text("underscoreHeadersStrategy").is_some_and(|strategy| strategy != "keep") {
            let what = format!(
                "{location}: underscoreHeadersStrategy is not supported, so headers with \
                 underscores are forwarded to targets"
            );
            let instead = "list the headers that the target trusts in requestHeaders.remove";
            self.notes.push(Note::closing(what, instead));
        }

        // These are safe to ignore. A rule's protection applies to every spelling of a path, and
        // nodes limit the size of headers themselves.
        http.ignore(&["sanitizePath", "encodeQuerySemicolons", "maxHeaderBytes"]);
        self.notes.extend(http.unknown(location));
    }
}
