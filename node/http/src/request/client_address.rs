//! Determines the client's IP address. Behind a trusted proxy, the address comes from a header that
//! the proxy sets.

use actix_web::http::header::{FORWARDED, HeaderMap, HeaderName, X_FORWARDED_FOR};
use curfew_service::outbound::network::IpNetwork;
use std::iter;
use std::net::{IpAddr, SocketAddr};

/// Returns the client's IP address for a request received from `peer`.
///
/// Each proxy appends its peer's address to a header. The client can forge anything that a trusted
/// proxy didn't append, so the list is read backward up to the first untrusted address.
pub(crate) fn client_address(
    peer: SocketAddr,
    headers: &HeaderMap,
    trusted: &[IpNetwork],
) -> IpAddr {
    let is_trusted = |address| trusted.iter().any(|network| network.contains(address));
    let mut client = peer.ip().to_canonical();
    if !is_trusted(client) {
        return client;
    }
    type Parser = fn(&str) -> Option<IpAddr>;
    let (name, parse): (_, Parser) = if headers.contains_key(X_FORWARDED_FOR) {
        (X_FORWARDED_FOR, parse_address)
    } else {
        (FORWARDED, parse_forwarded_element)
    };
    for element in reversed_elements(headers, &name) {
        // If an element is malformed, fall back to the last known proxy.
        let Some(address) = parse(element) else { break };
        client = address;
        if !is_trusted(client) {
            break;
        }
    }
    client
}

/// Iterates over a comma-separated header in reverse.
fn reversed_elements<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
) -> impl Iterator<Item = &'a str> {
    let values: Vec<_> = headers.get_all(name).collect();
    // Treat a non-ASCII value as a malformed element.
    let elements = values
        .into_iter()
        .rev()
        .flat_map(|value| split_from_end(value.to_str().unwrap_or("?"), ','));
    elements
        .map(str::trim)
        .filter(|element| !element.is_empty())
}

/// Splits a string at each unquoted separator. The string is read from the end, so that an opening
/// quotation mark from a client cannot hide what a proxy appended.
fn split_from_end(text: &str, separator: char) -> impl Iterator<Item = &str> {
    let mut rest = Some(text);
    iter::from_fn(move || {
        let text = rest?;
        let mut is_quoted = false;
        let index = text.rfind(|c: char| {
            is_quoted ^= c == '"';
            c == separator && !is_quoted
        });
        rest = index.map(|index| &text[..index]);
        Some(index.map_or(text, |index| &text[index + separator.len_utf8()..]))
    })
}

/// Parses the address in a `Forwarded` element (RFC 7239), such as `for=192.0.2.60;proto=http`.
fn parse_forwarded_element(element: &str) -> Option<IpAddr> {
    let pairs = split_from_end(element, ';').filter_map(|pair| pair.split_once('='));
    let mut nodes = pairs
        .filter(|(name, _)| name.trim().eq_ignore_ascii_case("for"))
        .map(|(_, node)| node.trim());
    parse_address(nodes.next()?).filter(|_| nodes.next().is_none())
}

/// Parses an IP address with an optional port, quotes, and brackets.
fn parse_address(text: &str) -> Option<IpAddr> {
    let text = text
        .strip_prefix('"')
        .and_then(|text| text.strip_suffix('"'))
        .unwrap_or(text);
    let bare = text
        .strip_prefix('[')
        .and_then(|text| text.strip_suffix(']'))
        .unwrap_or(text);
    let address = bare
        .parse()
        .ok()
        .or_else(|| text.parse::<SocketAddr>().ok().map(|address| address.ip()));
    address.map(|address: IpAddr| address.to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;
    use actix_web::http::header::HeaderValue;

    fn client(peer: &str, pairs: &[(HeaderName, &str)]) -> String {
        let trusted = ["127.0.0.1", "10.0.0.0/8", "fd00::/8"]
            .map(|network| network.parse().expect("a network"));
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.append(
                name.clone(),
                HeaderValue::from_bytes(value.as_bytes()).expect("a header value"),
            );
        }
        client_address(peer.parse().expect("an address"), &headers, &trusted).to_string()
    }

    #[test]
    fn client_is_the_last_untrusted_address() {
        for (list, expected) in [
            ("203.0.113.9", "203.0.113.9"),
            ("198.51.100.1, 203.0.113.9", "203.0.113.9"),
            ("198.51.100.1,203.0.113.9, 10.0.0.2", "203.0.113.9"),
            ("203.0.113.9:4711", "203.0.113.9"),
            ("2001:db8::9", "2001:db8::9"),
            ("[2001:db8::9]:4711, fd00::2", "2001:db8::9"),
            ("::ffff:203.0.113.9", "203.0.113.9"),
            ("10.0.0.3, 10.0.0.2", "10.0.0.3"),
            ("203.0.113.9, ,", "203.0.113.9"),
            ("", "127.0.0.1"),
        ] {
            assert_eq!(
                client("127.0.0.1:5000", &[(X_FORWARDED_FOR, list)]),
                expected,
                "{list}"
            );
        }
        assert_eq!(client("127.0.0.1:5000", &[]), "127.0.0.1");
        let lines = [
            (X_FORWARDED_FOR, "198.51.100.1"),
            (X_FORWARDED_FOR, "203.0.113.9"),
            (X_FORWARDED_FOR, "10.0.0.2"),
        ];
        assert_eq!(client("[::ffff:127.0.0.1]:5000", &lines), "203.0.113.9");
    }

    #[test]
    fn falls_back_to_forwarded_header() {
        for (list, expected) in [
            ("for=203.0.113.9;proto=https;by=10.0.0.1", "203.0.113.9"),
            ("by=10.0.0.1; For=\"203.0.113.9:4711\"", "203.0.113.9"),
            (
                "for=198.51.100.1, for=\"[2001:db8::9]:4711\", for=10.0.0.2",
                "2001:db8::9",
            ),
            ("for=\"a,b\", for=203.0.113.9", "203.0.113.9"),
            ("for=\", for=203.0.113.9", "203.0.113.9"),
            ("for=198.51.100.1, for=unknown", "127.0.0.1"),
            ("for=198.51.100.1, for=_hidden, for=10.0.0.2", "10.0.0.2"),
            ("for=198.51.100.1, proto=http", "127.0.0.1"),
            ("for=198.51.100.1;for=203.0.113.9", "127.0.0.1"),
        ] {
            assert_eq!(
                client("127.0.0.1:5000", &[(FORWARDED, list)]),
                expected,
                "{list}"
            );
        }
        let both = [
            (FORWARDED, "for=198.51.100.1"),
            (X_FORWARDED_FOR, "203.0.113.9"),
        ];
        assert_eq!(
            client("127.0.0.1:5000", &both),
            "203.0.113.9",
            "most proxies set X-Forwarded-For, and pass Forwarded on"
        );
    }

    #[test]
    fn untrusted_or_malformed_forwarding_headers_are_ignored() {
        assert_eq!(
            client(
                "203.0.113.7:5000",
                &[
                    (X_FORWARDED_FOR, "198.51.100.1"),
                    (FORWARDED, "for=198.51.100.1")
                ]
            ),
            "203.0.113.7"
        );
        for malformed in [
            "198.51.100.1, x",
            "198.51.100.1, <b>\u{e4}</b>",
            "198.51.100.1, 1.2.3.4.5",
            "\"",
            ",,",
            "198.51.100.1, fe80::1%eth0",
        ] {
            assert_eq!(
                client("10.0.0.1:5000", &[(X_FORWARDED_FOR, malformed)]),
                "10.0.0.1",
                "{malformed}"
            );
        }
    }

    #[test]
    fn network_contains_only_addresses_in_range() {
        for (network, inside, outside) in [
            ("10.0.0.7", "10.0.0.7", "10.0.0.6"),
            ("10.0.0.7", "::ffff:10.0.0.7", "::10.0.0.7"),
            ("10.1.2.3/8", "10.255.0.1", "11.0.0.1"),
            ("192.168.4.0/22", "192.168.7.255", "192.168.8.0"),
            ("::ffff:10.0.0.0/104", "10.9.9.9", "11.0.0.0"),
            ("fd00::/8", "fdff::1", "fe00::1"),
            ("0.0.0.0/0", "203.0.113.9", "2001:db8::1"),
            ("::/0", "2001:db8::1", "203.0.113.9"),
        ] {
            let contains = |address: &str| {
                network
                    .parse::<IpNetwork>()
                    .unwrap()
                    .contains(address.parse().unwrap())
            };
            assert!(contains(inside) && !contains(outside), "{network}");
        }
    }

    #[test]
    fn invalid_network_is_rejected() {
        for invalid in [
            "",
            "proxy",
            "10.0.0",
            "10.0.0.0/33",
            "10.0.0.0/",
            "10.0.0.0/-1",
            "fd00::/129",
            "[::1]",
            "10.0.0.1:80",
            "::ffff:10.0.0.0/8",
        ] {
            assert!(invalid.parse::<IpNetwork>().is_err(), "{invalid}");
        }
        for text in ["10.0.0.7", "10.0.0.0/8", "fd00::/8"] {
            assert_eq!(text.parse::<IpNetwork>().unwrap().to_string(), text);
        }
    }
}
