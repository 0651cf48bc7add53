//! Notes about features of other proxies that rules cannot express, each with a reason and a
//! workaround.
//!
//! This is the only place to change when a feature is added. Translators look notes up by feature,
//! so that files, labels and annotations get the same advice.

/// A message to the user about a setting that was not translated.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Note {
    /// The setting, and why it was not translated.
    pub what: String,
    /// What the user can do instead.
    pub instead: String,
    /// Whether the setting may protect the route. If so, the rule refuses all requests until it is
    /// edited.
    pub closes: bool,
    /// Whether the note only explains how to set up something outside the rules, such as
    /// certificates. Routing and protection are unchanged, so the route is still considered fully
    /// translated.
    pub is_advice: bool,
    /// Whether something that the route needs, such as a Service, is missing or unusable.
    pub is_fault: bool,
}

impl Note {
    pub fn new(what: impl Into<String>, instead: impl Into<String>) -> Note {
        Note {
            what: what.into(),
            instead: instead.into(),
            closes: false,
            is_advice: false,
            is_fault: false,
        }
    }

    /// Creates a note about a setting that belongs to the fleet's setup rather than to its rules.
    pub(super) fn advice(what: impl Into<String>, instead: impl Into<String>) -> Note {
        Note { is_advice: true, ..Note::new(what, instead) }
    }

    /// Creates a note about a reference to something that is missing or unusable.
    pub fn fault(what: impl Into<String>, instead: impl Into<String>) -> Note {
        Note { is_fault: true, ..Note::new(what, instead) }
    }

    /// Creates a note that closes the route, for a setting that is neither translated nor known to
    /// be harmless.
    pub(super) fn unknown(setting: &str) -> Note {
        let instead =
            "check what the setting does, and add an equivalent filter if the route needs it";
        Note::closing(
            format!("{setting}: unknown setting that may restrict access to the route"),
            instead,
        )
    }

    /// The words with which a message about this note begins.
    pub fn heading(&self) -> &'static str {
        if self.is_advice { "set up" } else { "not taken over" }
    }

    /// Creates a note that closes the route, for a setting that may protect it.
    pub(super) fn closing(what: impl Into<String>, instead: impl Into<String>) -> Note {
        Note { closes: true, ..Note::new(what, instead) }
    }
}

/// A feature that rules lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Missing {
    ClientShare,
    Digest,
    LoginService,
    ClientCertificate,
    ErrorService,
    Plugin,
    GrpcWeb,
    Snippet,
    Tcp,
    Udp,
}

impl Missing {
    /// The note for a setting that needs this feature.
    pub(super) fn note(self, setting: &str) -> Note {
        let (why, instead, closes) = self.texts();
        Note { closes, ..Note::new(format!("{setting}: {why}"), instead) }
    }

    /// Returns the reason, the workaround, and whether the route must be closed.
    fn texts(self) -> (&'static str, &'static str, bool) {
        match self {
            Missing::ClientShare => (
                "per-client concurrency limits are not supported",
                "use the rateLimit filter, and limits.maxInFlight for a limit across all clients",
                false,
            ),
            Missing::Digest => (
                "Basic is the only supported password authentication scheme",
                "use the basicAuth filter, and generate its entries with `tradewind password NAME`",
                true,
            ),
            Missing::LoginService => (
                "the auth service requires its own rule",
                "use the forwardAuth filter; see docs/reference/filters.md#forwardauth",
                true,
            ),
            Missing::ClientCertificate => (
                "client certificates are forwarded only after verification, and under different \
                 header names",
                "use the clientCertificate filter; see docs/reference/filters.md#clientcertificate",
                true,
            ),
            Missing::ErrorService => (
                "serving error pages from a service is not supported",
                "define the error pages in a filter: `errors: { pages: [{ statuses, html }] }`",
                false,
            ),
            Missing::Plugin => (
                "plugins are not supported",
                "use filters with `when` conditions where possible, and move any remaining \
                 logic to a target service",
                true,
            ),
            Missing::GrpcWeb => (
                "gRPC-Web is not translated",
                "use a gRPC-Web proxy such as Envoy as the target",
                false,
            ),
            Missing::Snippet => (
                "nginx configuration snippets are not translated",
                "replace the snippets with equivalent filters; see \
                 docs/guides/migrating.md#terms-of-other-proxies",
                true,
            ),
            Missing::Tcp => (
                "TCP routes require a mapped port, and can only match on SNI and client address",
                "see docs/guides/ports.md#from-traefik-and-kubernetes",
                false,
            ),
            Missing::Udp => {
                ("nodes do not forward UDP", "use a separate proxy for UDP traffic", false)
            }
        }
    }
}
