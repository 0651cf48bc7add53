//! Problem documents (RFC 9457), the error responses of the HTTP control ports.
//!
//! This module defines only the document. The code that detects an error chooses the status.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tradewind_model::limits;
use tradewind_proto::error::WireError;
use tradewind_rules::syntax::problems::Problems;

/// The media type of a problem document.
pub(crate) const PROBLEM_JSON: &str = "application/problem+json";

/// An error response in the problem document format (RFC 9457).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProblemDocument {
    #[serde(rename = "type")]
    kind: String,
    title: String,
    status: u16,
    code: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    detail: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    errors: Vec<ProblemError>,
    #[serde(flatten)]
    more: Map<String, Value>,
}

/// A single error within a problem document.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ProblemError {
    /// A JSON pointer to the error in the request body. Empty if it applies to the whole body.
    pub pointer: String,
    /// A stable, machine-readable error code.
    pub code: String,
    /// A human-readable description.
    pub detail: String,
    /// A suggested fix.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) hint: Option<String>,
}

impl ProblemDocument {
    /// Creates a problem from an HTTP status, a stable error code and a short human-readable title.
    pub(crate) fn new(status: u16, code: &str, title: impl Into<String>) -> ProblemDocument {
        ProblemDocument {
            kind: format!("urn:tradewind:problem:{code}"),
            title: title.into(),
            status,
            code: code.to_owned(),
            detail: String::new(),
            errors: Vec::new(),
            more: Map::new(),
        }
    }

    /// Sets the text that explains this occurrence of the problem, and what to do about it.
    pub(crate) fn detail(self, detail: impl Into<String>) -> ProblemDocument {
        ProblemDocument { detail: detail.into(), ..self }
    }

    /// Adds an entry to `errors`, unless there are already `limits::PROBLEM_ERRORS` entries.
    pub fn error(
        mut self,
        pointer: impl Into<String>,
        code: impl Into<String>,
        detail: impl Into<String>,
    ) -> ProblemDocument {
        if self.errors.len() < limits::PROBLEM_ERRORS {
            self.errors.push(ProblemError {
                pointer: pointer.into(),
                code: code.into(),
                detail: detail.into(),
                hint: None,
            });
        }
        self
    }

    /// Adds the problems of a rule document to `errors`.
    pub fn findings(mut self, problems: &Problems) -> ProblemDocument {
        for problem in problems.list() {
            self = self.error(&*problem.pointer, problem.code.as_str(), &*problem.detail);
            if let Some(last) = self.errors.last_mut() {
                last.hint.clone_from(&problem.hint);
            }
        }

        if problems.more() > 0 {
            return self.with("more", problems.more());
        }
        self
    }

    /// Adds an extension member, such as the current version.
    pub fn with(mut self, member: &str, value: impl Into<Value>) -> ProblemDocument {
        self.more.insert(member.to_owned(), value.into());
        self
    }

    pub(crate) fn status(&self) -> u16 {
        self.status
    }

    /// The stable error code.
    pub fn code(&self) -> &str {
        &self.code
    }

    pub fn title(&self) -> &str {
        &self.title
    }

    /// The explanation of this occurrence of the problem, which may be empty.
    pub fn detail_text(&self) -> &str {
        &self.detail
    }

    pub fn errors(&self) -> &[ProblemError] {
        &self.errors
    }

    /// Returns an extension member.
    pub fn member(&self, name: &str) -> Option<&Value> {
        self.more.get(name)
    }

    pub(crate) fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("strings, numbers and JSON values always serialise")
    }

    /// Reads a received document; missing members are empty.
    pub fn from_json(bytes: &[u8]) -> Result<ProblemDocument, WireError> {
        let problem: ProblemDocument =
            serde_json::from_slice(bytes).map_err(|_| WireError::Undecodable("problem"))?;
        if problem.errors.len() > limits::PROBLEM_ERRORS {
            return Err(WireError::TooLarge("errors"));
        }
        Ok(problem)
    }
}
