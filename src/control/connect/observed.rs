//! Records facts about a control connection that the gRPC client does not expose, such as its local
//! address.

use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use rustls::AlertDescription;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tradewind_platform::delegate_writes;

/// What has been observed on a connection.
#[derive(Clone, Default)]
pub struct ConnectionFacts {
    /// Bytes received.
    pub received: Arc<AtomicU64>,
    /// The local IP address of the connection.
    pub local: Arc<OnceLock<IpAddr>>,
    /// Whether the server refused the CA of this node's certificate. The gRPC client may hide this:
    /// in TLS 1.3 the alert arrives after the handshake, and a call that is still unsent then fails
    /// only as "canceled".
    pub unknown_ca: Arc<AtomicBool>,
}

/// A connection that records what it observes in `seen`.
pub(super) struct ObservedConnection<T> {
    pub(super) line: T,
    pub(super) seen: ConnectionFacts,
}

impl<T: AsyncRead + Unpin> AsyncRead for ObservedConnection<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let result = ready!(Pin::new(&mut self.line).poll_read(cx, buffer));
        self.seen.received.fetch_add((buffer.filled().len() - before) as u64, Relaxed);

        let cause = result.as_ref().err().and_then(|error| error.get_ref()?.downcast_ref());
        if cause == Some(&rustls::Error::AlertReceived(AlertDescription::UnknownCA)) {
            self.seen.unknown_ca.store(true, Relaxed);
        }
        Poll::Ready(result)
    }
}

delegate_writes!([T: AsyncWrite + Unpin] ObservedConnection<T>, line);

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;
    use tokio_util::io::StreamReader;

    use super::*;

    #[tokio::test]
    async fn distinguishes_unknown_ca_from_other_tls_alerts() {
        for alert in [AlertDescription::UnknownCA, AlertDescription::InternalError] {
            let error = io::Error::other(rustls::Error::AlertReceived(alert));
            let line = StreamReader::new(tokio_stream::iter([Err::<&[u8], _>(error)]));
            let mut connection = ObservedConnection { line, seen: ConnectionFacts::default() };
            assert!(connection.read_u8().await.is_err());
            let expected = alert == AlertDescription::UnknownCA;
            assert_eq!(connection.seen.unknown_ca.load(Relaxed), expected, "{alert:?}");
        }
    }
}
