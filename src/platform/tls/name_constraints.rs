//! Applies the name constraints of a CA (RFC 5280, section 4.2.1.10) to a name given as plain text.
//!
//! webpki checks each alternative name only against the constraints of its own type, and does not
//! check common names. Rules compare names as plain text, so this module infers the type from the
//! text: for example, `a@b.example` is checked as a mailbox. As in OpenSSL, no constraints apply to
//! a name such as `Billing`.

use std::net::IpAddr;

use x509_parser::extensions::{GeneralName, GeneralSubtree, NameConstraints};

/// The type of a name, as inferred from its text.
#[derive(Clone, Copy)]
enum Form<'n> {
    Address(IpAddr),
    Uri,
    Mailbox { whole: &'n str, host: &'n str },
    Host(&'n str),
    Other,
}

/// Whether a CA with these constraints may certify the name.
pub(super) fn permit(constraints: &NameConstraints<'_>, name: &str) -> bool {
    let form = Form::of(name);
    let compare = |subtrees: &Option<Vec<GeneralSubtree<'_>>>| -> Vec<bool> {
        subtrees.iter().flatten().filter_map(|it| form.is_within(&it.base)).collect()
    };

    let permitted = compare(&constraints.permitted_subtrees);
    let excluded = compare(&constraints.excluded_subtrees);

    if let Form::Uri = form {
        // If a CA has any URI constraint, all URIs are refused, as in webpki.
        return permitted.is_empty() && excluded.is_empty();
    }
    (permitted.is_empty() || permitted.contains(&true)) && !excluded.contains(&true)
}

impl Form<'_> {
    fn of(name: &str) -> Form<'_> {
        let is_of_host = |it: char| it.is_alphanumeric() || "-_.*".contains(it);
        if let Ok(address) = name.parse() {
            Form::Address(address)
        } else if name.contains(':') && !name.contains(' ') {
            Form::Uri
        } else if let Some((_, host)) = name.rsplit_once('@') {
            Form::Mailbox { whole: name, host }
        } else if name.contains('.') && name.chars().all(is_of_host) {
            Form::Host(name.trim_end_matches('.'))
        } else {
            Form::Other
        }
    }

    /// Whether the name lies within `subtree`. Returns `None` if the subtree is for another type of
    /// name.
    fn is_within(self, subtree: &GeneralName<'_>) -> Option<bool> {
        Some(match (self, subtree) {
            (Form::Address(IpAddr::V4(address)), GeneralName::IPAddress(range)) => {
                is_in_range(&address.octets(), range)
            }
            (Form::Address(IpAddr::V6(address)), GeneralName::IPAddress(range)) => {
                is_in_range(&address.octets(), range)
            }
            (Form::Uri, GeneralName::URI(_)) => false,
            (Form::Mailbox { whole, host }, GeneralName::RFC822Name(base)) => {
                whole.eq_ignore_ascii_case(base) || is_named_by(host, base)
            }
            (Form::Host(host), GeneralName::DNSName(base)) => {
                is_named_by(host, base) || is_named_by(host, &format!(".{base}"))
            }
            _ => return None,
        })
    }
}

/// Whether `host` matches the `base` of a constraint. A base with a leading dot matches its
/// subdomains, and an empty base matches all hosts.
fn is_named_by(host: &str, base: &str) -> bool {
    if base.is_empty() || base.starts_with('.') {
        host.to_ascii_lowercase().ends_with(&base.to_ascii_lowercase())
    } else {
        host.eq_ignore_ascii_case(base)
    }
}

/// Whether `address` lies in `range`, which is a network address followed by its mask.
fn is_in_range(address: &[u8], range: &[u8]) -> bool {
    let (network, mask) = range.split_at(range.len() / 2);
    network.len() == address.len()
        && (0..address.len()).all(|at| address[at] & mask[at] == network[at] & mask[at])
}

#[cfg(test)]
mod tests {
    use GeneralName::{DNSName, IPAddress, RFC822Name, URI};

    use super::*;

    #[test]
    fn x509_name_constraints_apply_per_name_type() {
        let subtrees =
            |bases: Vec<_>| Some(bases.into_iter().map(|base| GeneralSubtree { base }).collect());
        let constraints = NameConstraints {
            permitted_subtrees: subtrees(vec![
                DNSName("partner.example"),
                DNSName(".shop.example"),
                IPAddress(&[10, 0, 0, 0, 255, 0, 0, 0]),
                RFC822Name("partner.example"),
            ]),
            excluded_subtrees: subtrees(vec![DNSName("bank.partner.example"), URI("a.example")]),
        };

        for (name, expected) in [
            ("partner.example", true),
            ("A.Partner.example", true),
            ("nopartner.example", false),
            ("a.shop.example", true),
            ("shop.example", false),
            ("a.BANK.partner.example.", false),
            ("*.company.example", false),
            ("10.1.2.3", true),
            ("192.0.2.1", false),
            ("a00::1", false),
            ("anna@partner.example", true),
            ("anna@a.partner.example", false),
            ("spiffe://a.example/shop", false),
            ("Billing", true),
            ("Partner Inc.", true),
        ] {
            assert_eq!(permit(&constraints, name), expected, "{name}");
        }
    }
}
