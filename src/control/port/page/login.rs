//! The dashboard's login form, which exchanges a token for a session cookie.
//!
//! The token is sent in the request body, never in a URL.

use std::time::Duration;

use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::{LOCATION, SET_COOKIE};
use percent_encoding::percent_decode_str;
use tokio::time::timeout;
use tradewind_identity::grant::BadToken;
use tradewind_model::text::invisible::is_invisible;

use super::{Dashboard, assets, page};
use crate::port::caller::Caller;
use crate::port::problem;

/// Renders the login form, for `GET /` without a login and after a refused token.
pub(super) fn form(refusal: Option<&str>) -> Response {
    let refusal = refusal.map(|text| format!("<p class=\"bad\" role=\"alert\">{text}</p>"));
    page(assets::LOGIN.replace("<!-- refusal -->", &refusal.unwrap_or_default()))
}

/// `POST /login` with `token=…`, as the form sends it.
pub(super) async fn log_in(State(site): State<Dashboard>, request: Request) -> Response {
    let (head, body) = request.into_parts();
    let Ok(body) = timeout(FORM_TIMEOUT, axum::body::to_bytes(body, FORM_BYTES)).await else {
        let detail = "timed out reading the login form";
        return problem::response(StatusCode::REQUEST_TIMEOUT, "too_slow", detail);
    };
    let Ok(body) = body else {
        let detail = "the login form is incomplete or too large";
        return problem::response(StatusCode::BAD_REQUEST, "bad_form", detail);
    };

    let request = Request::from_parts(head, ());
    if site.access.page_with_tls(&request).is_some() {
        let detail = BadToken::Exposed.as_str();
        return problem::response(StatusCode::FORBIDDEN, "not_encrypted", detail);
    }

    match site.access.log_in(&request, token(&body).trim()) {
        Ok(cookie) if cookie.is_empty() => {
            (StatusCode::SEE_OTHER, [(LOCATION, "./")]).into_response()
        }
        Ok(cookie) => {
            let headers = [(LOCATION, "./".to_owned()), (SET_COOKIE, cookie)];
            (StatusCode::SEE_OTHER, headers).into_response()
        }
        Err(why) => {
            let refusal = format!("Not logged in: {why}.");
            (StatusCode::FORBIDDEN, form(Some(&refusal))).into_response()
        }
    }
}

/// `POST /logout`.
pub(super) async fn log_out(State(site): State<Dashboard>) -> Response {
    let headers = [(LOCATION, "./".to_owned()), (SET_COOKIE, site.access.log_out())];
    (StatusCode::SEE_OTHER, headers).into_response()
}

/// Renders the reader's name and the logout button. Empty unless the reader has their own token.
pub(super) fn session(reader: &Caller) -> String {
    let Caller::Known(identity) = reader else { return String::new() };
    let name = escaped(&identity.to_string());
    format!(
        r#"<form method="post" action="logout">{name} <button class="quiet">Log out</button></form>"#
    )
}

/// Escapes text for HTML, and makes its invisible characters visible.
fn escaped(text: &str) -> String {
    let mut html = String::new();
    for c in text.chars() {
        match c {
            '&' => html.push_str("&amp;"),
            '<' => html.push_str("&lt;"),
            '>' => html.push_str("&gt;"),
            '"' => html.push_str("&quot;"),
            '\'' => html.push_str("&#39;"),
            c if is_invisible(c) => html.extend(c.escape_unicode()),
            c => html.push(c),
        }
    }
    html
}

fn token(form: &[u8]) -> String {
    let form = String::from_utf8_lossy(form);
    let value = form.split('&').find_map(|pair| pair.strip_prefix("token="));
    let spaced = value.unwrap_or_default().replace('+', " ");
    percent_decode_str(&spaced).decode_utf8_lossy().into_owned()
}

/// The size limit of the login form, which holds only a short token.
const FORM_BYTES: usize = 8 * 1_024;
/// The timeout for receiving the whole form.
const FORM_TIMEOUT: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_markup_and_invisible_characters() {
        let html = escaped("<script>alert('1')</script>\u{202e}\"&");

        assert_eq!(html, "&lt;script&gt;alert(&#39;1&#39;)&lt;/script&gt;\\u{202e}&quot;&amp;");
    }
}
