//! The request headers that a rule's authentication sets, and those that its conditions read.

use std::collections::BTreeSet;

use tradewind_proto::v1 as proto;

use crate::filters::header_spelling::is_read_as;

/// How one version of a rule uses request headers. All names are in lower case.
#[derive(Debug, Default)]
pub struct HeaderUse {
    /// The headers in which authentication passes the user's identity to the target.
    /// `Authorization` is excluded, because it also holds the client's credentials.
    pub authenticated: BTreeSet<String>,
    /// The headers on which a decision depends.
    pub read: BTreeSet<(Reader, String)>,
    /// The headers that `requestHeaders` sets or removes in every request.
    replaced: BTreeSet<String>,
}

/// A setting that reads a request header. All but `Dispatch` run before authentication.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reader {
    Match,
    When,
    Access,
    RateLimitKey,
    Dispatch,
}

impl HeaderUse {
    pub fn of(rule: &proto::RuleData) -> HeaderUse {
        let mut found = HeaderUse::default();
        let alternatives = rule.r#match.iter().flat_map(|matching| &matching.any);
        found.add_read(Reader::Match, alternatives.flat_map(compared_headers));

        for filter in &rule.filters {
            found.authenticated.extend(identity_headers(filter).map(str::to_owned));
            found.add_read(Reader::When, filter.when.iter().flat_map(compared_headers));

            let access = filter.access.iter().flat_map(|it| it.allow.iter().chain(&it.deny));
            found.add_read(Reader::Access, access.flat_map(compared_headers));

            if let Some(key) = filter.rate_limit.as_ref().and_then(|limit| limit.key.as_ref()) {
                let in_template = key.template.split("{header.").skip(1);
                let names = in_template.filter_map(|rest| rest.split('}').next());
                found.add_read(Reader::RateLimitKey, names.chain([key.header.as_str()]));
            }

            let keys = filter.dispatch.iter().flat_map(|dispatch| &dispatch.by);
            found.add_read(Reader::Dispatch, keys.map(|key| key.header.as_str()));

            if let Some(edits) = &filter.request_headers
                && filter.when.is_empty()
            {
                let set = edits.set.iter().filter(|header| header.template.is_empty());
                found.replaced.extend(set.map(|header| &header.name).chain(&edits.remove).cloned());
            }
        }
        found
    }

    /// Whether authentication sets this header, in any spelling.
    pub fn authenticates(&self, header: &str) -> bool {
        self.authenticated.iter().any(|name| is_read_as(name, header))
    }

    /// Whether `requestHeaders` always discards the client's value of this header.
    pub fn replaces(&self, header: &str) -> bool {
        self.replaced.iter().any(|name| is_read_as(name, header))
    }

    fn add_read<'n>(&mut self, reader: Reader, names: impl Iterator<Item = &'n str>) {
        let names = names.filter(|name| !name.is_empty());
        self.read.extend(names.map(|name| (reader, name.to_ascii_lowercase())));
    }
}

impl Reader {
    /// The name of the setting in a rule document.
    pub fn field(self) -> &'static str {
        match self {
            Reader::Match => "match",
            Reader::When => "when",
            Reader::Access => "access",
            Reader::RateLimitKey => "rateLimit.key",
            Reader::Dispatch => "dispatch.by.header",
        }
    }
}

fn identity_headers(filter: &proto::Filter) -> impl Iterator<Item = &str> {
    let user = filter.basic_auth.iter().map(|basic| &basic.user_header);
    let copied = filter.forward_auth.iter().flat_map(|forward| &forward.copy_headers);
    let claims = filter.jwt.iter().flat_map(|jwt| jwt.copy_claims.values());
    let fields = filter.client_certificate.iter().flat_map(|it| it.copy_fields.values());
    let names = user.chain(copied).chain(claims).chain(fields).map(String::as_str);
    names.filter(|name| !name.is_empty() && *name != "authorization")
}

fn compared_headers(alternative: &proto::Alternative) -> impl Iterator<Item = &str> {
    let negated = alternative.not.iter().map(|not| (&not.headers, &not.header_text));
    let conditions = negated.chain([(&alternative.headers, &alternative.header_text)]);
    conditions
        .flat_map(|(exact, texts)| exact.keys().chain(texts.iter().map(|text| &text.name)))
        .map(String::as_str)
}
