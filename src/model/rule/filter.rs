//! The filters of a rule, which change or answer a request before or after it is forwarded.

use std::any::Any;
use std::fmt::Debug;
use std::sync::Arc;

use crate::rule::{Alternative, TemplatePart, UrlTemplates};

/// A change to the request or the response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Filter {
    /// Edits to the headers that the target sees.
    RequestHeaders(HeaderEdits),
    /// Edits to the headers that the client sees.
    ResponseHeaders(HeaderEdits),
    /// Rewrites the host or path that the target sees.
    Rewrite(Rewrite),
    /// Any other filter. Its module in `rules/filters/` defines the type of its settings.
    Other(Arc<dyn FilterSettings>),
    /// A filter that applies only to some requests.
    Conditional(Box<ConditionalFilter>),
}

/// A filter for the requests that meet one of its conditions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConditionalFilter {
    /// The conditions, of which a request must meet at least one. Invariant: never empty.
    pub when: Vec<Alternative>,
    /// The filter to apply. Invariant: not `Filter::Conditional`.
    pub filter: Filter,
}

/// The type-erased settings of a filter. `Filter::settings` downcasts them.
pub trait FilterSettings: Any + Debug + Send + Sync {
    /// Whether `other` has the same type and value. Implementations call `same`.
    fn equals(&self, other: &dyn FilterSettings) -> bool;

    /// The match conditions within the settings, so that the memory of their regexes can be
    /// counted.
    fn conditions(&self) -> Vec<&Alternative> {
        Vec::new()
    }

    /// The parts of all templates within the settings.
    fn template_parts(&self) -> &[TemplatePart] {
        &[]
    }

    /// Whether the filter protects targets by refusing requests. A node that does not know the
    /// filter would let those requests through.
    fn protects(&self) -> bool {
        false
    }

    /// Whether the filter keeps state, so that rules with equal settings cannot share one instance.
    fn remembers(&self) -> bool {
        false
    }
}

/// Whether both settings are of one type and equal.
pub fn same<T: Any + PartialEq>(one: &T, other: &dyn FilterSettings) -> bool {
    (other as &dyn Any).downcast_ref() == Some(one)
}

impl PartialEq for dyn FilterSettings {
    fn eq(&self, other: &dyn FilterSettings) -> bool {
        self.equals(other)
    }
}

impl Eq for dyn FilterSettings {}

impl Filter {
    /// Returns the settings of a `Filter::Other`, if they have the type `T`.
    pub fn settings<T: Any>(&self) -> Option<&T> {
        let Filter::Other(settings) = self else { return None };
        (&**settings as &dyn Any).downcast_ref()
    }

    /// Unwraps a conditional filter into the inner filter and its conditions. Any other filter is
    /// returned with no conditions.
    pub fn parts(&self) -> (&Filter, &[Alternative]) {
        match self {
            Filter::Conditional(conditional) => (&conditional.filter, &conditional.when),
            other => (other, &[]),
        }
    }

    /// Whether the filter protects targets by refusing requests.
    pub fn protects(&self) -> bool {
        matches!(self, Filter::Other(settings) if settings.protects())
    }

    /// Whether the filter keeps state, so that rules with equal settings cannot share one instance.
    pub fn remembers(&self) -> bool {
        matches!(self.parts().0, Filter::Other(settings) if settings.remembers())
    }

    /// The conditions in the filter's `when` and in its settings.
    pub(crate) fn conditions(&self) -> impl Iterator<Item = &Alternative> {
        let (filter, when) = self.parts();
        let own = match filter {
            Filter::Other(settings) => settings.conditions(),
            _ => Vec::new(),
        };
        when.iter().chain(own)
    }
}

/// Header edits: removed first, then set, then added.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeaderEdits {
    /// Headers to set, replacing any existing values.
    pub set: Vec<(String, HeaderText)>,
    /// Headers to append to any existing values.
    pub add: Vec<(String, HeaderText)>,
    /// The names of headers to remove.
    pub remove: Vec<String>,
    /// Whether to add the usual security headers to a response that lacks them.
    pub security: bool,
}

/// What an edit writes into a header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HeaderText {
    /// A constant value.
    Fixed(String),
    /// A template that is expanded for each request.
    Template(Vec<TemplatePart>),
}

/// What the target sees in place of the received host and path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rewrite {
    /// New Host, with optional port.
    pub host: Option<String>,
    /// New path; the query stays.
    pub path: Option<PathRewrite>,
    /// Whether a rewritten prefix is mapped back in responses: in relative paths, and in the paths
    /// of cookies.
    pub map_paths: bool,
    /// Templates for the host and path. Invariant: a part with a template is not also set in `host`
    /// or `path`.
    pub templates: Option<Box<UrlTemplates>>,
}

/// A new path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PathRewrite {
    /// Replaces the whole path.
    Whole(String),
    /// Replaces the matched prefix. Invariant: every alternative has a prefix path.
    Prefix(String),
}
