//! Authentication with a client certificate (mutual TLS).

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::HeaderValue;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use rustls::pki_types::{CertificateDer, UnixTime};
use tradewind_platform::auth_failure::AuthFailure;
use tradewind_platform::tls::client_certificates::{self, Verified};
use tradewind_rules::filters::{CertificateAuth, CertificateField};

use super::identity::Identity;
use crate::exchange::Exchange;
use crate::exchange::client_chain::Decision;
use crate::transport::failure::Failure;

/// For how many seconds a refusal is remembered. A certificate may become valid later.
const REFUSAL_SECONDS: u64 = 1;
/// All but the unreserved characters of RFC 3986.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// The length of a line of PEM (RFC 7468, section 2).
const PEM_LINE: usize = 64;

/// Verifies the certificate of the connection, and returns the fields that the rule copies.
pub(super) fn check(
    settings: &Arc<CertificateAuth>,
    exchange: &Exchange,
) -> Result<Identity, Failure> {
    let (client, now) = (&exchange.client, UnixTime::now());
    let decision = match client.chain() {
        Some(chain) => chain.decision(settings, now.as_secs(), |it| decide(settings, it, now)),
        // Another connection would not help a client that requests no name.
        None if !client.is_secured() || settings.is_optional && client.server_name().is_none() => {
            decide(settings, &[], now).0
        }
        None => Err(AuthFailure::CertificateNotRequested),
    };
    decision.map_err(|reason| {
        exchange.recorder.auth_failed(reason);
        match reason {
            AuthFailure::CertificateNotRequested => Failure::CertificateNotRequested,
            _ => Failure::CertificateRefused,
        }
    })
}

/// The decision, and the last second for which it holds.
fn decide(
    settings: &CertificateAuth,
    chain: &[CertificateDer<'_>],
    now: UnixTime,
) -> (Decision, u64) {
    if chain.is_empty() && settings.is_optional {
        let none = |field| (field == CertificateField::Verified).then(|| "NONE".to_owned());
        return (Ok(headers(settings, none)), u64::MAX);
    }
    let verified = client_certificates::verify(chain, &settings.authorities, now);
    match verified.and_then(|it| Ok((identify(settings, &it, &chain[0])?, it.until))) {
        Ok((identity, until)) => (Ok(identity), until),
        Err(reason) => (Err(reason), now.as_secs() + REFUSAL_SECONDS),
    }
}

/// Checks the names of a verified certificate.
fn identify(settings: &CertificateAuth, verified: &Verified<'_>, der: &[u8]) -> Decision {
    let Verified { certificate, other_names, .. } = verified;
    let dns = certificate.dns_names();
    let has = |name: &&String| {
        dns.iter().any(|own| own.eq_ignore_ascii_case(name)) || other_names.contains(name)
    };
    let name = match &settings.names[..] {
        [] => dns.first().or(other_names.first()).map(String::as_str),
        names => Some(names.iter().find(has).ok_or(AuthFailure::WrongName)?.as_str()),
    };
    Ok(headers(settings, |field| match field {
        CertificateField::Name => name.map(str::to_owned),
        CertificateField::Subject => Some(certificate.subject()),
        CertificateField::Issuer => Some(certificate.issuer()),
        CertificateField::Pem => Some(utf8_percent_encode(&pem(der), ENCODED).collect()),
        CertificateField::Verified => Some("SUCCESS".to_owned()),
    }))
}

fn headers(
    settings: &CertificateAuth,
    value_of: impl Fn(CertificateField) -> Option<String>,
) -> Identity {
    let value = |field| HeaderValue::try_from(value_of(field)?).ok();
    settings.copied.iter().filter_map(|(it, header)| Some((header.clone(), value(*it)?))).collect()
}

fn pem(der: &[u8]) -> String {
    let lines = der.chunks(PEM_LINE / 4 * 3).map(|line| STANDARD.encode(line) + "\n");
    format!("-----BEGIN CERTIFICATE-----\n{}-----END CERTIFICATE-----\n", String::from_iter(lines))
}
