//! The dashboard's static files, which are embedded from this folder without a build step.

use axum::response::{IntoResponse, Response};
use http::header::{CACHE_CONTROL, CONTENT_TYPE, ETAG, HeaderMap, IF_NONE_MATCH};
use http::{StatusCode, Uri};
use serde_json::Value;
use tradewind_rules::filters::{FilterEffect, KINDS};

use crate::port::problem;

/// The dashboard's HTML, with placeholders for the parts that the server fills in.
const INDEX: &str = include_str!("index.html");
/// The form that asks for the token.
pub(super) const LOGIN: &str = include_str!("login.html");

macro_rules! files {
    ($($name:literal)*) => { &[$(($name, include_str!($name))),*] };
}

/// The dashboard's files, as `(path, content)`. The scripts in `pages/` import those in
/// `graphics/`, and both import those in `base/`.
const FILES: &[(&str, &str)] = files! {
    "app.js" "frame.js" "icon.svg" "incident.svg" "login.js" "overview.css" "style.css"
    "base/actions.js" "base/commands.js" "base/conditions.js" "base/dialog.js" "base/diff.js"
    "base/dom.js" "base/fetched.js" "base/format.js" "base/requests.js" "base/rights.js"
    "base/routes.js" "base/shell.js" "base/stream.js" "base/tables.js" "base/targets.js"
    "base/headlines.js" "base/worker.js"
    "graphics/chart.js" "graphics/edges.js" "graphics/layout.js" "graphics/matrix.js"
    "graphics/order.js" "graphics/picture.js" "graphics/shelf.js" "graphics/tiles.js"
    "graphics/timeline.js"
    "pages/cache.js" "pages/certificates.js" "pages/changes.js" "pages/explain.js" "pages/health.js"
    "pages/history.js" "pages/journal.js" "pages/leaders.js" "pages/losses.js" "pages/places.js"
    "pages/problems.js" "pages/remedy.js" "pages/sample.js"
    "pages/node.js" "pages/nodes.js" "pages/overview.js" "pages/refusals.js" "pages/regions.js"
    "pages/relays.js" "pages/rollouts.js" "pages/rule.js" "pages/rules.js" "pages/sources.js"
    "pages/steps.js" "pages/target.js" "pages/targets.js" "pages/tenants.js" "pages/traffic.js"
};

/// The content of a file of the dashboard.
pub fn content(name: &str) -> Option<&'static str> {
    FILES.iter().find(|file| file.0 == name).map(|file| file.1)
}

/// Builds the dashboard's HTML. It preloads all modules, so that a browser fetches them in one
/// round trip.
pub(super) fn index() -> String {
    let modules = FILES.iter().filter(|(name, _)| name.ends_with(".js"));
    let links =
        modules.map(|(name, _)| format!("<link rel=\"modulepreload\" href=\"page/{name}\">"));

    let kinds = KINDS.iter().filter_map(|kind| match kind.effect {
        FilterEffect::Protects(_, label) => Some([kind.name, label]),
        FilterEffect::Responds | FilterEffect::Modifies => None,
    });

    INDEX
        .replace("<!-- filter kinds -->", &Value::from_iter(kinds).to_string())
        .replace("<!-- modules -->", &links.collect::<Vec<_>>().join("\n"))
}

/// Handles `GET /page/{file}`. Browsers must revalidate each time, because another release may
/// serve the same URL.
pub(super) async fn file(uri: Uri, headers: HeaderMap) -> Response {
    let Some(content) = uri.path().strip_prefix("/page/").and_then(content) else {
        let detail = format!("file {} not found", uri.path());
        return problem::response(StatusCode::NOT_FOUND, "no_such_path", &detail);
    };

    let tag = format!("\"{}\"", &blake3::hash(content.as_bytes()).to_hex()[..16]);
    let cached = [(ETAG, tag.clone()), (CACHE_CONTROL, "no-cache".to_owned())];
    let known = headers.get_all(IF_NONE_MATCH).iter().filter_map(|tags| tags.to_str().ok());
    if known.flat_map(|tags| tags.split(',')).any(|known| known.trim().ends_with(&tag)) {
        return (StatusCode::NOT_MODIFIED, cached).into_response();
    }

    let kind = match uri.path().rsplit('.').next() {
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    (cached, [(CONTENT_TYPE, kind)], content).into_response()
}

#[cfg(test)]
mod tests {
    use tradewind_test_support::repository_path;

    use super::*;

    #[test]
    fn every_dashboard_asset_is_served() {
        let folder = repository_path("src/control/port/page");
        let entries = |part| std::fs::read_dir(folder.join(part)).unwrap();
        let files = ["", "base", "graphics", "pages"].into_iter().flat_map(entries);
        let served = |name: &str| content(name).is_some();

        for path in files.map(|file| file.unwrap().path()).filter(|path| path.is_file()) {
            let name = path.strip_prefix(&folder).unwrap().to_str().unwrap();
            let is_page = name.ends_with(".rs") || name.ends_with(".html");
            assert!(is_page || served(name), "{name} is not served");
        }
    }

    #[test]
    fn dashboard_assets_fit_size_budget() {
        let size: usize = FILES.iter().map(|file| file.1.len()).sum();
        assert!(size + INDEX.len() + LOGIN.len() < 275_000, "{size} bytes");
    }

    #[test]
    fn dashboard_uses_no_external_imports_or_inline_code() {
        for (name, content) in FILES {
            for line in content.lines().filter(|line| line.contains("import ")) {
                assert!(!line.contains("://"), "{name}: {line}");
            }
            for forbidden in ["innerHTML", "insertAdjacentHTML", "document.write", "eval("] {
                assert!(!content.contains(forbidden), "{name} has {forbidden}");
            }
        }

        for page in [INDEX, LOGIN] {
            for forbidden in ["<style", " style=", "://", " onclick", "<script>"] {
                let found = page
                    .lines()
                    .find(|line| line.contains(forbidden) && !line.contains("placeholder="));
                assert_eq!(found, None, "{forbidden}");
            }
        }
    }
}
