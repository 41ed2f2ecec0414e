//! Parsers for sizes, durations and addresses on the command line.

use std::net::SocketAddr;
use std::ops::RangeInclusive;

/// Parses a size in bytes, with an optional unit as in redis.conf, such as 64k, 1mb or 2GiB. `k`, `m` and `g` are powers of 1000. `kb` and
/// `KiB` are powers of 1024.
pub(crate) fn bytes(text: &str) -> Result<usize, String> {
    const FORM: &str = "write a number of bytes, such as 1048576 or 1mb";
    let (number, unit) = parts(text).ok_or(FORM)?;
    let unit: usize = match unit.as_str() {
        "" | "b" => 1,
        "k" => 1000,
        "kb" | "kib" => 1 << 10,
        "m" => 1_000_000,
        "mb" | "mib" => 1 << 20,
        "g" => 1_000_000_000,
        "gb" | "gib" => 1 << 30,
        _ => return Err(FORM.to_owned()),
    };
    usize::try_from(number).ok().and_then(|number| number.checked_mul(unit)).ok_or_else(|| FORM.to_owned())
}

/// Parses a duration such as 2000, 500ms or 2s into milliseconds within `range`.
pub(crate) fn milliseconds(text: &str, range: RangeInclusive<u64>) -> Result<u64, String> {
    let (least, most) = range.into_inner();
    time(text, 1, least..=most)
        .ok_or_else(|| format!("write it in milliseconds, {least} to {most}, or with a unit, such as 2s"))
}

/// Parses a duration such as 30, 30s or 5m into seconds within `range`.
pub(crate) fn seconds(text: &str, range: RangeInclusive<u64>) -> Result<u64, String> {
    let (least, most) = range.into_inner();
    time(text, 1000, least..=most)
        .ok_or_else(|| format!("write it in seconds, {least} to {most}, or with a unit, such as 5m"))
}

/// Parses a duration into units of `unit_millis` milliseconds. Rejects a suffix for a shorter unit.
fn time(text: &str, unit_millis: u64, range: RangeInclusive<u64>) -> Option<u64> {
    let (number, unit) = parts(text)?;
    let millis = match unit.as_str() {
        "" => unit_millis,
        "ms" => 1,
        "s" => 1000,
        "m" | "min" => 60_000,
        "h" => 3_600_000,
        _ => return None,
    };
    let units = number.checked_mul(millis / unit_millis).filter(|_| millis >= unit_millis)?;
    Some(units).filter(|units| range.contains(units))
}

/// Parses a member ID. Ignores surrounding whitespace, which a list may have around its commas.
pub(crate) fn member_id(text: &str) -> Result<u64, &'static str> {
    text.trim().parse().map_err(|_| "a member is named by its number, such as 1")
}

/// Parses an address to connect to. A port alone, such as 6401 or :6401, means this machine.
pub(crate) fn connect_address(text: &str) -> Result<String, String> {
    let text = text.trim();
    let port = text.strip_prefix(':').unwrap_or(text);
    let address = if port.parse::<u16>().is_ok() { format!("127.0.0.1:{port}") } else { text.to_owned() };
    quorate::transport::Address::to_dial(&address)
        .map(|address| address.to_string())
        .map_err(|error| error.to_string())
}

/// Parses an address to listen on. A port alone, such as 7000 or :7000, means all interfaces.
pub(crate) fn listen_address(text: &str) -> Result<String, String> {
    let text = text.trim();
    let port = text.strip_prefix(':').or_else(|| text.strip_prefix("*:")).unwrap_or(text);
    if port.parse::<u16>().is_ok() {
        return Ok(format!("0.0.0.0:{port}"));
    }
    match text.parse::<quorate::transport::Address>() {
        Ok(address) => Ok(address.to_string()),
        Err(error) => Err(error.to_string()),
    }
}

/// Returns whether `address` is a loopback address.
pub(crate) fn is_loopback(address: &str) -> bool {
    match address.parse::<SocketAddr>() {
        Ok(address) => address.ip().to_canonical().is_loopback(),
        Err(_) => address.starts_with("localhost:"),
    }
}

/// Splits `text` into an integer and the lowercase unit that follows it.
fn parts(text: &str) -> Option<(u64, String)> {
    let text = text.trim();
    let end = text.find(|sign: char| !sign.is_ascii_digit() && sign != '_').unwrap_or(text.len());
    let number = text[..end].replace('_', "").parse().ok()?;
    Some((number, text[end..].trim().to_ascii_lowercase()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_with_redis_units_parse() {
        let inputs = ["1048576", "1_000", "64k", "64kb", "1MB", "1 MiB", "2g"];
        let expected_values = [1 << 20, 1000, 64_000, 64 << 10, 1 << 20, 1 << 20, 2_000_000_000];
        assert_eq!(inputs.map(bytes), expected_values.map(Ok));
        for wrong in ["", "MB", "1.5MB", "-1", "1tb", "99999999999999999999", "99999999999g"] {
            assert!(bytes(wrong).is_err_and(|message| message.contains("such as 1048576 or 1mb")), "{wrong}");
        }
    }

    #[test]
    fn milliseconds_with_optional_unit_parse_within_range() {
        let within = |text| milliseconds(text, 400..=600_000);
        assert_eq!(
            ["2000", "500ms", "2s", " 2 S ", "1min"].map(within),
            [2000, 500, 2000, 2000, 60_000].map(Ok)
        );
        for wrong in ["", "2", "2h", "1.5s", "11min", "18446744073709551615min"] {
            assert!(within(wrong).is_err_and(|message| message.contains("400 to 600000")), "{wrong}");
        }
    }

    #[test]
    fn seconds_with_optional_unit_parse_within_range() {
        let within = |text| seconds(text, 1..=86_400);
        assert_eq!(["30", "30s", "5 min", "24h"].map(within), [30, 30, 300, 86_400].map(Ok));
        for wrong in ["", "0", "25h", "500ms", "-1", "18446744073709551615h"] {
            assert!(within(wrong).is_err_and(|message| message.contains("1 to 86400")), "{wrong}");
        }
    }

    #[test]
    fn connect_address_bare_port_is_loopback() {
        let inputs = ["6401", ":6401", "localhost:6401", "tcp://10.0.0.1:6401/"];
        let expected_values = ["127.0.0.1:6401", "127.0.0.1:6401", "localhost:6401", "10.0.0.1:6401"];
        assert_eq!(inputs.map(connect_address), expected_values.map(|address| Ok(address.to_owned())));
        for wrong in ["", "node-1", "0", "node-1:0"] {
            assert!(connect_address(wrong).is_err_and(|message| message.contains("write ")), "{wrong}");
        }
    }

    #[test]
    fn is_loopback_accepts_only_loopback_addresses() {
        for (address, expected) in [
            ("127.0.0.1:1", true),
            ("127.1.2.3:1", true),
            ("[::1]:1", true),
            ("[::ffff:127.0.0.1]:1", true),
            ("localhost:1", true),
            ("0.0.0.0:1", false),
            ("[::]:1", false),
            ("10.0.0.1:1", false),
            ("node-1:1", false),
        ] {
            assert_eq!(is_loopback(address), expected, "{address}");
        }
    }

    #[test]
    fn listen_address_bare_port_is_all_interfaces() {
        let inputs = ["7000", ":7000", "*:7000", "0.0.0.0:7000", "[::1]:7000", "tcp://node-1:7000/"];
        let expected_values =
            ["0.0.0.0:7000", "0.0.0.0:7000", "0.0.0.0:7000", "0.0.0.0:7000", "[::1]:7000", "node-1:7000"];
        assert_eq!(inputs.map(listen_address), expected_values.map(|address| Ok(address.to_owned())));
        for wrong in ["", "node-1", "70000", "node-1:port"] {
            assert!(listen_address(wrong).is_err(), "{wrong}");
        }
    }
}
