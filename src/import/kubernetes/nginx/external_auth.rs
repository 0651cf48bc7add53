//! `auth-url` and the annotations that refine it, as the filter `forwardAuth`.
//!
//! nginx turns a 401 of the auth service into a redirect to `auth-signin`, whereas `forwardAuth`
//! passes the response on. Well-known services are therefore asked at the path where they redirect.

use serde_json::json;

use super::settings::Settings;
use crate::draft::Draft;
use crate::missing::{Missing, Note};

/// The paths of Authelia and authentik for nginx, and their paths for forward authentication.
const EQUIVALENT_PATHS: [(&str, &str); 2] = [
    ("/api/authz/auth-request", "/api/authz/forward-auth"),
    ("/outpost.goauthentik.io/auth/nginx", "/outpost.goauthentik.io/auth/traefik"),
];

const OAUTH2_PROXY_PATH: &str = "/oauth2/auth";

/// Variables of nginx for the host of the request.
const OWN_HOST: [&str; 4] = ["$host", "$http_host", "$best_http_host", "$server_name"];

/// Lines of `auth-snippet` that set what `forwardAuth` always sends.
const IMPLIED_LINES: [&str; 3] = [
    "proxy_set_header X-Forwarded-Host $http_host",
    "proxy_set_header X-Forwarded-Host $host",
    "proxy_set_header X-Forwarded-Method $request_method",
];

const GUIDE: &str = "docs/guides/authentication.md";

/// The auth service of an Ingress.
pub(crate) struct ExternalAuth {
    scheme: String,
    authority: String,
    /// With the query.
    path: String,
    has_signin: bool,
    response_headers: Vec<String>,
}

impl ExternalAuth {
    pub(super) fn read(settings: &mut Settings, draft: &mut Draft) -> Option<ExternalAuth> {
        let mut auth = settings.parsed("auth-url", |url| {
            let (scheme, rest) = url.split_once("://")?;
            let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
            Some(ExternalAuth {
                scheme: scheme.to_owned(),
                authority: authority.to_ascii_lowercase(),
                path: format!("/{}", path.strip_prefix('/').unwrap_or(path)),
                has_signin: false,
                response_headers: Vec::new(),
            })
        })?;
        auth.has_signin = settings.text("auth-signin").is_some();
        auth.response_headers = settings.texts("auth-response-headers");
        // The cookies of an approval always reach the client.
        auth.response_headers.retain(|name| !name.eq_ignore_ascii_case("set-cookie"));
        if !is_implied(&settings.text("auth-snippet").unwrap_or_default()) {
            draft.note(Missing::Snippet.note("auth-snippet"));
        }
        if settings.text("auth-proxy-set-headers").is_some() {
            let what =
                "auth-proxy-set-headers: the auth service would decide without these headers";
            draft.note(Note::closing(what, "set them with requestHeaders in the service's rule"));
        }
        if settings.text("auth-method").is_some_and(|method| method != "GET") {
            let what = "auth-method: the auth service always receives a GET";
            draft.note(Note::closing(what, "remove the annotation if it checks a GET as well"));
        }
        Some(auth)
    }

    /// Adds the filter to a draft for `host`. `service_url` returns the URL of the Service to which
    /// the Ingresses route a host and path.
    pub(crate) fn apply(
        &self,
        host: &str,
        service_url: &dyn Fn(&str, &str) -> Option<String>,
        draft: &mut Draft,
    ) {
        let authority = self.authority.as_str();
        let plain_path = self.path.split('?').next().unwrap_or_default();
        let routed =
            service_url(if OWN_HOST.contains(&authority) { host } else { authority }, plain_path);
        if self.path.contains('$') || routed.is_none() && authority.contains('$') {
            let what = "auth-url: its variables are not translated";
            let instead = "import the Ingress of the auth service too, or write a fixed URL";
            return draft.note(Note::closing(what, instead));
        }
        let name = authority.split(':').next().unwrap_or_default();
        let is_service =
            routed.is_some() || name.ends_with(".svc") || name.ends_with(".svc.cluster.local");
        let url = routed.unwrap_or_else(|| format!("{}://{authority}", self.scheme));
        let mut filter = json!({ "rule": url, "path": self.path_to_request(is_service, draft) });
        if !self.response_headers.is_empty() {
            filter["copyHeaders"] = json!(self.response_headers);
        }
        draft.filters.add("forwardAuth", filter);
    }

    fn path_to_request(&self, is_service: bool, draft: &mut Draft) -> &str {
        if let Some((_, path)) = EQUIVALENT_PATHS.iter().find(|(path, _)| *path == self.path) {
            return path;
        }
        // Behind a public name, `/` may lead to an application that approves every request. A query
        // such as `?allowed_groups=` is checked only at the original path.
        if self.has_signin && self.path == OAUTH2_PROXY_PATH && is_service {
            let what = "auth-signin: oauth2-proxy is now asked at /, where it starts the sign-in";
            let instead = format!("start it with --reverse-proxy --upstream=static://202: {GUIDE}");
            draft.note(Note::new(what, instead));
            return "/";
        }
        if self.has_signin {
            let what = "auth-signin: clients get the 401 of the auth service, and no redirect";
            let instead = format!("set forwardAuth.path to a path where it redirects: {GUIDE}");
            draft.note(Note::new(what, instead));
        }
        if !self.path.starts_with(OAUTH2_PROXY_PATH) {
            let what = "auth-url: the auth service receives no X-Original-URL or X-Original-Method";
            draft.note(Note::new(what, "let it read X-Forwarded-Uri and X-Forwarded-Method"));
        }
        &self.path
    }
}

/// Whether an `auth-snippet` does nothing that `forwardAuth` would not do.
pub(super) fn is_implied(snippet: &str) -> bool {
    snippet.split(';').map(str::trim).all(|line| line.is_empty() || IMPLIED_LINES.contains(&line))
}
