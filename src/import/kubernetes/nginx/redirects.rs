//! Annotations that redirect clients or add hosts.

use serde_json::{Value, json};

use super::settings::NginxSettings;
use crate::draft::Draft;
use crate::missing::Note;

/// Translates `temporal-redirect` and `permanent-redirect`, whose URL often contains nginx
/// variables.
pub(super) fn fixed(settings: &mut NginxSettings, draft: &mut Draft) {
    let mut found = None;
    // `temporal-redirect` comes last, because it takes precedence.
    for (name, default) in [("permanent-redirect", 301), ("temporal-redirect", 302)] {
        let status = settings.number(&format!("{name}-code")).unwrap_or(default);
        if let Some(url) = settings.text(name) {
            found = Some((name, url, status));
        }
    }

    let Some((name, url, status)) = found else { return };
    if let Some(mut redirect) = redirect(&url) {
        redirect["status"] = json!(status);
        return draft.set("redirect", redirect);
    }

    // The route is closed, because without the redirect it would expose the backend.
    let what = format!("{name} {url}: these nginx variables are not supported");
    let instead = "use a redirect with templates; see docs/reference/filters.md#templates";
    draft.note(Note::closing(what, instead));
}

/// Returns the host names in `server-alias`.
pub(super) fn aliases(settings: &mut NginxSettings, draft: &mut Draft) -> Vec<String> {
    let text = settings.text("server-alias").unwrap_or_default().to_ascii_lowercase();

    let mut names = Vec::new();
    for alias in text.split([',', ' ']).filter(|alias| !alias.is_empty()) {
        let name = alias.trim_prefix("*.");
        if name.chars().all(|c| c.is_ascii_alphanumeric() || c == '.' || c == '-') {
            names.push(alias.to_owned());
        } else {
            let what = format!("server-alias {alias}: this pattern is not supported");
            draft.note(Note::new(what, "add a rule that uses hostRegex"));
        }
    }

    names
}

fn redirect(url: &str) -> Option<Value> {
    let mut settings = json!({});
    let mut path = url;

    // Translate the scheme and the host of an absolute URL.
    if !url.starts_with('/')
        && let Some((scheme, rest)) = url.split_once("://")
    {
        match scheme {
            "$scheme" => {}
            "http" | "https" => settings["scheme"] = json!(scheme),
            _ => return None,
        }

        let ends = ["/", "?", "$request_uri", "$uri"].into_iter().filter_map(|end| rest.find(end));
        let (host, after) = rest.split_at(ends.min().unwrap_or(rest.len()));
        path = after;
        match template(host)? {
            pattern if pattern == "{host}" => {}
            pattern if host.contains('$') => settings["hostTemplate"] = json!(pattern),
            _ => settings["host"] = json!(host),
        }
    }

    // Translate the path. A final `$request_uri` stands for the request's path and query.
    match path.strip_suffix("$request_uri") {
        Some("") => {}
        Some(before) if before.contains('?') => return None,
        Some(before) => settings["pathTemplate"] = json!(format!("{}{{path}}", template(before)?)),
        None => {
            let slash = if path.is_empty() || path.starts_with('?') { "/" } else { "" };
            // The `?` at the end drops the query of the request.
            let mark = if path.contains('?') { "" } else { "?" };
            let path = format!("{slash}{path}{mark}");
            if path.contains('$') {
                settings["pathTemplate"] = json!(template(&path)?);
            } else {
                settings["path"] = json!(path);
            }
        }
    }

    Some(settings)
}

/// Converts a text with nginx variables into a template. Returns `None` if a variable has no
/// equivalent placeholder.
fn template(text: &str) -> Option<String> {
    let escaped = |text: &str| text.replace('{', "{{").replace('}', "}}");
    let mut parts = text.split('$');
    let mut template = escaped(parts.next()?);

    for part in parts {
        let length = part.bytes().take_while(|c| c.is_ascii_alphanumeric() || *c == b'_').count();
        let (name, rest) = match part.strip_prefix('{') {
            Some(inner) => inner.split_once('}')?,
            None => part.split_at(length),
        };

        let placeholder = match (name, name.split_once('_')) {
            ("host" | "http_host" | "best_http_host", _) => "host".to_owned(),
            ("uri", _) => "path".to_owned(),
            ("args" | "query_string", _) => "query".to_owned(),
            ("scheme", _) => "scheme".to_owned(),
            (_, Some(("arg", parameter))) => format!("query.{parameter}"),
            (_, Some(("http", header))) => format!("header.{}", header.replace('_', "-")),
            _ => return None,
        };
        template.extend(["{", &placeholder, "}", &escaped(rest)]);
    }

    Some(template)
}
