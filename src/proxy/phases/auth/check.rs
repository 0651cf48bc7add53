//! Asks who a client is, where the rule wants to know: before a target is asked, and before an upload is
//! read.

use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use http::header::{
    ACCEPT_ENCODING, AUTHORIZATION, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, COOKIE, EXPECT,
    HeaderName, HeaderValue, IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_RANGE,
    IF_UNMODIFIED_SINCE, RANGE, TE, TRAILER, TRANSFER_ENCODING, UPGRADE,
};
use http::uri::PathAndQuery;
use http::{Method, Response, StatusCode, Version, request};
use http_body::Body;

use crate::filters::kinds::passwords;
use crate::filters::{BasicAuth, FilterInput, ForwardAuth, Login, TokenAuth};
use crate::proxy::exchange::body::response::ProxyBody;
use crate::proxy::exchange::client::Client;
use crate::proxy::exchange::context::RequestContext;
use crate::proxy::exchange::outgoing_url::OutgoingUrl;
use crate::proxy::exchange::recorder::RequestRecorder;
use crate::proxy::exchange::upgrade::UpgradeRequest;
use crate::proxy::exchange::url;
use crate::proxy::exchange::worker::Worker;
use crate::proxy::phases::auth::state::CopiedHeaders;
use crate::proxy::phases::route::Decision;
use crate::proxy::routes::active::ActiveRoute;
use crate::proxy::transport::activity::Activity;
use crate::proxy::transport::client_body::ClientBody;
use crate::proxy::transport::failure::Failure;
use crate::proxy::transport::header_presence::HeaderPresence;
use crate::proxy::transport::headers::AddedFields;

/// Why a client does not get what it asked for.
enum Refusal {
    /// With the value of `WWW-Authenticate`.
    Unknown(String),
    Failed(Failure),
    /// What the login service says.
    Response(Box<Response<ProxyBody>>),
}

impl Worker {
    /// Replaces a decision unless all logins of its rule succeed. Changes the head for the target.
    pub(crate) async fn log_in(
        self: &Rc<Self>,
        decision: &mut Decision,
        input: &FilterInput,
        parts: &mut request::Parts,
        client: &Client,
    ) {
        let (Decision::Forward(route, _) | Decision::Respond(Some(route), _)) = &*decision else {
            return;
        };
        let route = route.clone();
        for login in route.payload.policy.filters.logins.applying(input) {
            let result = match login {
                Login::Basic(basic) => self.check_password(basic, parts).await,
                Login::Token(token) => self.check_token(token, parts),
                Login::Forward(forward) => self.ask_service(forward, parts, client).await,
            };
            *decision = match result {
                Ok(()) => continue,
                Err(Refusal::Unknown(challenge)) => Decision::Challenge(route.clone(), challenge),
                Err(Refusal::Failed(failure)) => Decision::Refuse(route.clone(), failure),
                Err(Refusal::Response(response)) => Decision::Answer(route.clone(), *response),
            };
            return;
        }
    }

    async fn check_password(
        &self,
        basic: &BasicAuth,
        parts: &mut request::Parts,
    ) -> Result<(), Refusal> {
        if let Some(name) = &basic.user_header {
            parts.headers.remove(name);
        }
        let unknown =
            || Refusal::Unknown(format!("Basic realm=\"{}\", charset=\"UTF-8\"", basic.realm));
        let sent = parts.headers.get(AUTHORIZATION).map(HeaderValue::as_bytes);
        let (name, password) = sent.and_then(passwords::credentials).ok_or_else(unknown)?;
        let user = HeaderValue::from_str(&name).ok();
        let checked = self.logins.check_password(basic, (name, password), self.clock.now()).await;
        if !checked.map_err(|_| Refusal::Failed(Failure::Overloaded))? {
            return Err(unknown());
        }
        if !basic.forwards {
            parts.headers.remove(AUTHORIZATION);
        }
        add(parts, basic.user_header.clone().zip(user));
        Ok(())
    }

    fn check_token(&self, rule: &TokenAuth, parts: &mut request::Parts) -> Result<(), Refusal> {
        rule.copied.iter().for_each(|(_, header)| _ = parts.headers.remove(header));
        let Some(keys) = self.logins.keys().get(&rule.keys).cloned() else {
            return Err(Refusal::Failed(Failure::NoLogin));
        };
        let sent = parts.headers.get(AUTHORIZATION).and_then(|sent| sent.to_str().ok());
        let token = sent.and_then(|sent| {
            let (scheme, token) = sent.split_once(' ')?;
            scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
        });
        let token = token.ok_or_else(|| Refusal::Unknown("Bearer".to_owned()))?;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let claims = keys.claims(token, rule, now);
        let claims =
            claims.ok_or_else(|| Refusal::Unknown("Bearer error=\"invalid_token\"".to_owned()))?;
        for (claim, header) in &rule.copied {
            let text = match &claims[claim.as_str()] {
                serde_json::Value::Null => continue,
                serde_json::Value::String(text) => text.clone(),
                other => other.to_string(),
            };
            add(parts, HeaderValue::from_str(&text).ok().map(|value| (header.clone(), value)));
        }
        Ok(())
    }

    async fn ask_service(
        self: &Rc<Self>,
        forward: &ForwardAuth,
        parts: &mut request::Parts,
        client: &Client,
    ) -> Result<(), Refusal> {
        let key = (!forward.remembered.is_zero()).then(|| self.credentials(forward, parts));
        let known = key.as_ref().and_then(|key| self.logins.consent(key, self.clock.now()));
        if let Some(headers) = known {
            copy(&headers, parts);
            return Ok(());
        }
        let answered = self.subrequest(forward, parts, client).await.map_err(Refusal::Failed)?;
        if !answered.status().is_success() {
            return Err(Refusal::Response(Box::new(answered)));
        }
        let (head, body) = answered.into_parts();
        let copied = forward.copied.iter().flat_map(|name| {
            let values: Vec<Option<HeaderValue>> =
                head.headers.get_all(name).iter().cloned().map(Some).collect();
            // Without a value, that of the client must not remain.
            let values = if values.is_empty() { vec![None] } else { values };
            values.into_iter().map(|value| (name.clone(), value))
        });
        let copied: Arc<CopiedHeaders> = Arc::new(copied.collect());
        copy(&copied, parts);
        if let Some(key) = key {
            let until = self.clock.now() + forward.remembered;
            self.logins.remember_consent(key, copied, until);
        }
        read_to_end(body).await;
        Ok(())
    }

    /// Names what the consent of a login service depends on.
    fn credentials(&self, forward: &ForwardAuth, parts: &request::Parts) -> [u8; 32] {
        let host = url::authority(&parts.uri, &parts.headers, parts.version);
        let host = host.map(|host| host.whole.to_owned()).unwrap_or_default();
        let values = [AUTHORIZATION, COOKIE].map(|name| {
            let values: Vec<&[u8]> =
                parts.headers.get_all(name).iter().map(HeaderValue::as_bytes).collect();
            values.join(&b"\n"[..])
        });
        let [authorization, cookies] = &values;
        let (rule, path) = (forward.rule.as_str().as_bytes(), forward.path.as_bytes());
        self.logins.key(&[rule, path, host.as_bytes(), authorization, cookies])
    }

    /// Asks the targets of the login service about a request.
    async fn subrequest(
        self: &Rc<Self>,
        forward: &ForwardAuth,
        parts: &request::Parts,
        client: &Client,
    ) -> Result<Response<ProxyBody>, Failure> {
        let route = self.routes.load().route(&forward.rule).cloned();
        let route: Arc<ActiveRoute> =
            route.filter(|route| !route.payload.upstreams.is_empty()).ok_or(Failure::NoLogin)?;
        let mut asked = described(parts);
        let presence = HeaderPresence::of_request(&mut asked);
        let received_host = url::authority(&parts.uri, &parts.headers, parts.version);
        let url = OutgoingUrl {
            uri: forward.path.parse::<PathAndQuery>().map_err(|_| Failure::Internal)?.into(),
            host: None,
            received_host: received_host.ok().and_then(|host| host.field()),
            removed_prefix: None,
        };
        let recorder = RequestRecorder::begin(self, &Rc::new(Activity::new()), &asked, true);
        let route = recorder.matched(route);
        let timeouts = &route.payload.policy.timeouts;
        let (head_timeout, deadline) = RequestContext::deadlines(timeouts, recorder.begun, None);
        let context = RequestContext {
            parts: &asked,
            presence,
            url,
            client,
            interim: None,
            request_id: None,
            trace: None,
            begun: recorder.begun,
            head_timeout,
            deadline,
            upgrade: &UpgradeRequest::None,
            input: &FilterInput::default(),
            hash_key: None,
        };
        let response = self.forward(route, &context, &recorder, ClientBody::Empty).await;
        let status = response.as_ref().map_or(StatusCode::SERVICE_UNAVAILABLE, Response::status);
        recorder.respond(status);
        // Whatever went wrong there: nobody is let in.
        response.map_err(|_| Failure::NoLogin)
    }
}

/// A GET that describes another request, in the headers that login services know.
fn described(parts: &request::Parts) -> request::Parts {
    let mut asked = parts.clone();
    for name in NOT_ASKED {
        asked.headers.remove(name);
    }
    let path = parts.uri.path_and_query().map_or("/", PathAndQuery::as_str);
    let method = HeaderValue::from_str(parts.method.as_str());
    let described = [(FORWARDED_URI, HeaderValue::from_str(path)), (FORWARDED_METHOD, method)];
    add(&mut asked, described.into_iter().filter_map(|(name, value)| Some((name, value.ok()?))));
    (asked.method, asked.version) = (Method::GET, Version::HTTP_11);
    asked
}

fn copy(copied: &CopiedHeaders, parts: &mut request::Parts) {
    copied.iter().for_each(|(name, _)| _ = parts.headers.remove(name));
    let given = copied.iter().filter_map(|(name, value)| Some((name.clone(), value.clone()?)));
    add(parts, given);
}

/// Adds fields for the target.
fn add(parts: &mut request::Parts, fields: impl IntoIterator<Item = (HeaderName, HeaderValue)>) {
    let AddedFields(mut all) = parts.extensions.remove().unwrap_or_default();
    all.extend(fields);
    parts.extensions.insert(AddedFields(all));
}

/// Reads the rest of a short response, so that its connection is used again.
async fn read_to_end(mut body: ProxyBody) {
    let mut read = 0;
    while read < REST {
        let frame = std::future::poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await;
        let Some(Ok(frame)) = frame else { return };
        read += frame.data_ref().map_or(0, bytes::Bytes::len);
    }
}

const REST: usize = 64 << 10;
const FORWARDED_METHOD: HeaderName = HeaderName::from_static("x-forwarded-method");
const FORWARDED_URI: HeaderName = HeaderName::from_static("x-forwarded-uri");
/// What is about the body, the connection or a copy of the other response.
const NOT_ASKED: [HeaderName; 16] = [
    ACCEPT_ENCODING,
    CONNECTION,
    CONTENT_LENGTH,
    CONTENT_TYPE,
    EXPECT,
    IF_MATCH,
    IF_MODIFIED_SINCE,
    IF_NONE_MATCH,
    IF_RANGE,
    IF_UNMODIFIED_SINCE,
    RANGE,
    TE,
    TRAILER,
    TRANSFER_ENCODING,
    UPGRADE,
    http::header::SEC_WEBSOCKET_KEY,
];
