//! The settings with which this orchestrator orders certificates for the fleet.

use std::path::PathBuf;
use std::time::Duration;

use tradewind_platform::http_client::dialer::HttpDialer;

/// How certificates are ordered (ACME, RFC 8555).
#[derive(Clone)]
pub struct AcmeSettings {
    /// The URL of the CA's directory.
    pub directory: String,
    /// The email addresses that the CA receives as contacts of the account.
    pub contacts: Vec<String>,
    /// A PEM file with the CAs that verify the directory's TLS certificate. `None` selects the
    /// public CAs.
    pub authorities: Option<PathBuf>,
    /// The key id and the key for external account binding. The binding links the fleet's ACME
    /// account to the operator's customer account at the CA.
    pub external_account: Option<(String, Vec<u8>)>,
    /// The ACME profile, which selects one of the kinds of certificate that the CA offers.
    pub profile: Option<String>,
    /// A program that publishes the TXT records of DNS-01 challenges, which wildcards require.
    pub dns_hook: Option<PathBuf>,
    /// Whether certificates are ordered for the hosts of rules, too.
    pub from_rules: bool,
    /// The URL of an application that decides whether a name may get a certificate on demand.
    pub ask: Option<String>,
    /// Connects to the application at `ask`.
    pub ask_dialer: HttpDialer,
    /// Whether to check that a name points to the fleet before its first certificate is ordered.
    pub rehearses: bool,
    /// The port to which CAs send HTTP-01 challenges.
    pub http_port: u16,
    pub pace: AcmePace,
}

/// The timeouts and intervals of certificate orders. Tests use shorter values.
#[derive(Clone, Copy, Debug)]
pub struct AcmePace {
    /// How long an order prevents other orchestrators from ordering for the same name.
    pub(crate) order: Duration,
    /// The delay after the first failed order. It grows with further failures.
    pub(crate) retry: Duration,
    /// The interval of periodic checks, such as whether a name points to the fleet yet.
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
            ask_dialer: HttpDialer::default(),
            rehearses: true,
            http_port: 80,
            pace: AcmePace::default(),
        }
    }
}

impl Default for AcmePace {
    fn default() -> AcmePace {
        AcmePace {
            order: Duration::from_mins(10),
            retry: Duration::from_mins(1),
            look: Duration::from_secs(30),
        }
    }
}

impl std::fmt::Debug for AcmeSettings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "AcmeSettings({})", self.directory)
    }
}
