//! Extracts the fields of a certificate that rustls does not expose: the common name and the
//! validity period (RFC 5280).
//!
//! No signature is verified here.

use consensus_api::LogTime;
use tokio_rustls::rustls::RootCertStore;
use tokio_rustls::rustls::pki_types::CertificateDer;

/// Returns the common name in a certificate's subject. If there are several, returns the last.
pub fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    // rustls exposes the subject only for trust anchors.
    let mut parsed = RootCertStore::empty();
    parsed.add(certificate.clone()).ok()?;
    let mut parts = parsed.roots.first()?.subject.as_ref();
    let mut name = None;
    // A subject is a sequence of sets of (type, text) pairs.
    while let Some((SET, mut set)) = take_der_value(&mut parts) {
        while let Some((SEQUENCE, mut pair)) = take_der_value(&mut set) {
            if take_der_value(&mut pair) == Some((OBJECT_IDENTIFIER, COMMON_NAME)) {
                name = take_der_value(&mut pair).and_then(|(_, text)| str::from_utf8(text).ok());
            }
        }
    }
    name.filter(|name| !name.is_empty()).map(ToOwned::to_owned)
}

/// Returns the start and the end of a certificate's validity period. Times before 1970 are returned
/// as 0.
pub(crate) fn validity(mut certificate: &[u8]) -> Option<(LogTime, LogTime)> {
    let (_, mut signed) = take_der_value(&mut certificate)?;
    let (_, mut fields) = take_der_value(&mut signed)?;
    // The version and the serial number are no sequences. The signature algorithm and the issuer
    // precede the validity.
    let mut sequences =
        std::iter::from_fn(|| take_der_value(&mut fields)).filter(|(tag, _)| *tag == SEQUENCE);
    let (_, mut period) = sequences.nth(2)?;
    Some((take_time(&mut period)?, take_time(&mut period)?))
}

const DAY_SECONDS: u64 = 86_400;

/// Consumes a time in the format `YYMMDDHHMMSSZ` or `YYYYMMDDHHMMSSZ`.
fn take_time(from: &mut &[u8]) -> Option<LogTime> {
    let (tag, text) = take_der_value(from)?;
    let digits = text
        .strip_suffix(b"Z")
        .filter(|digits| digits.iter().all(u8::is_ascii_digit))?;
    let (pairs, []) = digits.as_chunks() else {
        return None;
    };
    let numbers: Vec<_> = pairs
        .iter()
        .map(|[tens, units]| u64::from((tens - b'0') * 10 + (units - b'0')))
        .collect();
    let (year, &[month, day, hour, minute, second]) = numbers.split_last_chunk()?;
    let year = match (tag, year) {
        (UTC_TIME, [year @ 50..=99]) => 1900 + year,
        (UTC_TIME, [year]) => 2000 + year,
        (GENERALIZED_TIME, [century, year]) => century * 100 + year,
        _ => return None,
    };
    if year < 1970 {
        return Some(LogTime(0));
    }
    let earlier_months =
        months().take_while(|earlier| (earlier.year, earlier.number) < (year, month));
    let days = earlier_months.map(|earlier| earlier.days).sum::<u64>() + day.checked_sub(1)?;
    Some(LogTime(
        (days * DAY_SECONDS + hour * 3600 + minute * 60 + second) * 1000,
    ))
}

/// Formats a time such as `2030-01-31 23:59:59 UTC`.
pub(crate) fn utc(time: LogTime) -> String {
    let seconds = time.0 / 1000;
    let mut days = seconds / DAY_SECONDS;
    let mut year = 0;
    let mut month = 0;
    for candidate in months() {
        year = candidate.year;
        month = candidate.number;
        let Some(rest) = days.checked_sub(candidate.days) else {
            break;
        };
        days = rest;
    }
    let hour = seconds / 3600 % 24;
    let minute = seconds / 60 % 60;
    let second = seconds % 60;
    let day = days + 1;
    format!("{year}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02} UTC")
}

/// A month of the Gregorian calendar.
struct Month {
    year: u64,
    /// The number of the month in its year, from 1 to 12.
    number: u64,
    days: u64,
}

/// Returns each month from 1970 to 9999.
fn months() -> impl Iterator<Item = Month> {
    (1970..=9999_u64).flat_map(|year| {
        let is_leap =
            year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400));
        let days = [
            31,
            28 + u64::from(is_leap),
            31,
            30,
            31,
            30,
            31,
            31,
            30,
            31,
            30,
            31,
        ];
        (1..)
            .zip(days)
            .map(move |(number, days)| Month { year, number, days })
    })
}

/// DER tags.
const OBJECT_IDENTIFIER: u8 = 6;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
/// The object identifier 2.5.4.3.
const COMMON_NAME: &[u8] = &[0x55, 4, 3];

/// Consumes the next DER value of `from`, and returns its tag and content.
fn take_der_value<'a>(from: &mut &'a [u8]) -> Option<(u8, &'a [u8])> {
    let (&[tag, length], mut rest) = from.split_first_chunk()?;
    let mut length = usize::from(length);
    if length > 0x7f {
        // In the long form, the low bits of the first byte count the bytes of the length.
        let bytes = rest
            .split_off(..length - 0x80)
            .filter(|bytes| bytes.len() <= 4)?;
        length = bytes
            .iter()
            .fold(0, |length, byte| length << 8 | usize::from(*byte));
    }
    let content = rest.split_off(..length)?;
    *from = rest;
    Some((tag, content))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rcgen::{CertificateParams, DnType, KeyPair};

    use super::*;

    #[test]
    fn common_name_among_other_attributes_is_found() {
        let name_of = |names: &[&str]| {
            let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
            params.distinguished_name = rcgen::DistinguishedName::new();
            params
                .distinguished_name
                .push(DnType::OrganizationName, "x".repeat(200));
            for name in names {
                params.distinguished_name.push(DnType::CommonName, *name);
            }
            params.distinguished_name.push(DnType::CountryName, "SE");
            let key = KeyPair::generate().unwrap();
            common_name(params.self_signed(&key).unwrap().der())
        };
        assert_eq!(name_of(&["åsa"]).as_deref(), Some("åsa"));
        assert_eq!(name_of(&[]), None);
        assert_eq!(name_of(&[""]), None);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn validity_of_any_date_matches_encoder(year in 1970..2200, month in 1..=12_u8, day in 1..=28_u8, second in 0..DAY_SECONDS) {
            let mut params = CertificateParams::default();
            let end = rcgen::date_time_ymd(year, month, day) + std::time::Duration::from_secs(second);
            (params.not_before, params.not_after) = (rcgen::date_time_ymd(1960, 1, 1), end);
            let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
            let expected = LogTime(end.unix_timestamp().unsigned_abs() * 1000);
            prop_assert_eq!(validity(certificate.der()), Some((LogTime(0), expected)));
            let (hour, minute, second) = end.to_hms();
            prop_assert_eq!(utc(expected), format!("{year}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02} UTC"));
        }

        #[test]
        fn time_parser_arbitrary_digits_never_panics(tag in UTC_TIME..=GENERALIZED_TIME, text in "[0-9]{10,15}[Z+]") {
            let encoded = [&[tag, text.len() as u8], text.as_bytes()].concat();
            let is_well_formed = text.ends_with('Z') && [13, 15].contains(&text.len());
            prop_assert!(take_time(&mut &encoded[..]).map(utc).is_none() || is_well_formed);
        }

        #[test]
        fn der_parser_arbitrary_bytes_never_panics(bytes: Vec<u8>) {
            let _ = validity(&bytes);
            let mut left = &bytes[..];
            while take_der_value(&mut left).is_some() {}
            prop_assert!(left.len() <= bytes.len());
        }
    }
}
