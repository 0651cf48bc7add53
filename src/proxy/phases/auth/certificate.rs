//! Authentication with a client certificate (mutual TLS).

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use data_encoding::HEXLOWER;
use http::header::HeaderValue;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use rustls::pki_types::{CertificateDer, UnixTime};
use tradewind_platform::auth_failure::AuthFailure;
use tradewind_platform::tls::client_certificates::{self, Verified};
use tradewind_platform::tls::fingerprints;
use tradewind_rules::filters::{CertificateAuth, CertificateField};

use super::identity::Identity;
use crate::exchange::Exchange;
use crate::exchange::client_chain::Decision;
use crate::transport::failure::RequestFailure;

/// For how many seconds a refusal is remembered. It is short because the certificate may become
/// valid later.
const REFUSAL_SECONDS: u64 = 1;
/// The characters to percent-encode: all but the unreserved ones of RFC 3986.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// The length of a line of PEM (RFC 7468, section 2).
const PEM_LINE_LENGTH: usize = 64;

/// Verifies the certificate of the connection, and returns the fields that the rule copies.
pub(super) fn check(
    settings: &Arc<CertificateAuth>,
    exchange: &Exchange,
) -> Result<Identity, RequestFailure> {
    let client = &exchange.client;
    let now = UnixTime::now();

    // Decide on the certificate, unless the client needs a new handshake to present the right one.
    let decision = match client.chain() {
        Some(chain) => {
            let decision = chain.decision(settings, now.as_secs(), |it| decide(settings, it, now));
            let may_have_another =
                chain.certificates.is_empty() || decision == Err(AuthFailure::UnknownCa);
            if may_have_another && was_asked_for_other_authorities(exchange) {
                Err(AuthFailure::CertificateNotRequested)
            } else {
                decision
            }
        }
        // Decide without a certificate if a new connection would not ask for one either, as for a
        // client that sends no server name (SNI).
        None if !client.is_secured() || settings.is_optional && client.server_name().is_none() => {
            decide(settings, &[], now).0
        }
        None => Err(AuthFailure::CertificateNotRequested),
    };

    // Record the reason for a refusal.
    decision.map_err(|reason| {
        exchange.recorder.auth_failed(reason);
        match reason {
            AuthFailure::CertificateNotRequested => RequestFailure::CertificateNotRequested,
            _ => RequestFailure::CertificateRefused,
        }
    })
}

/// Whether the connection was opened for another host that trusts different CAs. The handshake has
/// then asked the client for a certificate from the wrong CAs.
fn was_asked_for_other_authorities(exchange: &Exchange) -> bool {
    let host = exchange.url().authority.host;
    let names = |host| {
        exchange.worker.routes.load().client_authority_names(exchange.client.port, Some(host))
    };
    exchange.client.server_name().is_some_and(|name| name != host && names(name) != names(&host))
}

/// Accepts or refuses a certificate chain. Also returns the last second in which that decision is
/// valid.
pub(super) fn decide(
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

/// Checks that a verified certificate is not revoked, and has the required names.
fn identify(settings: &CertificateAuth, verified: &Verified<'_>, der: &[u8]) -> Decision {
    let Verified { certificate, other_names, .. } = verified;
    if is_revoked(settings, certificate.serial(), der) {
        return Err(AuthFailure::CertificateRevoked);
    }

    let stated = certificate.common_names();
    let is_common_name =
        |name: &&String| stated.contains(&name.as_str()) && other_names.contains(name);
    let common_name = match &settings.common_names[..] {
        [] => None,
        names => Some(names.iter().find(is_common_name).ok_or(AuthFailure::WrongName)?),
    };

    let dns = certificate.dns_names();
    let has = |name: &&String| {
        dns.iter().any(|own| own.eq_ignore_ascii_case(name)) || other_names.contains(name)
    };
    let name = match &settings.names[..] {
        [] => common_name.or(dns.first()).or(other_names.first()).map(String::as_str),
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

fn is_revoked(settings: &CertificateAuth, serial: &[u8], der: &[u8]) -> bool {
    let serial = HEXLOWER.encode(serial);
    let is_own = |listed: &String| listed.trim_start_matches('0') == serial.trim_start_matches('0');
    let listed = &settings.revoked_fingerprints;
    settings.revoked_serials.iter().any(is_own)
        || !listed.is_empty() && fingerprints::of(der).iter().any(|own| listed.contains(own))
}

fn headers(
    settings: &CertificateAuth,
    value_of: impl Fn(CertificateField) -> Option<String>,
) -> Identity {
    let value = |field| HeaderValue::from_bytes(value_of(field)?.as_bytes()).ok();
    settings.copied.iter().filter_map(|(it, header)| Some((header.clone(), value(*it)?))).collect()
}

fn pem(der: &[u8]) -> String {
    let lines = der.chunks(PEM_LINE_LENGTH / 4 * 3).map(|line| STANDARD.encode(line) + "\n");
    format!("-----BEGIN CERTIFICATE-----\n{}-----END CERTIFICATE-----\n", String::from_iter(lines))
}
