//! Where this orchestrator orders certificates for the fleet, and how.

use std::path::PathBuf;
use std::time::Duration;

use tradewind_platform::http_client::dialer::Dialer;

/// How certificates are ordered (ACME, RFC 8555).
#[derive(Clone)]
pub struct AcmeSettings {
    /// The URL of the CA's directory.
    pub directory: String,
    /// Mail addresses for the CA.
    pub contacts: Vec<String>,
    /// PEM file with the CAs of the directory's own certificate; none uses the public ones.
    pub authorities: Option<PathBuf>,
    /// An account that the operator has with the CA: its key id, and its key.
    pub external_account: Option<(String, Vec<u8>)>,
    /// The kind of certificate, of those that the CA offers.
    pub profile: Option<String>,
    /// A program that changes DNS, for wildcards.
    pub dns_hook: Option<PathBuf>,
    /// Whether certificates are ordered for the hosts of rules, too.
    pub from_rules: bool,
    /// An application that decides about names that clients want: a URL.
    pub ask: Option<String>,
    /// Connects to the application at `ask`.
    pub ask_dialer: Dialer,
    /// Whether a name is looked at before its first order.
    pub rehearses: bool,
    /// Where CAs send challenges.
    pub http_port: u16,
    pub pace: AcmePace,
}

/// How long things take; tests are faster.
#[derive(Clone, Copy, Debug)]
pub struct AcmePace {
    /// For how long an order keeps other orchestrators from ordering the same.
    pub(crate) order: Duration,
    /// After the first failure; longer after the next ones.
    pub(crate) retry: Duration,
    /// Between two looks at a name that does not lead here yet.
    pub(crate) look: Duration,
}

impl AcmeSettings {
    /// The default settings for the CA with this directory.
    pub fn at(directory: String) -> AcmeSettings {
        AcmeSettings {
            directory,
            contacts: Vec::new(),
            authorities: None,
            external_account: None,
            profile: None,
            dns_hook: None,
            from_rules: false,
            ask: None,
            ask_dialer: Dialer::default(),
            rehearses: true,
            http_port: 80,
            pace: AcmePace::default(),
        }
    }
}

impl Default for AcmePace {
    fn default() -> AcmePace {
        AcmePace {
            order: Duration::from_secs(600),
            retry: Duration::from_secs(60),
            look: Duration::from_secs(30),
        }
    }
}

impl std::fmt::Debug for AcmeSettings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "AcmeSettings({})", self.directory)
    }
}
