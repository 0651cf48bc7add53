//! `GET /openapi.json`: the part of `src/control/openapi.yaml` that describes one port.

use std::sync::OnceLock;

use axum::response::{IntoResponse, Response};
use http::header::CONTENT_TYPE;
use serde_json::{Value, json};

use super::caller::ControlPort;

/// Responds with the OpenAPI description of `port`.
pub fn response(port: ControlPort) -> Response {
    static TEXTS: [OnceLock<String>; 2] = [const { OnceLock::new() }; 2];
    let text = TEXTS[port as usize].get_or_init(|| text(port));
    ([(CONTENT_TYPE, "application/json")], text.as_str()).into_response()
}

fn text(port: ControlPort) -> String {
    let mut description: Value =
        serde_saphyr::from_str(include_str!("../openapi.yaml")).expect("a test has read the file");
    let tag = json!(match port {
        ControlPort::Orchestrator => "orchestrator",
        ControlPort::Peer => "node",
    });

    let is_served =
        |operation: &Value| operation["tags"].as_array().is_some_and(|all| all.contains(&tag));
    if let Some(paths) = description["paths"].as_object_mut() {
        paths.retain(|_, item| item.as_object().is_some_and(|item| item.values().any(is_served)));
    }

    // A relative URL also works behind a reverse proxy.
    description["servers"] = json!([{ "url": "." }]);
    description.to_string()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::port::caller::{Right, required};

    /// A test of `caller` compares its table with the routers.
    #[test]
    fn openapi_spec_matches_endpoints_and_auth_requirements() {
        for port in [ControlPort::Peer, ControlPort::Orchestrator] {
            let description: Value = serde_json::from_str(&text(port)).unwrap();
            let mut described = BTreeSet::new();
            for (path, item) in description["paths"].as_object().unwrap() {
                let parts = path.split('/').map(|it| if it.starts_with('{') { "{}" } else { it });
                let path = parts.collect::<Vec<_>>().join("/");
                for (method, operation) in item.as_object().unwrap() {
                    let method = method.to_uppercase();
                    let is_open = required(&method.parse().unwrap(), &path) == Right::Open;
                    assert_eq!(operation["security"] == json!([]), is_open, "{method} {path}");
                    described.insert(format!("{method} {path}"));
                }
            }
            assert_eq!(described, port.endpoints().into_iter().collect());
        }
    }
}
