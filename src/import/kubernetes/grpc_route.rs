//! The matches of a GRPCRoute, which have services and methods in place of paths.

use serde_json::{Value, json};

use super::api::checked::Checked;
use super::api::route::{GrpcMatch, MatchType};
use super::http_route::{Match, add_text_conditions};
use crate::syntax::expression::literal;

pub(super) fn read_match(written: &Value) -> Match {
    let written = Checked::<GrpcMatch>::read(written.clone());
    let mut found = Match { notes: written.notes("spec.rules.matches"), ..Match::default() };

    let is_expression = written.method.r#type == Some(MatchType::RegularExpression);
    let service = written.method.service.as_deref();
    let name = written.method.method.as_deref();
    let mut part = |text: Option<&str>| match text {
        Some(text) if !is_expression => literal(text),
        Some(text) if found.check_expression(text) => format!("(?:{text})"),
        _ => "[^/]+".to_owned(),
    };

    let path = match (service, name) {
        (None, None) => None,
        (Some(service), Some(name)) if !is_expression => {
            Some(json!({ "exact": format!("/{service}/{name}") }))
        }
        (Some(service), None) if !is_expression => Some(json!({ "prefix": format!("/{service}") })),
        _ => Some(json!({ "regex": format!("/{}/{}", part(service), part(name)) })),
    };
    found.alternative.extend(path.map(|path| ("path".to_owned(), path)));

    let headers = add_text_conditions(&written.headers, ("headers", "headerText"), &mut found);
    found.conditions = [0, headers, 0];
    found
}
