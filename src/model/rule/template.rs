//! Texts that are made for each request, of fixed parts and of what the request has.

use crate::rule::{Action, Filter, Redirect, Rule};

/// A part of a text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TemplatePart {
    /// As it stands.
    Text(String),
    /// A value of the request.
    Value(RequestValue),
    /// What the conditions of the rule have captured under this name. For a group of the filter's
    /// own `when`, a space and a scope follow, because other filters may use the same name.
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
    /// The host, with its port where it has one.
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

/// A host and a path that are made for each request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UrlTemplates {
    /// In place of the host; none keeps what is said elsewhere.
    pub host: Option<Vec<TemplatePart>>,
    /// In place of the path, and of the query if it has one.
    pub path: Option<Vec<TemplatePart>>,
}

impl TemplatePart {
    /// The scope, if it is a group of the filter's own `when`.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn scope(&self) -> Option<&str> {
        let TemplatePart::Captured(name) = self else { return None };
        Some(name.split_once(' ')?.1)
    }

    /// Whether it is a header or a query parameter.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn is_named_value(&self) -> bool {
        matches!(self, TemplatePart::Header(_) | TemplatePart::Parameter(_))
    }
}

impl UrlTemplates {
    /// The parts of both templates.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn parts(&self) -> impl Iterator<Item = &TemplatePart> {
        self.host.iter().chain(&self.path).flatten()
    }
}

impl Rule {
    /// Whether a template uses a group of its filter's `when`.
    #[cfg_attr(not(doc), doc(hidden))]
    pub fn uses_groups_of_when(&self) -> bool {
        self.filters.iter().flat_map(Filter::template_parts).any(|part| part.scope().is_some())
    }

    /// Whether something in it is made of parts that its `match` captures.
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
    /// The parts of its templates.
    #[cfg_attr(not(doc), doc(hidden))]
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
