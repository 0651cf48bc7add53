//! The clients of the site: each page view is loaded over one of several HTTP/2 connections.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::Bytes;
use h2::client::SendRequest;
use tokio::sync::Mutex;
use tradewind_control::port::background;

use super::checks::{self, LogReader};
use super::content::{PAGE_VIEW, Resource};
use crate::lab::load::{AnyError, LoadProfile, LoadResults, RESPONSE_TIMEOUT, Tls, connect};

/// The flow-control windows of Chrome, in bytes.
const STREAM_WINDOW: u32 = 6 << 20;
const CONNECTION_WINDOW: u32 = 15 << 20;
/// How long a proxy may keep a line of its access log in memory.
const LOG_TIMEOUT: Duration = Duration::from_secs(10);
const LOG_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The browsers that visit one proxy.
pub(in crate::lab::bench) struct Browsers {
    at: String,
    tls: Tls,
    /// The HTTP/2 connections, which are opened on first use.
    connections: Vec<Mutex<Option<SendRequest<Bytes>>>>,
    log: Mutex<LogReader>,
    /// The number of good responses so far. The access log must have a line for each.
    responses: AtomicUsize,
}

/// The bytes of the bodies of one page view.
#[derive(Default)]
pub(in crate::lab::bench) struct Transfer {
    /// The size of the text before compression.
    pub(in crate::lab::bench) text: usize,
    /// The size of the text as the proxy has sent it.
    pub(in crate::lab::bench) compressed: usize,
    pub(in crate::lab::bench) images: usize,
}

impl Browsers {
    /// Browsers with the settings of `tls`, for a proxy that writes its access log to `log`.
    pub(in crate::lab::bench) fn new(
        at: SocketAddr,
        (connector, name): &Tls,
        connections: usize,
        log: &Path,
    ) -> Result<Browsers, AnyError> {
        let mut config = connector.config().as_ref().clone();
        config.alpn_protocols = vec![b"h2".to_vec()];

        Ok(Browsers {
            at: at.to_string(),
            tls: (Arc::new(config).into(), name.clone()),
            connections: (0..connections).map(|_| Mutex::default()).collect(),
            log: Mutex::new(LogReader::open(log)?),
            responses: AtomicUsize::new(0),
        })
    }

    /// Loads one page view, and checks everything about its responses.
    pub(in crate::lab::bench) async fn inspect(&self) -> Result<Transfer, AnyError> {
        let mut transfer = Transfer::default();
        for resource in PAGE_VIEW.iter() {
            let with_path = |error| format!("{}: {error}", resource.path);
            let body = self.fetch(0, resource).await.map_err(with_path)?.concat();
            checks::body(resource, &body).map_err(with_path)?;

            if resource.is_text() {
                transfer.text += resource.body.len();
                transfer.compressed += body.len();
            } else {
                transfer.images += body.len();
            }
        }
        Ok(transfer)
    }

    /// Sends requests and checks the response heads. Waits until the proxy has logged all requests,
    /// so that the CPU time for a buffered log is included.
    pub(in crate::lab::bench) async fn measure(
        self: Arc<Browsers>,
        load: LoadProfile,
    ) -> Result<LoadResults, AnyError> {
        let browsers = self.clone();
        let request = move |number: usize| {
            let browsers = browsers.clone();
            let resource = &PAGE_VIEW[number % PAGE_VIEW.len()];
            async move { browsers.fetch(number / PAGE_VIEW.len(), resource).await.is_ok() }
        };

        let outcome = load.time(request).await;
        self.wait_for_log().await?;
        Ok(outcome)
    }

    async fn wait_for_log(&self) -> Result<(), AnyError> {
        let begun = Instant::now();
        let responses = self.responses.load(Relaxed);
        loop {
            let lines = self.log.lock().await.requests()?;
            if lines >= responses {
                return Ok(());
            }
            if begun.elapsed() > LOG_TIMEOUT {
                return Err(format!(
                    "the access log contains only {lines} of {responses} requests"
                )
                .into());
            }
            tokio::time::sleep(LOG_POLL_INTERVAL).await;
        }
    }

    /// Requests a resource, checks the response head, and returns the chunks of the body.
    async fn fetch(&self, page_view: usize, resource: &Resource) -> Result<Vec<Bytes>, AnyError> {
        let exchange = async {
            let mut connection = self.connection(page_view).await?;
            let (response, _) = connection.send_request(resource.request()?, true)?;
            let (head, mut body) = response.await?.into_parts();
            checks::head(resource, &head)?;

            let mut parts = Vec::new();
            while let Some(part) = body.data().await {
                let part = part?;
                body.flow_control().release_capacity(part.len())?;
                parts.push(part);
            }

            self.responses.fetch_add(1, Relaxed);
            Ok::<_, AnyError>(parts)
        };

        tokio::time::timeout(RESPONSE_TIMEOUT, exchange).await.map_err(|_| "no response")?
    }

    /// Returns the connection for a page view, and reconnects if the proxy has closed it.
    async fn connection(&self, page_view: usize) -> Result<SendRequest<Bytes>, AnyError> {
        let mut kept = self.connections[page_view % self.connections.len()].lock().await;
        if let Some(connection) = kept.clone()
            && let Ok(connection) = connection.ready().await
        {
            return Ok(connection);
        }

        let stream = connect(&self.at, Some(&self.tls)).await?;
        let (connection, driver) = h2::client::Builder::new()
            .initial_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .enable_push(false)
            .handshake(stream)
            .await?;

        // A connection error is ignored here, because the requests report it.
        background::spawn(async move { drop(driver.await) });
        *kept = Some(connection.clone());
        Ok(connection.ready().await?)
    }
}
