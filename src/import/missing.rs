//! What other proxies can do and rules can't say: the reason, and what to do instead.
//!
//! The one place to change when a feature arrives. Translators ask here by feature, so that files,
//! labels and annotations get the same advice.

/// A setting that became no part of a rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Note {
    /// Which setting, and why.
    pub what: String,
    /// What to do.
    pub instead: String,
    /// Without it the rule would let in whom it should not: it refuses everybody until it is
    /// edited.
    pub closes: bool,
    /// It says how to set up something beside the rules, such as certificates. Requests are routed and
    /// protected as before, so the route still counts as whole.
    pub is_advice: bool,
    /// Something that it needs does not exist or cannot be used, such as a Service.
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

    /// For a setting that is a matter of the fleet's setup, and not of its rules.
    pub(super) fn advice(what: impl Into<String>, instead: impl Into<String>) -> Note {
        Note { is_advice: true, ..Note::new(what, instead) }
    }

    /// For a reference to something that does not exist or cannot be used.
    pub fn fault(what: impl Into<String>, instead: impl Into<String>) -> Note {
        Note { is_fault: true, ..Note::new(what, instead) }
    }

    /// For a setting that is neither translated nor known to be harmless.
    pub(super) fn unknown(setting: &str) -> Note {
        let instead = "check what it does, and write that as a filter if the route needs it";
        Note::closing(
            format!("{setting}: this setting is not known, and may protect the route"),
            instead,
        )
    }

    /// What messages about this note begin with.
    pub fn heading(&self) -> &'static str {
        if self.is_advice { "set up" } else { "not taken over" }
    }

    /// For a setting that protects.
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

    /// Why it is not expressed, what to do instead, and whether it protects.
    fn texts(self) -> (&'static str, &'static str, bool) {
        match self {
            Missing::ClientShare => (
                "rules do not limit how much of a target one client has at a time",
                "the filter rateLimit, and limits.maxInFlight for all clients together",
                false,
            ),
            Missing::Digest => (
                "rules ask for passwords with Basic only",
                "the filter basicAuth, with lines from: tradewind password NAME",
                true,
            ),
            Missing::LoginService => (
                "the auth service needs a rule of its own",
                "the filter forwardAuth: docs/reference/filters.md#forwardauth",
                true,
            ),
            Missing::ClientCertificate => (
                "nodes pass on only certificates that they verify, and in other headers",
                "the filter clientCertificate: docs/reference/filters.md#clientcertificate",
                true,
            ),
            Missing::ErrorService => (
                "error pages come from the rule, not from a service",
                "write them into a filter: errors: { pages: [{ statuses, html }] }",
                false,
            ),
            Missing::Plugin => (
                "there are no plugins",
                "see whether filters with `when` do it; a service as target can do the rest",
                true,
            ),
            Missing::GrpcWeb => (
                "gRPC-Web is not translated",
                "put a gRPC-Web proxy such as Envoy in front as target",
                false,
            ),
            Missing::Snippet => (
                "lines of nginx's configuration are not translated",
                "write what they do as filters: docs/guides/migrating.md#terms-of-other-proxies",
                true,
            ),
            Missing::Tcp => (
                "TCP is translated only at a mapped port, by server name and client address",
                "see docs/guides/ports.md#from-traefik-and-kubernetes",
                false,
            ),
            Missing::Udp => ("nodes do not forward UDP", "keep another proxy for it", false),
        }
    }
}
