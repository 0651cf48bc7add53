//! Finds out whether a name leads to the fleet, as a CA will: asks every address of the
//! name for a challenge.
//!
//! CAs allow few attempts that fail, and say less about the cause.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use http::header::USER_AGENT;
use http::{Request, StatusCode};
use tower::BoxError;

use super::failed::Failed;
use crate::http_client::client::{HttpClient, Options};
use crate::http_client::dialer::{Destination, Dialer};
use crate::proxy::phases::acme::{PATH, REHEARSAL};

/// Fails with the first address that is not a node's.
pub(super) async fn rehearse(name: &str, thumbprint: &str, port: u16) -> Result<(), Failed> {
    let found = tokio::net::lookup_host((name, port)).await;
    let addresses: BTreeSet<IpAddr> = match found {
        Ok(found) => found.map(|address| address.ip()).collect(),
        Err(error) => {
            let why =
                format!("{name} cannot be looked up ({error}): does it have an A or AAAA record?");
            return Err(Failed::early(why));
        }
    };
    if addresses.is_empty() {
        let why = format!("{name} has no address: add A or AAAA records with those of the nodes");
        return Err(Failed::early(why));
    }
    rehearse_at(name, thumbprint, port, addresses).await
}

/// Rehearses the challenge for a name at these addresses.
pub(super) async fn rehearse_at(
    name: &str,
    thumbprint: &str,
    port: u16,
    addresses: impl IntoIterator<Item = IpAddr>,
) -> Result<(), Failed> {
    for address in addresses.into_iter().take(ADDRESSES) {
        let token = format!("{REHEARSAL}{:032x}", rand::random::<u128>());
        let at = SocketAddr::new(address, port);
        let why = match ask(at, name, &token).await {
            Err(error) => format!("where port {port} does not answer ({error})"),
            Ok((_, text)) if text == format!("{token}.{thumbprint}").as_bytes() => continue,
            Ok((StatusCode::OK, text)) if text.starts_with(token.as_bytes()) => {
                "which is a node of another cluster, or one that lags behind".to_owned()
            }
            Ok((status, _)) => {
                format!("which is not a node of this fleet (it answered {})", status.as_u16())
            }
        };
        return Err(Failed::early(format!("{name} leads to {address}, {why}")));
    }
    Ok(())
}

async fn ask(at: SocketAddr, name: &str, token: &str) -> Result<(StatusCode, Bytes), BoxError> {
    let request = Request::get(format!("http://{name}{PATH}{token}"));
    let request = request.header(USER_AGENT, "tradewind").body(Bytes::new())?;
    let dialer = Dialer { destination: Destination::Address(at), ..Dialer::default() };
    let answer = HttpClient::new(dialer, Options::new(ANSWER)).fetch(request, ANSWER_BYTES).await?;
    Ok((answer.status(), answer.into_body()))
}

/// CAs ask from several places, and may get any address of the name.
const ADDRESSES: usize = 32;
/// CAs wait for ten seconds.
const ANSWER: Duration = Duration::from_secs(10);
/// A page of somebody else may be large.
const ANSWER_BYTES: usize = 4 << 20;

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// A server that answers the token of each request and this text.
    async fn server(status: u16, text: &'static str) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut head = vec![0; 4_096];
                let length = stream.read(&mut head).await.unwrap();
                let head = String::from_utf8_lossy(&head[..length]).into_owned();
                assert!(head.contains("\r\nhost: shop.example.com\r\n"), "{head}");
                let token =
                    head.split([' ', '/']).find(|part| part.starts_with(REHEARSAL)).unwrap();
                let body = format!("{token}{text}");
                let length = body.len();
                let answer =
                    format!("HTTP/1.1 {status} x\r\ncontent-length: {length}\r\n\r\n{body}");
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
        });
        address
    }

    #[tokio::test]
    async fn a_rehearsal_says_where_a_name_leads() {
        let rehearse = async |at: SocketAddr| {
            let done = rehearse_at("shop.example.com", "thumb", at.port(), [at.ip()]).await;
            done.map_err(|failed| failed.why)
        };
        assert_eq!(rehearse(server(200, ".thumb").await).await, Ok(()));
        let why = rehearse(server(404, "").await).await.unwrap_err();
        let expected = "shop.example.com leads to 127.0.0.1, which is not a node of this fleet (it \
                        answered 404)";
        assert_eq!(why, expected);
        let why = rehearse(server(200, ".other").await).await.unwrap_err();
        assert!(why.contains("a node of another cluster"), "{why}");
        let closed = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        let why = rehearse(closed).await.unwrap_err();
        assert!(why.contains("does not answer (Connection refused"), "{why}");
    }
}
