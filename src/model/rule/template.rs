//! Templates, which build a text for each request from literals and values of the request.

use crate::rule::{Action, Filter, Redirect, Rule};

/// One part of a template.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TemplatePart {
    /// Literal text.
    Text(String),
    /// A value of the request.
    Value(RequestValue),
    /// The text that the rule's conditions captured under this name.
    ///
    /// For a capture group in the filter's own `when`, the name is followed by a space and a scope.
    /// The scope distinguishes it from groups of the same name in other filters.
    Captured(String),
    /// The first value of the request header with this name, which is in lower case.
    Header(String),
    /// The first value of the query parameter with this name, decoded.
    Parameter(String),
}

/// A value of the request as the client sent it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestValue {
    /// The address of the client, without port.
    ClientAddress,
    /// The host, including any port.
    Host,
    /// `http` or `https`.
    Scheme,
    /// The method.
    Method,
    /// The path, without the query.
    Path,
    /// The query, without the question mark; may be empty.
    Query,
}

/// Templates for the host and path of a rewrite or redirect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UrlTemplates {
    /// The template that replaces the host, if any.
    pub host: Option<Vec<TemplatePart>>,
    /// The template that replaces the path. If the template has a query, it also replaces the
    /// query.
    pub path: Option<Vec<TemplatePart>>,
}

impl TemplatePart {
    /// The suffix that ties a capture group to its filter's `when`. Returns `None` for any other
    /// part.
    pub fn scope(&self) -> Option<&str> {
        let TemplatePart::Captured(name) = self else { return None };
        Some(name.split_once(' ')?.1)
    }

    /// Whether this part refers to a header or a query parameter.
    pub fn is_named_value(&self) -> bool {
        matches!(self, TemplatePart::Header(_) | TemplatePart::Parameter(_))
    }
}

impl UrlTemplates {
    /// The parts of both templates.
    pub fn parts(&self) -> impl Iterator<Item = &TemplatePart> {
        self.host.iter().chain(&self.path).flatten()
    }
}

impl Rule {
    /// Whether any template of the rule uses text that the rule's `match` captures.
    pub fn uses_captures(&self) -> bool {
        let of_action = match &self.action {
            Action::Redirect(redirect) => redirect.templates.as_deref(),
            _ => None,
        };
        let is_captured = |part: &TemplatePart| {
            matches!(part, TemplatePart::Captured(_)) && part.scope().is_none()
        };

        of_action.into_iter().flat_map(UrlTemplates::parts).any(is_captured)
            || self.filters.iter().any(|filter| filter.template_parts().any(is_captured))
    }
}

impl Filter {
    /// The parts of all templates in the filter.
    pub fn template_parts(&self) -> Box<dyn Iterator<Item = &TemplatePart> + '_> {
        use super::HeaderText;

        match self.parts().0 {
            Filter::RequestHeaders(edits) | Filter::ResponseHeaders(edits) => {
                let texts = edits.set.iter().chain(&edits.add).map(|(_, text)| text);
                Box::new(texts.flat_map(|text| match text {
                    HeaderText::Template(parts) => parts.as_slice(),
                    HeaderText::Fixed(_) => &[],
                }))
            }
            Filter::Rewrite(rewrite) => {
                Box::new(rewrite.templates.iter().flat_map(|templates| templates.parts()))
            }
            Filter::Other(settings) if !settings.template_parts().is_empty() => {
                Box::new(settings.template_parts().iter())
            }
            other => {
                let redirect = other.settings::<Redirect>();
                let templates = redirect.and_then(|redirect| redirect.templates.as_deref());
                Box::new(templates.into_iter().flat_map(UrlTemplates::parts))
            }
        }
    }
}
