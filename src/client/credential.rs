//! The token that a command sends to a server.
//!
//! A token from a flag is sent to the server that the command names. A personal token from a login
//! is only sent to a server that has proved its membership of the token's cluster. A shared cluster
//! token allows no such proof, so it is only sent to the hosts of the current cluster's
//! orchestrators.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use http::Uri;
use tokio::net::TcpStream;
use tradewind_control::connect::connector::Connector;
use tradewind_identity::grant::{Grant, cluster_key_of};
use tradewind_identity::stream;
use tradewind_identity::tls::ControlTls;
use tradewind_model::network::without_brackets;

use super::clusters::Clusters;
use super::failure::CommandFailure;
use super::{local_data, token};

/// The tokens that a command may use.
#[derive(Clone, Debug)]
pub enum CommandCredential {
    /// An explicit token, which is sent to any server that the command names.
    Named(Option<String>),
    /// The tokens of logins, each of which is only sent to its own cluster.
    Logins { personal: Vec<String>, shared: Option<ClusterToken> },
}

/// The token that a whole cluster shares, and the hosts that may get it.
#[derive(Clone, Debug)]
pub struct ClusterToken {
    token: String,
    hosts: Vec<String>,
}

impl CommandCredential {
    pub fn read(file: &Path) -> Result<CommandCredential, CommandFailure> {
        token::read(Some(file)).map(CommandCredential::Named)
    }

    /// Collects this user's logins, and the operator token of an orchestrator on this machine.
    pub fn logins(clusters: &Clusters) -> Result<CommandCredential, CommandFailure> {
        let mut personal = clusters.tokens();
        personal.extend(local_operator()?);
        Ok(CommandCredential::Logins { personal, shared: ClusterToken::of_current(clusters) })
    }

    /// Returns the token to send to `url`. Among logins, selects the login for the server's
    /// cluster.
    pub async fn at(&self, url: &str) -> Result<Option<String>, CommandFailure> {
        match self {
            CommandCredential::Named(token) => Ok(token.clone()),
            CommandCredential::Logins { personal, shared } => {
                let proved = personal_token(personal, url).await?;
                Ok(proved.or_else(|| shared.as_ref()?.for_server(url)))
            }
        }
    }
}

impl ClusterToken {
    fn of_current(clusters: &Clusters) -> Option<ClusterToken> {
        let cluster = clusters.clusters.get(clusters.current.as_ref()?)?;
        // Ignore a token file that cannot be read, because the command may be for another cluster
        // and not need it.
        let in_file = || token::read(cluster.token_file.as_deref()).ok().flatten();
        let token = cluster.token.clone().or_else(in_file)?;
        let hosts = cluster.orchestrator.iter().filter_map(|url| host(url)).collect();
        cluster_key_of(&token).is_none().then_some(ClusterToken { token, hosts })
    }

    fn for_server(&self, url: &str) -> Option<String> {
        self.hosts.contains(&host(url)?).then(|| self.token.clone())
    }
}

/// The normalised host of a URL.
fn host(url: &str) -> Option<String> {
    let host = url.parse::<Uri>().ok()?.host()?.to_ascii_lowercase();
    Some(if host == "localhost" { "127.0.0.1".to_owned() } else { host })
}

/// Identifies the cluster of the server at `url` with a TLS handshake, and returns the token for
/// that cluster.
async fn personal_token(tokens: &[String], url: &str) -> Result<Option<String>, CommandFailure> {
    let known = tokens.iter().filter_map(|token| Some((token, Grant::parse(token)?)));
    let known: Vec<(&String, Grant)> = known.collect();
    let uri = url.parse::<Uri>().unwrap_or_default();
    if known.is_empty() || uri.scheme().is_none() {
        return Ok(None);
    }

    // Prepare TLS that trusts the cluster keys of all logins.
    let Some(host) = uri.host() else { return Ok(None) };
    let port = uri.port_u16().unwrap_or(80);
    let host = without_brackets(host);
    let Ok(tls) = ControlTls::new(known.iter().map(|(_, grant)| grant.key).collect(), None) else {
        return Ok(None);
    };

    let connecting = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect((host, port)));
    let stream = connecting.await.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()));
    let stream = stream.map_err(|error| {
        CommandFailure::failed(format!("failed to connect to {url}")).evidence(error.to_string())
    })?;

    // A successful handshake proves to which cluster the server belongs.
    let is_here = stream.peer_addr().is_ok_and(|at| at.ip().to_canonical().is_loopback());
    if let Ok((_, peer)) = stream::connect(stream, &tls).await {
        let is_its = |grant: &Grant| grant.identity.cluster == peer.identity.cluster;
        return Ok(known.iter().find(|(_, grant)| is_its(grant)).map(|(it, _)| (*it).clone()));
    }

    // The handshake has failed. Report that for a remote server at a login's address, which may be
    // an impostor. On loopback, it may just be another local cluster.
    let address = uri.authority().map_or("", |authority| authority.as_str());
    if !is_here && known.iter().any(|(_, grant)| grant.address == address) {
        let cause =
            format!("failed to verify that {url} belongs to the fleet you are logged in to");
        return Err(CommandFailure::failed(cause).next(
            "if a different fleet now runs at this address, log out of the old one with \
                `tradewind logout`",
        ));
    }

    Ok(None)
}

/// Reads the operator token that an orchestrator on this machine has created in its data directory.
pub fn local_operator() -> Result<Option<String>, CommandFailure> {
    let file = local_data::find(OPERATOR_TOKEN).map(|data| data.join(OPERATOR_TOKEN));
    token::read(file.as_deref())
}

/// Builds the connector for a command. With a personal token, it uses TLS, and accepts only servers
/// that the token's cluster has certified.
pub(crate) fn connector(token: Option<&str>) -> Connector {
    let key = token.and_then(cluster_key_of);
    let tls: Option<Arc<ControlTls>> = key.and_then(|key| ControlTls::new(vec![key], None).ok());
    Connector::new(None).with_tls(tls, false)
}

/// Returns the advice for a command that a server has refused, depending on the `token` that was
/// sent.
pub(crate) fn after_refusal(token: Option<&str>) -> &'static str {
    match token.map(Grant::parse) {
        None => GET_A_TOKEN,
        Some(Some(_)) => {
            "pass a different token with --token-file FILE; an operator can create one with \
             `tradewind token NAME`"
        }
        Some(None) => {
            "the server rejected the cluster token (saved login or --token-file); log in with a \
             valid token. To switch fleets, see `tradewind fleet list` and run `tradewind logout`"
        }
    }
}

pub const OPERATOR_TOKEN: &str = "operator.token";
/// The advice on how to get a first token.
pub const GET_A_TOKEN: &str = "run `tradewind login TOKEN` or pass --token-file FILE. You \
    can find a token in the orchestrator's --token-file, or in operator.token in its --data \
    directory. With docker-compose.yml, run `docker-compose exec orchestrator tradewind token \
    --show`";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_token_is_sent_only_to_orchestrator_hosts() {
        let mut clusters = Clusters::default();
        clusters.log_in_shared(None, vec!["http://10.0.0.1:7400".to_owned()], "the other token");
        clusters.log_in_shared(None, vec!["http://127.0.0.1:7400".to_owned()], "the token");
        let shared = ClusterToken::of_current(&clusters).unwrap();
        for url in ["http://127.0.0.1:7501", "http://LOCALHOST:7400/"] {
            assert_eq!(shared.for_server(url).as_deref(), Some("the token"), "{url}");
        }
        for url in ["http://10.0.0.1:7500", "http://127.0.0.1.example:7500", "http://127.0.0.1@a"] {
            assert_eq!(shared.for_server(url), None, "{url}");
        }
        clusters.current = None;
        assert!(ClusterToken::of_current(&clusters).is_none());
    }
}
