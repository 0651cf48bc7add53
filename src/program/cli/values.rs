//! Parsers for the values of flags, environment variables and settings.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use tradewind_client::failure::CommandFailure;
use tradewind_model::ids::RuleId;
use tradewind_platform::net::sockets::all_interfaces;
use tradewind_rules::syntax::quantity::parse_duration;

/// Reads the address of a listener: `ADDRESS:PORT`, `localhost:PORT`, or `:PORT` for all
/// interfaces.
pub(super) fn listener(text: &str) -> Result<SocketAddr, String> {
    let text = text.trim();
    if let Ok(address) = text.parse() {
        return Ok(address);
    }

    let example = "use an address such as 127.0.0.1:8080, or :8080 for all interfaces";
    let (host, port) =
        text.rsplit_once(':').ok_or_else(|| format!("expected ADDRESS:PORT; {example}"))?;
    let port = port.parse().map_err(|_| format!("{port:?} is not a port; {example}"))?;
    let ip = match host {
        "" | "*" => all_interfaces(),
        name if name.eq_ignore_ascii_case("localhost") => IpAddr::V4(Ipv4Addr::LOCALHOST),
        _ => return Err(format!("{host:?} is not an IP address; {example}")),
    };
    Ok(SocketAddr::new(ip, port))
}

/// Parses the `HOST[:PORT]` at which other machines reach this one. Puts an IPv6 address in
/// brackets.
pub(super) fn advertised(text: &str) -> Result<String, String> {
    let text = text.trim();
    let example = "use an address such as orch.example.com or 10.0.0.1:7400";
    if let Some((_, rest)) = text.split_once("://") {
        return Err(format!("expected a host, not a URL; use {}", rest.trim_end_matches('/')));
    }

    let is_host = |host: &str| {
        !host.is_empty()
            && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
    };

    // Normalise an IP address, and leave a host name as it is.
    let literal = text.strip_circumfix('[', ']').unwrap_or(text);
    let (ip, read) = match (literal.parse::<IpAddr>(), text.parse::<SocketAddr>()) {
        (Ok(ip @ IpAddr::V6(_)), _) => (Some(ip), format!("[{ip}]")),
        (Ok(ip), _) => (Some(ip), ip.to_string()),
        (_, Ok(at)) => (Some(at.ip()), at.to_string()),
        _ => (None, text.to_owned()),
    };

    if ip.is_some_and(|ip| ip.is_unspecified() || ip.is_multicast()) {
        return Err(format!("this address is not reachable from other machines; {example}"));
    }
    if text.parse::<SocketAddr>().is_ok_and(|at| at.port() == 0) {
        return Err(format!("port 0 cannot be advertised; {example}"));
    }

    // Check the syntax of a host name and of its optional port.
    let (host, port) = text.rsplit_once(':').unwrap_or((text, "1"));
    if ip.is_none() && !(is_host(host) && port.parse::<u16>().is_ok_and(|port| port > 0)) {
        return Err(format!("expected HOST or HOST:PORT; {example}"));
    }
    Ok(read)
}

/// Trims the entries of a list, and drops empty entries, such as the one after a trailing comma.
pub(super) fn entries(list: &[String]) -> Vec<String> {
    let trimmed = list.iter().map(|entry| entry.trim());
    trimmed.filter(|entry| !entry.is_empty()).map(str::to_string).collect()
}

/// Trims the paths of a list, and drops empty paths.
pub(super) fn paths(list: &[PathBuf]) -> Vec<PathBuf> {
    let trimmed = |path: &PathBuf| path.to_str().map_or(path.clone(), |text| text.trim().into());
    list.iter().map(trimmed).filter(|path| !path.as_os_str().is_empty()).collect()
}

pub(super) fn duration(text: &str) -> Result<std::time::Duration, CommandFailure> {
    parse_duration(text).map_err(|_| {
        CommandFailure::usage(format!(
            "invalid duration {text:?}: expected a value such as 1h or 90d"
        ))
    })
}

pub(super) fn rule_id(text: &str) -> Result<RuleId, CommandFailure> {
    RuleId::parse(text).ok_or_else(|| CommandFailure::usage(format!("invalid rule id {text:?}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advertised_address_must_be_connectable() {
        for (text, read) in [
            ("orch.example.com", "orch.example.com"),
            (" orch-1:7400", "orch-1:7400"),
            ("10.0.0.1", "10.0.0.1"),
            ("fd00::1", "[fd00::1]"),
            ("[fd00::1]", "[fd00::1]"),
            ("[fd00::1]:7400", "[fd00::1]:7400"),
        ] {
            assert_eq!(advertised(text).as_deref(), Ok(read), "{text}");
        }
        for bad in ["", ":7400", "a:0", "a:b", "a b", "0.0.0.0", "[::]:7400", "a/b", "a,b"] {
            assert!(advertised(bad).is_err(), "{bad}");
        }
        for bad in ["10.0.0.1:0", "[fd00::1]:0"] {
            assert!(advertised(bad).unwrap_err().contains("port 0"), "{bad}");
        }
        let url = advertised("https://orch.example.com:7400/").unwrap_err();
        assert!(url.ends_with("use orch.example.com:7400"), "{url}");
    }

    #[test]
    fn parses_common_listen_address_formats() {
        let all = all_interfaces();
        assert!(all.is_unspecified());
        for (text, expected) in [
            ("127.0.0.1:8080", SocketAddr::from(([127, 0, 0, 1], 8080))),
            (" [::1]:8080 ", SocketAddr::from(([0, 0, 0, 0, 0, 0, 0, 1], 8080))),
            ("localhost:8080", SocketAddr::from(([127, 0, 0, 1], 8080))),
            (":8080", SocketAddr::new(all, 8080)),
            ("*:8080", SocketAddr::new(all, 8080)),
        ] {
            assert_eq!(listener(text), Ok(expected), "{text}");
        }
        for (text, cause) in [
            ("8080", "expected ADDRESS:PORT"),
            ("127.0.0.1", "expected ADDRESS:PORT"),
            (":http", "\"http\" is not a port"),
            ("127.0.0.1:80800", "\"80800\" is not a port"),
            ("shop.example:8080", "\"shop.example\" is not an IP address"),
        ] {
            let failure = listener(text).unwrap_err();
            assert!(failure.starts_with(cause), "{text}: {failure}");
        }
    }

    #[test]
    fn lists_allow_whitespace_and_trailing_comma() {
        let list = |text: &str| text.split(',').map(str::to_string).collect::<Vec<String>>();
        assert_eq!(entries(&list("a, b ,c,")), ["a", "b", "c"]);
        assert!(entries(&list("")).is_empty());
        let files: Vec<PathBuf> = list("a.pem, b.pem,").into_iter().map(PathBuf::from).collect();
        assert_eq!(paths(&files), [PathBuf::from("a.pem"), PathBuf::from("b.pem")]);
    }
}
