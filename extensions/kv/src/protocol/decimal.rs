//! [`Decimal`]: fixed-point arithmetic for INCRBYFLOAT, in which 0.1 is exact.

use std::fmt;

/// Number of decimal places, as Redis prints them.
const PLACES: u32 = 17;
const ONE: i128 = 10_i128.pow(PLACES);

/// A fixed-point number with up to 21 digits before the point and [`PLACES`] digits after it.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Decimal(i128);

impl Decimal {
    /// Parses a number such as `-12.5` or `1.25e1`. Truncates to [`PLACES`] decimal places.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(text).ok()?;
        let (number, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (negative, number) = match number.strip_prefix('-') {
            Some(number) => (true, number),
            None => (false, number.strip_prefix('+').unwrap_or(number)),
        };
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if whole.len() + fraction.len() == 0 {
            return None;
        }
        // The power of 10 above the first digit, in units of the last decimal place.
        let highest = i32::try_from(whole.len())
            .ok()?
            .checked_add(exponent.parse().ok()?)?
            .checked_add(PLACES.cast_signed())?;
        let mut sum = 0_i128;
        for (position, digit) in whole.bytes().chain(fraction.bytes()).enumerate() {
            let digit = i128::from(char::from(digit).to_digit(10)?);
            let power = u32::try_from(
                highest
                    .checked_sub(i32::try_from(position).ok()?)?
                    .saturating_sub(1),
            );
            // A negative power belongs to a digit after the last decimal place.
            if digit > 0
                && let Ok(power) = power
            {
                sum = sum.checked_add(10_i128.checked_pow(power)?.checked_mul(digit)?)?;
            }
        }
        Some(Self(if negative { -sum } else { sum }))
    }

    /// Returns the sum, or `None` on overflow.
    pub(crate) fn plus(self, other: Self) -> Option<Self> {
        self.0.checked_add(other.0).map(Self)
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let whole = self.0 / ONE;
        let fraction = (self.0 % ONE).unsigned_abs();
        let sign = if self.0 < 0 && whole == 0 { "-" } else { "" };
        let fraction = format!("{fraction:017}");
        match fraction.trim_end_matches('0') {
            "" => write!(f, "{sign}{whole}"),
            fraction => write!(f, "{sign}{whole}.{fraction}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimal_parsed_prints_in_shortest_form() {
        let table = [
            ("0", Some("0")),
            ("-0.0", Some("0")),
            ("10.50", Some("10.5")),
            ("-.5", Some("-0.5")),
            ("5.0e3", Some("5000")),
            ("125E-2", Some("1.25")),
            ("1e-30", Some("0")),
            ("000000000000000000000000000001", Some("1")),
            ("1e22", None),
            ("1e99999999999", None),
            ("1e2147483647", None),
            ("", None),
            (".", None),
            ("--1", None),
            ("1 ", None),
            ("nan", None),
            ("\u{661}", None),
        ];
        for (text, shown) in table {
            let read = Decimal::parse(text.as_bytes()).map(|number| number.to_string());
            assert_eq!(read.as_deref(), shown, "{text}");
        }
        let sum = Decimal::parse(b"0.1").and_then(|tenth| tenth.plus(Decimal::parse(b"0.2")?));
        assert_eq!(sum.map(|sum| sum.to_string()).as_deref(), Some("0.3"));
    }
}
