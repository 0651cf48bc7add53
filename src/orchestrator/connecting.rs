//! Connections to etcd and to other orchestrators.

use std::io;

use http::Uri;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tradewind_model::network::without_brackets;
use tradewind_platform::http_client::stream::Stream;

/// As tonic takes it from a connector.
pub(crate) type Connected = io::Result<TokioIo<Box<dyn Stream>>>;

/// Connects to the host and port of a URL; gives the host without brackets, too.
pub(crate) async fn dial(uri: &Uri) -> io::Result<(String, TcpStream)> {
    let host = uri.host().ok_or(io::ErrorKind::InvalidInput)?;
    let host = without_brackets(host).to_owned();
    let stream = TcpStream::connect((host.as_str(), uri.port_u16().unwrap_or(80))).await?;
    stream.set_nodelay(true)?;
    Ok((host, stream))
}
