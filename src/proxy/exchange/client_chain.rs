//! The certificates that a client has sent in its handshake, and what filters have decided about them.

use std::cell::RefCell;
use std::sync::{Arc, Weak};

use http::header::{HeaderName, HeaderValue};
use rustls::pki_types::CertificateDer;
use tradewind_platform::auth_failure::AuthFailure;
use tradewind_rules::filters::CertificateAuth;

/// How many decisions about its certificate a connection caches. One is not enough, because a
/// connection from a CDN carries requests for many rules.
const DECISIONS_MAX: usize = 16;

/// A filter's verdict on a client certificate: the headers for the target, or the reason for a
/// refusal.
pub(crate) type Decision = Result<Vec<(HeaderName, HeaderValue)>, AuthFailure>;

/// The certificate chain of a client that was asked for one, with cached decisions about the chain.
pub(crate) struct ClientChain {
    /// The chain, beginning with the client's own certificate. Empty if the client sent none.
    pub(crate) certificates: Vec<CertificateDer<'static>>,
    /// The cached decisions, oldest first. Each has the filter's settings and the last second in
    /// which it is valid.
    decisions: RefCell<Vec<(Weak<CertificateAuth>, Decision, u64)>>,
}

impl ClientChain {
    pub(crate) fn new(certificates: &[CertificateDer<'static>]) -> ClientChain {
        ClientChain { certificates: certificates.to_vec(), decisions: RefCell::default() }
    }

    /// Returns a filter's cached decision, or calls `decide` for a new decision and its expiry. The
    /// cache is keyed by `settings`, so a changed filter applies from the next request on.
    pub(crate) fn decision(
        &self,
        settings: &Arc<CertificateAuth>,
        now: u64,
        decide: impl FnOnce(&[CertificateDer<'static>]) -> (Decision, u64),
    ) -> Decision {
        let mut decisions = self.decisions.borrow_mut();
        decisions.retain(|(_, _, until)| now <= *until);

        let known = decisions.iter().find(|(of, ..)| of.as_ptr() == Arc::as_ptr(settings));
        if let Some((_, decision, _)) = known {
            return decision.clone();
        }

        let (decision, until) = decide(&self.certificates);
        if decisions.len() == DECISIONS_MAX {
            drop(decisions.remove(0));
        }
        decisions.push((Arc::downgrade(settings), decision.clone(), until));
        decision
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_certificate_check_is_cached_per_config_until_expiry() {
        let settings = Arc::<CertificateAuth>::default;
        let (chain, one, other) = (ClientChain::new(&[]), settings(), settings());
        let refuse = |_: &[_]| (Err(AuthFailure::CertificateExpired), u64::MAX);
        assert!(chain.decision(&one, 10, |_| (Ok(Vec::new()), 20)).is_ok());
        assert!(chain.decision(&one, 20, refuse).is_ok());
        assert!(chain.decision(&other, 20, refuse).is_err());
        assert!(chain.decision(&one, 21, refuse).is_err());
        (0..100).for_each(|_| drop(chain.decision(&settings(), 21, refuse)));
        assert_eq!(chain.decisions.borrow().len(), DECISIONS_MAX);
    }
}
