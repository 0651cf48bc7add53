//! The files of the page, as they are in this folder; no build step changes them.

use axum::extract::Path;
use axum::response::{IntoResponse, Response};
use http::header::{CACHE_CONTROL, CONTENT_TYPE, ETAG, HeaderMap, IF_NONE_MATCH};
use http::{StatusCode, Uri};

use crate::port::problem;

/// The page itself, with a place for its tables.
pub(super) const INDEX: &str = include_str!("index.html");
/// The form that asks for the token.
pub(super) const LOGIN: &str = include_str!("login.html");

/// A script.
const JS: &str = "text/javascript; charset=utf-8";

/// Name, content type and content.
const FILES: [(&str, &str, &str); 32] = [
    ("style.css", "text/css; charset=utf-8", include_str!("style.css")),
    ("icon.svg", "image/svg+xml", include_str!("icon.svg")),
    ("actions.js", JS, include_str!("actions.js")),
    ("app.js", JS, include_str!("app.js")),
    ("cache.js", JS, include_str!("cache.js")),
    ("certificates.js", JS, include_str!("certificates.js")),
    ("changes.js", JS, include_str!("changes.js")),
    ("chart.js", JS, include_str!("chart.js")),
    ("commands.js", JS, include_str!("commands.js")),
    ("diff.js", JS, include_str!("diff.js")),
    ("dom.js", JS, include_str!("dom.js")),
    ("explain.js", JS, include_str!("explain.js")),
    ("format.js", JS, include_str!("format.js")),
    ("health.js", JS, include_str!("health.js")),
    ("history.js", JS, include_str!("history.js")),
    ("matrix.js", JS, include_str!("matrix.js")),
    ("nodes.js", JS, include_str!("nodes.js")),
    ("order.js", JS, include_str!("order.js")),
    ("refusals.js", JS, include_str!("refusals.js")),
    ("regions.js", JS, include_str!("regions.js")),
    ("relays.js", JS, include_str!("relays.js")),
    ("requests.js", JS, include_str!("requests.js")),
    ("rights.js", JS, include_str!("rights.js")),
    ("rollouts.js", JS, include_str!("rollouts.js")),
    ("rules.js", JS, include_str!("rules.js")),
    ("shell.js", JS, include_str!("shell.js")),
    ("sources.js", JS, include_str!("sources.js")),
    ("steps.js", JS, include_str!("steps.js")),
    ("stream.js", JS, include_str!("stream.js")),
    ("tables.js", JS, include_str!("tables.js")),
    ("timeline.js", JS, include_str!("timeline.js")),
    ("worker.js", JS, include_str!("worker.js")),
];

/// The content of a file of the dashboard.
pub fn content(name: &str) -> Option<&'static str> {
    FILES.iter().find(|file| file.0 == name).map(|file| file.2)
}

/// `GET /page/{file}`. Browsers ask each time whether a file has changed: another release may serve
/// the same address.
pub(super) async fn file(Path(name): Path<String>, uri: Uri, headers: HeaderMap) -> Response {
    let Some((_, kind, content)) = FILES.iter().find(|file| file.0 == name) else {
        let detail = format!("there is no file {}", uri.path());
        return problem::response(StatusCode::NOT_FOUND, "no_such_path", &detail);
    };
    let tag = format!("\"{}\"", &blake3::hash(content.as_bytes()).to_hex()[..16]);
    let cached = [(ETAG, tag.clone()), (CACHE_CONTROL, "no-cache".to_owned())];
    let known = headers.get_all(IF_NONE_MATCH).iter().filter_map(|tags| tags.to_str().ok());
    if known.flat_map(|tags| tags.split(',')).any(|known| known.trim().ends_with(&tag)) {
        return (StatusCode::NOT_MODIFIED, cached).into_response();
    }
    (cached, [(CONTENT_TYPE, *kind)], *content).into_response()
}

#[cfg(test)]
mod tests {
    use tradewind_test_support::repository_path;

    use super::*;

    #[test]
    fn all_files_are_small_and_load_nothing_from_elsewhere() {
        let folder = repository_path("src/control/port/page");
        let files = std::fs::read_dir(folder).unwrap().map(|file| file.unwrap().path());
        let served = |name: &str| FILES.iter().any(|file| file.0 == name);
        for path in files {
            let name = path.file_name().unwrap().to_str().unwrap();
            let is_page = name.ends_with(".rs") || name.ends_with(".html");
            assert!(is_page || served(name), "{name} is not served");
        }
        let size: usize = FILES.iter().map(|file| file.2.len()).sum();
        assert!(size + INDEX.len() + LOGIN.len() < 200_000, "{size} bytes");
        for (name, _, content) in FILES {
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
