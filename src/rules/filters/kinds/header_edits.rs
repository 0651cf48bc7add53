//! Reads and applies header edits, for both requests and responses.
//!
//! Invariant: no edit touches a field that frames a message or belongs to one connection.

use std::sync::Arc;

use http::header::{
    HeaderMap, HeaderName, HeaderValue, REFERRER_POLICY, STRICT_TRANSPORT_SECURITY,
    X_CONTENT_TYPE_OPTIONS, X_FRAME_OPTIONS,
};
use tradewind_model::limits::HEADER_EDITS;
use tradewind_model::rule::{HeaderEdits, HeaderText, RequestValue, TemplatePart};

use crate::filters::active::EditHead;
use crate::filters::header_spelling::{begins_as, is_misread_as, is_read_as};
use crate::filters::kind::ReadContext;
use crate::filters::received_request::ReceivedRequest;
use crate::filters::template;
use crate::syntax::hidden::HIDDEN;
use crate::syntax::problems::{Findings, InvalidValue, ProblemCode, quoted};
use crate::syntax::section::Section;
use crate::syntax::tree::Tree;
use crate::syntax::{hidden, text};

/// Reads `set`, `add`, `remove` and `security`.
pub(crate) fn read(
    settings: &mut Section<'_>,
    reading: &ReadContext<'_>,
    findings: &mut Findings,
) -> HeaderEdits {
    let set = edited_headers(settings, "set", reading, findings);
    let add = edited_headers(settings, "add", reading, findings);
    let remove = settings.read_list("remove", HEADER_EDITS, header_name, findings);

    for (index, (name, _)) in set.iter().enumerate() {
        if set[..index].iter().any(|(earlier, _)| earlier == name) {
            let detail = format!("{} is set twice", quoted(name));
            findings.note(&settings.pointer_to("set"), ProblemCode::Duplicate, detail);
        }
    }

    let security = settings.flag("security", findings).unwrap_or_default();
    HeaderEdits { set, add, remove, security }
}

/// Reads a list of headers with their values, which are the same for every request.
pub(crate) fn fixed_headers(
    section: &mut Section<'_>,
    key: &str,
    findings: &mut Findings,
) -> Vec<(String, String)> {
    let mut headers = Vec::new();
    for (at, tree) in section.list(key, HEADER_EDITS, findings) {
        let header = Section::open_beside(tree, at, &["name", "value"], &[], findings);
        let Some(mut header) = header else { continue };
        header.require("name", findings);
        header.require("value", findings);

        let name = header.read("name", header_name, findings);
        let value = header.read("value", text::header_value, findings);
        headers.extend(name.zip(value));
    }
    headers
}

/// Reads a list of headers whose values may be templates.
fn edited_headers(
    section: &mut Section<'_>,
    key: &str,
    reading: &ReadContext<'_>,
    findings: &mut Findings,
) -> Vec<(String, HeaderText)> {
    let mut headers = Vec::new();
    for element in section.elements(key, HEADER_EDITS, findings) {
        let Some(mut header) = element.open(findings) else { continue };
        header.require("name", findings);
        if header.has("value") && header.has("template") {
            let detail = "only one of `value` and `template` may be set";
            findings.note(&header.at, ProblemCode::Conflict, detail);
        } else if !header.has("template") {
            header.require("value", findings);
        }

        let name = header.read("name", header_name, findings);
        let fixed = |text: &str| hidden::read(text, reading.state, text::header_value);
        let value = header.read("value", fixed, findings).map(HeaderText::Fixed);
        let template = header.read("template", |text| read_template(text, reading), findings);
        headers.extend(name.zip(value.or(template.map(HeaderText::Template))));
    }
    headers
}

fn read_template(text: &str, reading: &ReadContext<'_>) -> Result<Vec<TemplatePart>, InvalidValue> {
    hidden::check(text, reading.state)?;
    if text == HIDDEN {
        return Ok(vec![TemplatePart::Text(HIDDEN.to_owned())]);
    }
    template::parse(text, reading.matching)
}

/// Returns the JSON pointer and the name of every edited header, including invalid names.
pub(crate) fn names<'s>(settings: &'s Section<'_>) -> Vec<(String, &'s str)> {
    let mut names = Vec::new();
    for key in ["set", "add", "remove"] {
        let Some(Tree::List(items)) = settings.tree(key) else { continue };
        for (index, item) in items.iter().enumerate() {
            let at = format!("{}/{index}", settings.pointer_to(key));
            match item {
                Tree::Text(name) => names.push((at, name.as_str())),
                Tree::Map(entries) => names.extend(entries.iter().find_map(|entry| match entry {
                    (key, Tree::Text(name)) if key == "name" => {
                        Some((at.clone() + "/name", &**name))
                    }
                    _ => None,
                })),
                _ => {}
            }
        }
    }
    names
}

/// Reads the name of a header that rules may edit.
fn header_name(name: &str) -> Result<String, InvalidValue> {
    let name = text::header_name(name)?;
    if name == "host" {
        let error = InvalidValue::new("the \"host\" header cannot be edited");
        return Err(error.hint("use a rewrite filter to change the host"));
    }
    if NOT_EDITABLE.contains(&name.as_str()) {
        return Err(InvalidValue::new(format!("{} is set by the proxy", quoted(&name))));
    }
    Ok(name)
}

/// The edits of an active rule. Names and values were checked when the rule was read.
#[derive(Clone, Debug)]
pub(crate) struct ActiveEdits {
    remove: Vec<HeaderName>,
    /// The headers whose other spellings (such as `x_user` for `x-user`) are removed from the
    /// client's request. This list stays complete even if a rule or a more specific site overrides
    /// the edit (`without`), because its edits do not replace those spellings.
    remove_spellings: Vec<HeaderName>,
    set: Vec<(HeaderName, ActiveText)>,
    add: Vec<(HeaderName, ActiveText)>,
    security: bool,
}

#[derive(Clone, Debug)]
enum ActiveText {
    Fixed(HeaderValue),
    Template(Vec<TemplatePart>),
}

impl ActiveEdits {
    pub(crate) fn of(edits: &HeaderEdits) -> ActiveEdits {
        let field = |(name, text): &(String, HeaderText)| {
            let text = match text {
                HeaderText::Fixed(value) => {
                    ActiveText::Fixed(HeaderValue::from_bytes(value.as_bytes()).ok()?)
                }
                HeaderText::Template(parts) => ActiveText::Template(parts.clone()),
            };
            Some((name.parse().ok()?, text))
        };

        ActiveEdits {
            remove: edits.remove.iter().filter_map(|name| name.parse().ok()).collect(),
            remove_spellings: Vec::new(),
            set: edits.set.iter().filter_map(field).collect(),
            add: edits.add.iter().filter_map(field).collect(),
            security: edits.security,
        }
    }

    /// Compiles edits for requests. There, `remove` and `set` also remove other spellings that a
    /// target may treat as the same header.
    pub(crate) fn of_requests(edits: &HeaderEdits) -> ActiveEdits {
        let mut active = ActiveEdits::of(edits);
        active.remove_spellings.clone_from(&active.remove);
        active.remove_spellings.extend(active.set.iter().map(|(name, _)| name.clone()));
        active.remove_spellings.retain(|name| has_spellings_to_remove(name.as_str()));
        active
    }
}

/// Names the headers that are edited. Their values are left out, because they may be secrets.
pub(super) fn describe(edits: &HeaderEdits) -> String {
    let names = |edits: &[(String, HeaderText)]| {
        edits.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", ")
    };

    let security = if edits.security { "the standard security headers" } else { "" };
    let lists = [
        ("removes", edits.remove.join(", ")),
        ("sets", names(&edits.set)),
        ("adds", names(&edits.add)),
        ("adds", security.to_owned()),
    ];

    let given = lists.iter().filter(|(_, names)| !names.is_empty());
    given.map(|(verb, names)| format!("{verb} {names}")).collect::<Vec<_>>().join("; ")
}

/// Whether an edit of this header must also remove its other spellings, such as `x_user` for
/// `x-user`.
///
/// The headers that the proxy writes itself are exempt, because it already drops their other
/// spellings. Also, `remove: [x_forwarded_for]` must not remove the proxy's own `X-Forwarded-For`.
fn has_spellings_to_remove(name: &str) -> bool {
    let is_own = begins_as(name.as_bytes(), b"x-forwarded-")
        || is_read_as(name, "x-request-id")
        || is_read_as(name, "cdn-loop");
    !is_own && !name.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

impl EditHead for ActiveEdits {
    fn edit(&self, head: &mut HeaderMap, request: &ReceivedRequest<'_>) {
        for name in &self.remove {
            head.remove(name);
        }
        for name in &self.remove_spellings {
            let sent = request.parts.headers.keys();
            for spelling in sent.filter(|sent| is_misread_as(sent.as_str(), name.as_str())) {
                head.remove(spelling);
            }
        }

        for (name, text) in &self.set {
            if let Some(value) = text.value(request) {
                head.insert(name, value);
            }
        }
        for (name, text) in &self.add {
            if let Some(value) = text.value(request) {
                head.append(name, value);
            }
        }

        if self.security {
            add_security(head, request.scheme);
        }
    }

    fn names(&self) -> Vec<HeaderName> {
        let texts = self.set.iter().chain(&self.add).map(|(name, _)| name);
        self.remove.iter().chain(texts).cloned().collect()
    }

    fn keyed_fields(
        &self,
        request: &ReceivedRequest<'_>,
        is_conditional: bool,
        visit: &mut dyn FnMut(&HeaderName, &[u8]),
    ) {
        if is_conditional {
            for name in self.remove.iter().chain(&self.remove_spellings) {
                visit(name, REMOVED);
            }
        }

        let only_address = [TemplatePart::Value(RequestValue::ClientAddress)];
        for (name, text) in self.set.iter().chain(&self.add) {
            match text {
                ActiveText::Fixed(value) => visit(name, value.as_bytes()),
                ActiveText::Template(parts) if !is_conditional && *parts == only_address => {}
                ActiveText::Template(parts) => {
                    let client = &HeaderValue::from_static("{clientAddress}");
                    visit(name, &template::filled(parts, &ReceivedRequest { client, ..*request }));
                }
            }
        }
    }

    fn without(&self, names: &[HeaderName]) -> Option<Arc<dyn EditHead>> {
        if !self.names().iter().any(|name| names.contains(name)) {
            return None;
        }

        let mut rest = self.clone();
        rest.remove.retain(|name| !names.contains(name));
        rest.set.retain(|(name, _)| !names.contains(name));
        rest.add.retain(|(name, _)| !names.contains(name));
        Some(Arc::new(rest))
    }
}

/// Adds the security headers that the response lacks. The application's values take precedence.
fn add_security(head: &mut HeaderMap, scheme: &str) {
    // Without TLS, skip the first entry. That is HSTS, which is valid only over TLS (RFC 6797,
    // section 7.2).
    let skipped = usize::from(scheme != "https");
    for (name, value) in &SECURITY_HEADERS[skipped..] {
        head.entry(name).or_insert_with(|| value.clone());
    }
}

impl ActiveText {
    fn value(&self, request: &ReceivedRequest<'_>) -> Option<HeaderValue> {
        match self {
            ActiveText::Fixed(value) => Some(value.clone()),
            ActiveText::Template(parts) => {
                HeaderValue::from_bytes(&template::filled(parts, request)).ok()
            }
        }
    }
}

/// Marks a removed header in a cache key. No header can have this value.
const REMOVED: &[u8] = b"\0";

/// The headers that `security: true` adds. HSTS must be first, because it is skipped without TLS.
static SECURITY_HEADERS: [(HeaderName, HeaderValue); 4] = [
    (STRICT_TRANSPORT_SECURITY, HeaderValue::from_static("max-age=31536000")),
    (X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
    (X_FRAME_OPTIONS, HeaderValue::from_static("SAMEORIGIN")),
    (REFERRER_POLICY, HeaderValue::from_static("strict-origin-when-cross-origin")),
];

// The headers that rules may not edit. The proxy sets the hop-by-hop headers (RFC 9110, section
// 7.6.1) and the framing headers itself.
const NOT_EDITABLE: [&str; 10] = [
    "connection",
    "content-length",
    "http2-settings",
    "keep-alive",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "expect",
];
