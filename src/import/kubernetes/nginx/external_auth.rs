//! `auth-url` and the annotations that refine it, as the filter `forwardAuth`.
//!
//! The nginx endpoints of Authelia and authentik need `X-Original-URL`, which `forwardAuth` does
//! not send. Rules therefore use their endpoints for forward authentication, which redirect to the
//! sign-in page themselves.

use serde_json::{Value, json};
use tradewind_rules::filters::SignInUrl;

use super::settings::NginxSettings;
use crate::draft::Draft;
use crate::missing::{Missing, Note};

/// Maps the nginx endpoints of Authelia and authentik to their endpoints for forward
/// authentication.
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

/// The auth service of an Ingress.
pub(crate) struct ExternalAuth {
    scheme: String,
    authority: String,
    /// The path, including the query.
    path: String,
    signin: Option<String>,
    response_headers: Vec<String>,
}

impl ExternalAuth {
    pub(super) fn read(settings: &mut NginxSettings, draft: &mut Draft) -> Option<ExternalAuth> {
        let mut auth = settings.parsed("auth-url", |url| {
            let (scheme, rest) = url.split_once("://")?;
            let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
            Some(ExternalAuth {
                scheme: scheme.to_owned(),
                authority: authority.to_ascii_lowercase(),
                path: format!("/{}", path.trim_prefix('/')),
                signin: None,
                response_headers: Vec::new(),
            })
        })?;

        // Read the sign-in URL, and the headers to copy from the auth service's response.
        let parameter = settings.text("auth-signin-redirect-param");
        let parameter = parameter.as_deref().unwrap_or("rd");
        auth.signin = settings.text("auth-signin").map(|url| signin_template(&url, parameter));
        auth.response_headers = settings.texts("auth-response-headers");
        // `Set-Cookie` need not be listed, because the cookies of an approving response always
        // reach the client.
        auth.response_headers.retain(|name| !name.eq_ignore_ascii_case("set-cookie"));

        // Close the route if the auth service would get a different request than from nginx.
        if !is_implied(&settings.text("auth-snippet").unwrap_or_default()) {
            draft.note(Missing::Snippet.note("auth-snippet"));
        }
        if settings.text("auth-proxy-set-headers").is_some() {
            let what = "auth-proxy-set-headers is not supported, so the auth service would not receive \
                 these headers";
            draft.note(Note::closing(
                what,
                "set the headers with requestHeaders in the auth service's rule",
            ));
        }
        if settings.text("auth-method").is_some_and(|method| method != "GET") {
            let what = "auth-method: the auth service always receives GET requests";
            draft.note(Note::closing(
                what,
                "remove the annotation if the auth service can authenticate GET requests",
            ));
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
            let what = "auth-url: the variables in this URL are not supported";
            let instead = "import the auth service's Ingress too, or use a fixed URL";
            return draft.note(Note::closing(what, instead));
        }

        let name = authority.split(':').next().unwrap_or_default();
        let is_service =
            routed.is_some() || name.ends_with(".svc") || name.ends_with(".svc.cluster.local");
        let url = routed.unwrap_or_else(|| format!("{}://{authority}", self.scheme));

        let mut filter = self.path_and_signin(is_service, draft);
        filter["rule"] = json!(url);
        if !self.response_headers.is_empty() {
            filter["copyHeaders"] = json!(self.response_headers);
        }
        draft.filters.add("forwardAuth", filter);
    }

    /// Builds the fields `path` and `signInUrl` of the `forwardAuth` filter.
    fn path_and_signin(&self, is_service: bool, draft: &mut Draft) -> Value {
        if let Some((_, path)) = EQUIVALENT_PATHS.iter().find(|(path, _)| *path == self.path) {
            return json!({ "path": path });
        }

        if !self.path.starts_with(OAUTH2_PROXY_PATH) {
            let what =
                "auth-url: X-Original-URL and X-Original-Method are not sent to the auth service";
            draft.note(Note::new(
                what,
                "configure the auth service to read X-Forwarded-Uri and X-Forwarded-Method",
            ));
        }

        let Some(signin) = &self.signin else { return json!({ "path": self.path }) };
        if SignInUrl::parse(signin).is_ok() {
            return json!({ "path": self.path, "signInUrl": signin });
        }

        let what =
            "auth-signin is ignored, so the auth service must redirect clients to the sign-in page";
        let instead = "use only the variables $scheme and $host, plus $escaped_request_uri, $uri and \
             $request_method in the query string";
        draft.note(Note::new(what, instead));

        // Ask oauth2-proxy at `/`, where it redirects to the sign-in page itself. This is safe only
        // for a Service, and without a query. Behind a public name, `/` may lead to an application
        // that approves every request. A query such as `?allowed_groups=` is checked only at the
        // original path.
        let path = if self.path == OAUTH2_PROXY_PATH && is_service { "/" } else { &self.path };
        json!({ "path": path })
    }
}

/// Converts `auth-signin` into a template, leaving unknown variables as they are. Like
/// ingress-nginx, it appends the `parameter` for the return URL if the query lacks it.
fn signin_template(url: &str, parameter: &str) -> String {
    let mut template = String::new();
    let mut rest = url;
    while let Some((before, after)) = rest.split_once('$') {
        let end = after.find(|it: char| !it.is_ascii_alphanumeric() && it != '_');
        let braced = after.strip_prefix('{').and_then(|it| it.split_once('}'));
        let (name, next) = braced.unwrap_or(after.split_at(end.unwrap_or(after.len())));
        let variable = format!("${name}");

        template += before;
        template += match variable.as_str() {
            "$scheme" | "$pass_access_scheme" => "{scheme}",
            "$escaped_request_uri" | "$request_uri" => "{uri}",
            "$uri" => "{path}",
            "$request_method" => "{method}",
            host if OWN_HOST.contains(&host) => "{host}",
            unknown => unknown,
        };
        rest = next;
    }
    template += rest;

    let start = format!("{parameter}=");
    match url.split_once('?') {
        Some((_, query)) if query.split('&').any(|it| it.starts_with(&start)) => template,
        Some(_) => format!("{template}&{start}{{url}}"),
        None => format!("{template}?{start}{{url}}"),
    }
}

/// Whether an `auth-snippet` does nothing that `forwardAuth` would not do.
pub(super) fn is_implied(snippet: &str) -> bool {
    snippet.split(';').map(str::trim).all(|line| line.is_empty() || IMPLIED_LINES.contains(&line))
}
