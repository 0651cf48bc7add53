//! The PROXY protocol: a load balancer in front of this node announces the client's address, and in
//! version 2 whether the client has used TLS.
//!
//! Versions 1 and 2, as specified in HAProxy's `proxy-protocol.txt`. Only configured networks are
//! trusted, and every connection from them must begin with a header: a receiver must not guess.
//! Reads nothing behind the header.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};

use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use crate::transport::proxy_header::SIGNATURE;

/// The content of a PROXY header.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Announced {
    /// The client's address. `None` if the connection is the load balancer's own, the client is
    /// unknown, or the protocol is not TCP.
    pub(crate) client: Option<IpAddr>,
    pub(crate) port: Option<u16>,
    /// The address to which the client has connected.
    pub(crate) destination: Option<SocketAddr>,
    /// Whether the client connected to the load balancer over TLS.
    pub(crate) uses_tls: bool,
}

/// Reads a PROXY header of version 1 or 2.
pub(crate) async fn read(stream: &mut TcpStream) -> io::Result<Announced> {
    let mut start = [0u8; SIGNATURE.len()];
    stream.read_exact(&mut start).await?;

    // Read version 2, which is binary and states its length.
    if start == SIGNATURE {
        let mut fixed = [0u8; 4];
        stream.read_exact(&mut fixed).await?;
        let length = usize::from(u16::from_be_bytes([fixed[2], fixed[3]]));
        if length > V2_BYTES_MAX {
            return Err(malformed());
        }

        let mut rest = vec![0u8; length];
        stream.read_exact(&mut rest).await?;
        return version_2(fixed[0], fixed[1], &rest).ok_or_else(malformed);
    }

    // Read version 1, which is a single line of text.
    let mut line = start.to_vec();
    while !line.ends_with(b"\n") {
        let room = V1_BYTES_MAX - line.len();
        let mut ahead = [0u8; V1_BYTES_MAX];
        if room == 0 || !line.starts_with(b"PROXY ") {
            return Err(malformed());
        }

        // Peeking avoids consuming the client's bytes, which follow the line.
        let peeked = stream.peek(&mut ahead[..room]).await?;
        let end = ahead[..peeked].iter().position(|byte| *byte == b'\n');
        let length = end.map_or(peeked, |end| end + 1);
        if length == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }

        stream.read_exact(&mut ahead[..length]).await?;
        line.extend_from_slice(&ahead[..length]);
    }

    std::str::from_utf8(&line).ok().and_then(version_1).ok_or_else(malformed)
}

/// Parses a line such as `PROXY TCP4 192.0.2.1 198.51.100.1 56324 443`, including its CRLF. Returns
/// `None` if the line is malformed.
fn version_1(line: &str) -> Option<Announced> {
    let words: Vec<&str> = line.strip_suffix("\r\n")?.split(' ').collect();
    if words.get(..2) == Some(&["PROXY", "UNKNOWN"]) {
        return Some(Announced::default());
    }

    let ["PROXY", family, source, destination, from, to] = words[..] else { return None };
    let port = from.parse().ok()?;
    let destination_port = to.parse().ok()?;
    let source: IpAddr = source.parse().ok()?;
    let destination: IpAddr = destination.parse().ok()?;

    let matches_family = match family {
        "TCP4" => source.is_ipv4() && destination.is_ipv4(),
        "TCP6" => source.is_ipv6() && destination.is_ipv6(),
        _ => false,
    };
    matches_family.then_some(Announced {
        client: Some(source),
        port: Some(port),
        destination: Some(SocketAddr::new(destination, destination_port)),
        uses_tls: false,
    })
}

/// Parses the binary header of version 2. Returns `None` if it is malformed. All extensions except
/// the TLS extension are ignored.
fn version_2(command: u8, family: u8, rest: &[u8]) -> Option<Announced> {
    match (command, family) {
        // The connection is the load balancer's own (LOCAL), or the client's address is
        // unspecified.
        (0x20, _) | (0x21, 0x00) => Some(Announced::default()),
        // UDP and UNIX sockets are treated as unspecified.
        (0x21, 0x12 | 0x22 | 0x31 | 0x32) => Some(Announced::default()),
        (0x21, 0x11) => tcp_addresses::<4>(rest),
        (0x21, 0x21) => tcp_addresses::<16>(rest),
        _ => None,
    }
}

/// Parses two addresses of `N` bytes, their ports, and the extensions.
fn tcp_addresses<const N: usize>(bytes: &[u8]) -> Option<Announced>
where
    IpAddr: From<[u8; N]>,
{
    let (source, rest) = bytes.split_first_chunk::<N>()?;
    let (destination, rest) = rest.split_first_chunk::<N>()?;
    let (port, rest) = rest.split_first_chunk()?;
    let (destination_port, extensions) = rest.split_first_chunk()?;

    Some(Announced {
        client: Some(IpAddr::from(*source)),
        port: Some(u16::from_be_bytes(*port)),
        destination: Some(SocketAddr::new(
            IpAddr::from(*destination),
            u16::from_be_bytes(*destination_port),
        )),
        uses_tls: uses_tls(extensions),
    })
}

/// Whether the extensions say that the client used TLS: `PP2_TYPE_SSL` with the flag
/// `PP2_CLIENT_SSL`.
fn uses_tls(mut extensions: &[u8]) -> bool {
    while let [kind, high, low, rest @ ..] = extensions {
        let Some((value, next)) = rest.split_at_checked(u16::from_be_bytes([*high, *low]).into())
        else {
            return false;
        };
        if *kind == 0x20 {
            return value.first().is_some_and(|flags| flags & 1 == 1);
        }
        extensions = next;
    }
    false
}

fn malformed() -> io::Error {
    ErrorKind::InvalidData.into()
}

/// The longest line of version 1, including its end.
const V1_BYTES_MAX: usize = 107;
/// The size limit for the addresses and extensions of version 2. Common load balancers send far
/// fewer bytes.
const V2_BYTES_MAX: usize = 2_048;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_valid_proxy_protocol_v1_lines() {
        let read = |line: &str| version_1(line).unwrap_or_else(|| panic!("{line:?} is refused"));
        let good = |line: &str| read(line).client.zip(read(line).port).map(SocketAddr::from);

        assert_eq!(
            read("PROXY TCP4 192.0.2.1 198.51.100.1 5 443\r\n").destination,
            "198.51.100.1:443".parse().ok()
        );
        assert_eq!(good("PROXY TCP4 192.0.2.1 198.51.100.1 5 443\r\n"), "192.0.2.1:5".parse().ok());
        assert_eq!(
            good("PROXY TCP6 2001:db8::1 2001:db8::2 65535 1\r\n"),
            "[2001:db8::1]:65535".parse().ok()
        );

        assert_eq!(good("PROXY UNKNOWN\r\n"), None);
        assert_eq!(good("PROXY UNKNOWN ffff::1 ffff::2 1 2\r\n"), None);
    }

    #[test]
    fn rejects_malformed_proxy_protocol_v1_lines() {
        for odd in [
            "PROXY TCP4 192.0.2.1 198.51.100.1 5 443\n",
            "PROXY TCP4 192.0.2.1 198.51.100.1 5\r\n",
            "PROXY TCP4 192.0.2.1 198.51.100.1 5 443 6\r\n",
            "PROXY TCP4  192.0.2.1 198.51.100.1 5 443\r\n",
            "PROXY TCP4 2001:db8::1 198.51.100.1 5 443\r\n",
            "PROXY TCP6 192.0.2.1 192.0.2.2 5 443\r\n",
            "PROXY TCP4 192.0.2.1 198.51.100.1 5 65536\r\n",
            "PROXY TCP4 192.0.2.1 198.51.100.1 -5 443\r\n",
            "PROXY UDP4 192.0.2.1 198.51.100.1 5 443\r\n",
            "PROXY TCP4 192.0.2.256 198.51.100.1 5 443\r\n",
            "PROXY \r\n",
        ] {
            assert_eq!(version_1(odd), None, "{odd:?}");
        }
    }

    #[test]
    fn proxy_protocol_v2_is_parsed_strictly() {
        let v4 = [192, 0, 2, 1, 198, 51, 100, 1, 0, 5, 1, 187];
        let client = "192.0.2.1".parse().ok();
        for (extensions, uses_tls) in [
            (&[][..], false),
            (&[4, 0, 1, 9], false),
            (&[0x20, 0, 5, 1, 0, 0, 0, 0], true),
            (&[4, 0, 1, 9, 0x20, 0, 5, 7, 0, 0, 0, 0], true),
            (&[0x20, 0, 5, 0, 0, 0, 0, 0], false),
            (&[0x20, 0, 5, 1], false),
            (&[0x20, 0], false),
        ] {
            let header = version_2(0x21, 0x11, &[&v4[..], extensions].concat());

            assert_eq!(
                header,
                Some(Announced {
                    client,
                    port: Some(u16::from_be_bytes([v4[8], v4[9]])),
                    destination: Some(SocketAddr::from((
                        [v4[4], v4[5], v4[6], v4[7]],
                        u16::from_be_bytes([v4[10], v4[11]])
                    ))),
                    uses_tls
                }),
                "{extensions:?}"
            );
        }

        assert_eq!(version_2(0x21, 0x11, &v4[..11]), None, "cut short");

        let nothing = Some(Announced::default());
        assert_eq!(version_2(0x20, 0x00, &[]), nothing, "the balancer itself");
        assert_eq!(version_2(0x21, 0x00, &[]), nothing);
        assert_eq!(version_2(0x21, 0x21, &[0; 35]), None);
        for family in [0x12, 0x22, 0x31, 0x32] {
            assert_eq!(version_2(0x21, family, &[7; 216]), nothing, "{family:x}: not TCP");
        }

        for (command, family) in [
            (0x21, 0x01),
            (0x21, 0x10),
            (0x21, 0x13),
            (0x21, 0x33),
            (0x21, 0x41),
            (0x22, 0x11),
            (0x11, 0x11),
        ] {
            assert_eq!(version_2(command, family, &[0; 216]), None, "{command:x} {family:x}");
        }
    }
}
