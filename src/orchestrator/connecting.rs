//! Connections to etcd, to other orchestrators and to nodes.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use http::Uri;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tradewind_identity::stream;
use tradewind_identity::tls::ControlTls;
use tradewind_model::network::without_brackets;
use tradewind_platform::http_client::stream::IoStream;

/// The result that tonic expects from a connector.
pub(crate) type Connected = io::Result<TokioIo<Box<dyn IoStream>>>;

/// Connects to the host and port of a URL. Also returns the host, without brackets.
pub(crate) async fn dial(uri: &Uri) -> io::Result<(String, TcpStream)> {
    let host = uri.host().ok_or(io::ErrorKind::InvalidInput)?;
    let host = without_brackets(host).to_owned();
    let stream = TcpStream::connect((host.as_str(), uri.port_u16().unwrap_or(80))).await?;
    stream.set_nodelay(true)?;
    Ok((host, stream))
}

/// Connects to another orchestrator or a node, with this orchestrator's certificate if it has one.
pub(crate) async fn to_control_port(
    tls: Option<Arc<ControlTls>>,
    uri: Uri,
    timeout: Duration,
) -> Connected {
    let (_, line) = tokio::time::timeout(timeout, dial(&uri)).await??;
    Ok(TokioIo::new(match tls {
        Some(tls) => Box::new(stream::connect(line, &tls).await?.0),
        None => Box::new(line),
    }))
}
