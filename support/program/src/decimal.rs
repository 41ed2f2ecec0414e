//! [`Decimal`]: a non-negative number with a fraction, without the rounding errors of a float.

/// The number `digits * 10^exponent`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Decimal {
    digits: u128,
    exponent: i32,
}

/// Fractional digits beyond this number are dropped. They amount to less than a nanosecond of a
/// week, and less than a byte of a TiB.
const FRACTION_DIGITS_MAX: usize = 18;

impl Decimal {
    /// Parses the number at the start of `text`, such as `10_000`, `1.5`, `.5` or `1e6`. Also
    /// returns the rest of `text`.
    pub(crate) fn split(text: &str) -> Option<(Self, &str)> {
        let text = text.strip_prefix('+').unwrap_or(text);
        let (whole, rest) = split_digits(text);
        let (mut fraction, rest) = rest
            .strip_prefix('.')
            .map_or((String::new(), rest), split_digits);
        fraction.truncate(FRACTION_DIGITS_MAX);
        let digits = (whole + &fraction).parse().ok()?;
        let (exponent, rest) = split_exponent(rest).unwrap_or((0, rest));
        Some((
            Self {
                digits,
                exponent: i32::from(exponent) - i32::try_from(fraction.len()).ok()?,
            },
            rest,
        ))
    }

    /// Returns the product with `unit`, rounded down. Returns `None` on overflow.
    pub(crate) fn times(self, unit: u128) -> Option<u128> {
        let product = self.digits.checked_mul(unit)?;
        let power = 10_u128.checked_pow(self.exponent.unsigned_abs());
        if self.exponent < 0 {
            Some(power.map_or(0, |power| product / power))
        } else {
            product.checked_mul(power?)
        }
    }

    /// Returns whether the number has no fraction.
    pub(crate) fn is_whole(self) -> bool {
        let power = 10_u128.checked_pow(self.exponent.unsigned_abs());
        self.exponent >= 0 || power.is_some_and(|power| self.digits.is_multiple_of(power))
    }
}

/// Returns the leading digits of `text` without their separators, and the rest of `text`.
fn split_digits(text: &str) -> (String, &str) {
    let rest = text.trim_start_matches(|sign: char| sign.is_ascii_digit() || sign == '_');
    (text[..text.len() - rest.len()].replace('_', ""), rest)
}

fn split_exponent(text: &str) -> Option<(i8, &str)> {
    let text = text.strip_prefix(['e', 'E'])?;
    let rest = text
        .strip_prefix(['+', '-'])
        .unwrap_or(text)
        .trim_start_matches(|sign: char| sign.is_ascii_digit());
    Some((text[..text.len() - rest.len()].parse().ok()?, rest))
}
