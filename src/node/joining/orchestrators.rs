//! Requests a certificate from several orchestrators, so that a dead or frozen one causes no delay.
//!
//! Connections to all orchestrators are opened at once. Requests are sent one at a time, because a
//! token for a named node works only once. They go out in the order in which the TLS handshakes
//! finish.
//!
//! Invariant: a token is sent only to a server that presents an orchestrator certificate of the
//! token's cluster.

use std::time::Duration;

use rcgen::{KeyPair, PublicKeyData};
use tokio::task::JoinSet;
use tradewind_control::connect::connector::Connector;
use tradewind_identity::name::Role;
use tradewind_identity::tls::CertifiedPeer;
use tradewind_model::ledger::key::PublicKey;

use super::current_token::CurrentToken;
use super::progress::JoinProgress;
use crate::joined::{Chain, Joined};
use crate::subscriber::joining::{CallError, IdentityClient};

/// The shortest and the longest pause before an orchestrator is tried again. The random pause spreads
/// the requests of many nodes when an orchestrator comes back.
const RETRY_PAUSE: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(2));

/// The URL of an orchestrator, and the connector for it.
pub(super) type Target = (String, Connector);

enum CertificateCall<'a> {
    Join(&'a CurrentToken),
    Renew { token: &'a str },
}

/// Returns a connector that accepts only orchestrators of this node's cluster.
pub(super) fn connector(joined: &Joined) -> Connector {
    Connector::new(None).with_tls(Some(joined.tls.clone()), false).requiring(is_orchestrator)
}

/// Returns the orchestrators from the flags, the token and the stored membership.
pub(super) fn configured(joined: &Joined) -> Vec<Target> {
    joined.orchestrators.iter().map(|url| (url.clone(), connector(joined))).collect()
}

/// Requests the first certificate for the key of a provisional membership.
///
/// With `progress`, this retries until the token is accepted or refused, and records the failures
/// there. Without it, each orchestrator is tried once.
pub(super) async fn join(
    joined: &Joined,
    token: &CurrentToken,
    progress: Option<&JoinProgress>,
) -> Result<Chain, CallError> {
    ask(
        joined,
        &configured(joined),
        CertificateCall::Join(token),
        joined.key_pair().der_bytes(),
        progress,
    )
    .await
}

/// Renews the certificate for a new key, and stores both. Tries each of `targets` once.
pub(super) async fn renew(
    joined: &Joined,
    targets: &[Target],
    token: &str,
    cluster_key: PublicKey,
) -> Result<(), CallError> {
    let pair = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
        .map_err(|error| CallError::Unavailable(error.to_string()))?;
    let chain =
        ask(joined, targets, CertificateCall::Renew { token }, pair.der_bytes(), None).await?;

    joined.certify(&pair, chain, cluster_key).map_err(CallError::Unavailable)?;
    tracing::info!("renewed this node's certificate");
    Ok(())
}

async fn ask(
    joined: &Joined,
    targets: &[Target],
    request: CertificateCall<'_>,
    public_key: &[u8],
    progress: Option<&JoinProgress>,
) -> Result<Chain, CallError> {
    let connect = |index: usize, pause: Duration| {
        let (url, connector) = targets[index].clone();
        let peer_port = joined.peer_port();
        async move {
            tokio::time::sleep(pause).await;
            (index, IdentityClient::connect(&url, connector, peer_port).await)
        }
    };

    // Connect to all orchestrators at once.
    let mut connecting: JoinSet<_> =
        (0..targets.len()).map(|index| connect(index, Duration::ZERO)).collect();
    let mut failures: Vec<Option<CallError>> = vec![None; targets.len()];

    // Ask them one at a time, until one issues or refuses the certificate.
    while let Some(Ok((index, connected))) = connecting.join_next().await {
        let answer = match connected {
            Ok(client) => request.send(client, public_key).await,
            Err(error) => Err(error),
        };
        match answer {
            Ok(_) | Err(CallError::Refused(_) | CallError::Revoked(_)) => return answer,
            Err(error) => failures[index] = Some(error),
        }

        // Give up if all are incompatible. Otherwise retry this one, if the caller wants retries.
        if failures.iter().all(|failure| matches!(failure, Some(CallError::Incompatible(_)))) {
            return Err(CallError::Incompatible(summary(targets, &failures)));
        }
        if let Some(progress) = progress {
            progress.at_orchestrators(summary(targets, &failures));
            connecting.spawn(connect(index, rand::random_range(RETRY_PAUSE.0..RETRY_PAUSE.1)));
        }
    }

    Err(CallError::Unavailable(summary(targets, &failures)))
}

impl CertificateCall<'_> {
    async fn send(&self, client: IdentityClient, public_key: &[u8]) -> Result<Chain, CallError> {
        match self {
            CertificateCall::Join(token) => {
                let token = token.read();
                client.join(&token.text, token.group().is_some(), public_key).await
            }
            CertificateCall::Renew { token } => client.renew(token, public_key).await,
        }
    }
}

fn summary(targets: &[Target], failures: &[Option<CallError>]) -> String {
    let line = |((url, _), failure): (&Target, &Option<CallError>)| match failure {
        Some(failure) => format!("{url}: {failure}"),
        None => format!("{url}: no response yet"),
    };
    targets.iter().zip(failures).map(line).collect::<Vec<_>>().join("; ")
}

fn is_orchestrator(server: &CertifiedPeer) -> Result<(), &'static str> {
    if server.identity.role == Role::Orchestrator {
        return Ok(());
    }
    Err("the server is a proxy node, not an orchestrator")
}
