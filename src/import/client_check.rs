//! Translates another proxy's requirements for client certificates into the filter
//! `clientCertificate`.

use serde_json::json;

use crate::draft::Draft;

const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";

/// The settings of a `clientCertificate` filter.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ClientCheck {
    ca: String,
    pub(crate) common_names: Vec<String>,
    pub(crate) is_optional: bool,
    /// Pairs of a certificate field and the header into which it is copied.
    pub(crate) copied: Vec<(&'static str, &'static str)>,
}

impl ClientCheck {
    /// Creates a check that trusts the certificates in these PEM texts. Other content, such as a
    /// private key, is dropped. Returns `None` if `texts` is empty or any text has no certificate.
    pub(crate) fn trusting(texts: &[String]) -> Option<ClientCheck> {
        let certificates = |text: &String| {
            let bodies = text.split(BEGIN).skip(1).filter_map(|rest| rest.split_once(END));
            let lines = |body: &str| Vec::from_iter(body.split_whitespace()).join("\n");
            let all = bodies.map(|(body, _)| format!("{BEGIN}\n{}\n{END}\n", lines(body)));
            Some(String::from_iter(all)).filter(|all| !all.is_empty())
        };

        let ca: String = texts.iter().map(certificates).collect::<Option<_>>()?;
        (!ca.is_empty()).then(|| ClientCheck { ca, ..ClientCheck::default() })
    }

    /// Adds the `clientCertificate` filter to `draft`. With `spares_http`, requests over plain HTTP
    /// need no certificate.
    pub(crate) fn apply(&self, draft: &mut Draft, spares_http: bool) {
        let mut filter = json!({ "ca": self.ca });
        if !self.common_names.is_empty() {
            filter["commonNames"] = json!(self.common_names);
        }
        if self.is_optional {
            filter["optional"] = json!(true);
        }
        for (field, header) in &self.copied {
            filter["copyFields"][field] = json!(header);
        }

        if spares_http {
            draft.filters.add_when("clientCertificate", filter, json!([{ "scheme": "https" }]));
        } else {
            draft.filters.add("clientCertificate", filter);
        }
    }
}
