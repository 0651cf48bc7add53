//! Ends a client's open requests and tunnels if a rule change makes its certificate unacceptable.
//!
//! A task serves one request at a time: it runs an HTTP/1.1 connection or an HTTP/2 stream. The
//! watch ends only that task, so other streams of the connection continue. A watch exists only for
//! clients that were asked for a certificate. It sleeps until the rules change, and verifies only
//! changed filters.

use std::cell::RefCell;
use std::net::IpAddr;
use std::pin::Pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use http::request;
use rustls::pki_types::UnixTime;
use tradewind_matching::matcher::MatchInput;
use tradewind_rules::filters::{ActiveFilters, AuthMethod, CertificateAuth, FilterInput};

use super::certificate;
use crate::exchange::Exchange;
use crate::exchange::client::Client;
use crate::exchange::url::StoredUrl;
use crate::exchange::worker::Worker;
use crate::phases::route;
use crate::routes::sites::Routes;
use crate::transport::cuts::{self, Cut};

/// The shortest time between two checks of a request, however often the rules change.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

tokio::task_local! {
    /// The request that the current task serves within `CertificateWatch::guard`. The request's
    /// recorder holds the strong reference.
    static REQUEST: RefCell<Weak<OpenRequest>>;
}

/// Checks the client certificate of a task's current request again when the rules change.
pub(crate) struct CertificateWatch {
    worker: Rc<Worker>,
    client: Rc<Client>,
}

/// The parts of a running request that are needed to match it against changed rules.
struct OpenRequest {
    parts: request::Parts,
    url: StoredUrl,
    scheme: &'static str,
    client_address: IpAddr,
    begun: UnixTime,
    /// The filters that applied at the last check.
    checked: RefCell<Vec<Arc<CertificateAuth>>>,
}

impl CertificateWatch {
    pub(crate) fn new(worker: &Rc<Worker>, client: &Rc<Client>) -> CertificateWatch {
        CertificateWatch { worker: worker.clone(), client: client.clone() }
    }

    /// Runs `serving`, and drops it as soon as changed rules refuse its latest request. The future
    /// is boxed, so that it does not enlarge the futures of clients without a watch.
    pub(crate) fn guard(
        self,
        serving: impl Future<Output = ()>,
    ) -> Pin<Box<impl Future<Output = ()>>> {
        let serving = Box::pin(serving);
        Box::pin(REQUEST.scope(RefCell::default(), async move {
            tokio::select! {
                biased;
                () = self.refused() => {
                    // Drop a tunnel that has not begun yet, because it would keep the `Client`
                    // alive.
                    drop(self.client.take_tunnel());
                    cuts::note_client(Cut::Revoked, self.client.address(), "clientCertificate");
                }
                () = serving => {}
            }
        }))
    }

    async fn refused(&self) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let routes = self.worker.routes.load_full();
            if self.is_refused_by(&routes) {
                return;
            }

            // Wait for the next rule change. Each poll locks the token, so use a child token that
            // no other thread shares.
            routes.replaced.child_token().cancelled().await;
        }
    }

    fn is_refused_by(&self, routes: &Routes) -> bool {
        let Some(request) = REQUEST.with(|it| it.borrow().upgrade()) else { return false };
        let Some(chain) = self.client.chain() else { return false };

        let filters = request.filters(routes, &self.client);
        let checked = request.checked.replace(filters.clone());
        filters.iter().filter(|it| !checked.contains(it)).any(|settings| {
            let refuses_at =
                |time| certificate::decide(settings, &chain.certificates, time).0.is_err();
            // Refuse only if the certificate would also have been refused when the request began.
            // Otherwise any edit of the filter would close the streams whose certificates have
            // expired meanwhile.
            refuses_at(UnixTime::now()) && refuses_at(request.begun)
        })
    }
}

impl OpenRequest {
    /// The filters that would apply if the request arrived now, as `route::find` chooses them.
    fn filters(&self, routes: &Routes, client: &Client) -> Vec<Arc<CertificateAuth>> {
        let url = self.url.view(self.scheme, &self.parts.uri);
        let asked = MatchInput {
            client: Some(self.client_address),
            peer: Some(client.address()),
            port: client.port,
            headers: Some(&self.parts.headers),
            ..url.match_input(&self.parts.method)
        };

        let matched = route::rule_for(routes, &url, &self.parts.method, &asked);
        let sites = routes.sites_at(asked.port, asked.host);
        let further = routes.further_protection(&asked, matched.as_ref(), &sites);
        let mut held = None;
        let Some(matched) = routes.with_sites(&sites, &further, matched, &mut held) else {
            return Vec::new();
        };

        let filters = &matched.route.payload.policy.filters;
        let captures = matched.route.capture(matched.alternative, &asked);
        applying(filters, &filters.input(&asked, captures))
    }
}

/// Registers the request with the certificate watch of the current task.
pub(super) fn register(exchange: &Exchange) {
    let Some(filters) = exchange.filters() else { return };
    let request = Rc::new(OpenRequest {
        parts: exchange.parts.clone(),
        url: exchange.stored_url.clone(),
        scheme: exchange.scheme(),
        client_address: exchange.client_address(),
        begun: UnixTime::now(),
        checked: applying(filters, &exchange.input).into(),
    });

    let registered = REQUEST.try_with(|current| current.replace(Rc::downgrade(&request)));
    if cfg!(test) {
        registered.expect("a client with a chain is served within `guard`");
    }
    exchange.recorder.keep(request);
}

fn applying(filters: &ActiveFilters, input: &FilterInput) -> Vec<Arc<CertificateAuth>> {
    let settings = filters.auth.applying(input).filter_map(|method| match method {
        AuthMethod::Certificate(settings) => Some(settings.clone()),
        _ => None,
    });
    settings.collect()
}
