//! One order at a CA, from its beginning to the certificate.

use std::path::Path;
use std::time::Duration;

use instant_acme::{
    Account, AuthorizationStatus, ChallengeType, Error, Identifier, NewOrder, Order, OrderStatus,
    RetryPolicy,
};
use rcgen::{CertificateParams, DistinguishedName, KeyPair};

use super::dns_hook::TxtRecord;
use super::failed::{AcmeFailure, problem_message};
use super::issued::{Issued, identifier};
use super::nonce::with_fresh_nonce;
use tradewind_model::ledger::certificate::CA_UNAVAILABLE;

/// Begins an order for a name. If the CA supports it, the order names the certificate that it
/// replaces, which exempts it from the CA's rate limits.
pub(super) async fn begin(
    account: &Account,
    name: &str,
    profile: Option<&str>,
    previous: Option<&[u8]>,
) -> Result<Order, Error> {
    let identifiers = [Identifier::Dns(name.to_owned())];
    let new = || {
        let order = NewOrder::new(&identifiers);
        profile.into_iter().fold(order, NewOrder::profile)
    };

    if let Some(previous) = previous.and_then(identifier) {
        match with_fresh_nonce!(account.new_order(&new().replaces(previous.clone())).await) {
            // Fall back to a plain order. The CA does not support `replaces`, or considers the
            // certificate already replaced.
            Err(Error::Unsupported(_) | Error::Api(_) | Error::Other(_)) => {}
            result => return result,
        }
    }

    with_fresh_nonce!(account.new_order(&new()).await)
}

/// Resumes an order that another orchestrator began. Returns `None` for a finalised order, because
/// only that orchestrator had its private key.
pub(super) async fn resume(account: &Account, url: &str) -> Option<Order> {
    let mut order = with_fresh_nonce!(account.order(url.to_owned()).await).ok()?;
    let can_go_on = matches!(order.state().status, OrderStatus::Pending | OrderStatus::Ready);
    can_go_on.then_some(order)
}

/// How the challenge of an order is answered.
#[derive(Clone, Copy, Debug)]
pub(super) enum Solver<'a> {
    /// Nodes answer HTTP-01.
    Nodes,
    /// This program adds the TXT record for DNS-01.
    DnsHook(&'a Path),
}

/// Proves that the fleet may have a certificate for the name.
pub(super) async fn prove(
    order: &mut Order,
    name: &str,
    solver: Solver<'_>,
    fail: &impl Fn(&Error) -> AcmeFailure,
) -> Result<(), AcmeFailure> {
    let mut records = Vec::new();
    let status = match answer_challenges(order, name, solver, &mut records, fail).await {
        Ok(()) => Ok(with_fresh_nonce!(order.poll_ready(&POLL_POLICY).await)),
        Err(failed) => Err(failed),
    };
    for record in records {
        record.remove().await;
    }

    let error = match status? {
        Ok(OrderStatus::Ready) => return Ok(()),
        Ok(_) => None,
        Err(error) => Some(error),
    };

    // Prefer the error of the failed challenge, which is more detailed than that of the order.
    let why = refusal(order).await;
    Err(match (why, error) {
        (None, Some(error)) => fail(&error),
        (why, _) => {
            let why = why.unwrap_or_else(|| "the certificate order was rejected".to_owned());
            AcmeFailure::late(format!("the certificate authority returned an error: {why}"))
        }
    })
}

/// Publishes the response to each challenge, and asks the CA to validate it. For HTTP-01, nodes
/// already know the response.
async fn answer_challenges(
    order: &mut Order,
    name: &str,
    solver: Solver<'_>,
    records: &mut Vec<TxtRecord>,
    fail: &impl Fn(&Error) -> AcmeFailure,
) -> Result<(), AcmeFailure> {
    let kind = match solver {
        Solver::Nodes => ChallengeType::Http01,
        Solver::DnsHook(_) => ChallengeType::Dns01,
    };
    with_fresh_nonce!(fetch_authorizations(order).await).map_err(|error| fail(&error))?;

    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization.map_err(|error| fail(&error))?;
        if authorization.status == AuthorizationStatus::Valid {
            continue;
        }

        let Some(mut challenge) = authorization.challenge(kind.clone()) else {
            return Err(AcmeFailure::late(format!(
                "the certificate authority did not offer a {kind:?} challenge"
            )));
        };

        if let Solver::DnsHook(hook) = solver {
            let value = challenge.key_authorization().dns_value();
            records.push(TxtRecord::add(hook, name, value).await?);
        }
        with_fresh_nonce!(challenge.set_ready().await).map_err(|error| fail(&error))?;
    }

    Ok(())
}

/// Fetches the authorizations of an order, so that `order` caches them.
async fn fetch_authorizations(order: &mut Order) -> Result<(), Error> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        authorization?;
    }
    Ok(())
}

/// Returns the CA's error message for the first failed challenge of an order.
async fn refusal(order: &mut Order) -> Option<String> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization.ok()?;
        with_fresh_nonce!(authorization.refresh().await.map(drop)).ok()?;
        let mut errors = authorization.challenges.iter().filter_map(|it| it.error.as_ref());
        if let Some(problem) = errors.next() {
            return Some(problem_message(problem));
        }
    }
    None
}

/// Finalises a ready order with a new private key, and downloads the certificate.
pub(super) async fn finish(
    order: &mut Order,
    name: &str,
    fail: &impl Fn(&Error) -> AcmeFailure,
) -> Result<Issued, AcmeFailure> {
    let made = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).and_then(|key| {
        let mut parameters = CertificateParams::new(vec![name.to_owned()])?;
        parameters.distinguished_name = DistinguishedName::new();
        Ok((parameters.serialize_request(&key)?, key))
    });
    let (request, key) = made.map_err(|error| AcmeFailure::late(error.to_string()))?;

    with_fresh_nonce!(order.finalize_csr(request.der()).await).map_err(|error| fail(&error))?;
    let text = with_fresh_nonce!(fetch_certificate(order).await).map_err(|error| fail(&error))?;

    let issued = Issued::read(&text, key.serialize_der());
    issued.map_err(|why| AcmeFailure::late(format!("{CA_UNAVAILABLE}: {why}")))
}

/// Downloads the certificate of a finalised order. Waits if the CA has not issued it yet.
async fn fetch_certificate(order: &mut Order) -> Result<String, Error> {
    if order.state().status == OrderStatus::Valid
        && let Some(text) = order.certificate().await?
    {
        return Ok(text);
    }
    order.poll_certificate(&POLL_POLICY).await
}

/// How often and for how long the CA is polled at each step of an order.
const POLL_POLICY: RetryPolicy = RetryPolicy::new()
    .initial_delay(Duration::from_millis(250))
    .backoff(1.5)
    .timeout(Duration::from_mins(2));
