//! Translates the annotations `mirror-target`, `mirror-host` and `mirror-request-body`.

use serde_json::json;

use super::settings::{NginxSettings, is_off};
use crate::draft::Draft;
use crate::mirrors::{digest, skipped};
use crate::weights::TargetSet;

pub(super) fn read(settings: &mut NginxSettings, draft: &mut Draft) {
    let Some(target) = settings.text("mirror-target").filter(|it| !is_off(it)) else { return };
    let (scheme, rest) = target.split_once("://").unwrap_or(("http", &target));
    let (authority, path) = rest.split_at(rest.find(['/', '$']).unwrap_or(rest.len()));

    // Rewrite the host and path of the copies. As in ingress-nginx, the default host is the name of
    // the target without its port.
    let name = authority.rsplit_once(':').filter(|(_, port)| !port.ends_with(']'));
    let host = settings.text("mirror-host");
    let mut rewrite =
        json!({ "host": host.as_deref().or(name.map(|it| it.0)).or(Some(authority)) });
    match path.strip_suffix("$request_uri").map(|start| start.trim_end_matches('/')) {
        Some("") => {}
        Some(start) => rewrite["pathTemplate"] = json!(format!("{start}{{path}}")),
        None if path.is_empty() => {}
        None => rewrite["path"] = json!(path),
    }

    if rewrite.to_string().contains('$') {
        let note =
            skipped("$request_uri is the only variable supported in mirror-target and mirror-host");
        return draft.note(note);
    }

    // Build the rule that receives the copies.
    let mut service = Draft::default();
    service.filters.add("rewrite", rewrite);
    if scheme == "https" {
        // nginx does not verify the certificate of a mirror either.
        service.accept_any_certificate();
    }

    let url = format!("{scheme}://{authority}");
    service.set_services(vec![TargetSet {
        name: authority.to_owned(),
        service: format!("mirror/{}", digest(&url)),
        weight: 1,
        targets: vec![json!({ "url": url })],
        ..TargetSet::default()
    }]);

    let omits_body = settings.text("mirror-request-body").is_some_and(|it| is_off(&it));
    draft.mirrors.push((if omits_body { json!({ "omitBody": true }) } else { json!({}) }, service));
}
