//! [`Value`]: parses and shows the values of the library's options.

use std::any::Any;
use std::time::Duration;

use quorate::config::{ApplyOn, LeaderPlacement, SnapshotSource};
use quorate_options::Amount;
use quorate_program::{duration, size};

/// The value of an option, whatever its type. Each method gets the name of the `option`, which says
/// whether a number counts bytes.
pub(super) trait Value {
    /// Replaces the value. An error shows an accepted form.
    fn set(&mut self, option: &str, text: &str) -> Result<(), String>;

    /// Returns the text that [`set`](Self::set) accepts for this value, or `None` if it is not set.
    fn text(&self, option: &str) -> Option<String>;

    /// Returns the placeholder for the value in the help.
    fn placeholder(&self, option: &str) -> &'static str;

    /// Returns the value as a number of its range, if it has a range.
    fn number(&self) -> Option<u128>;
}

/// A type of which an option has a value, or an optional value.
trait Scalar: Sized {
    fn parse(option: &str, text: &str) -> Result<Self, String>;

    fn show(&self, option: &str) -> String;

    fn placeholder(option: &str) -> &'static str;

    fn number(&self) -> Option<u128> {
        None
    }
}

impl<T: Scalar> Value for T {
    fn set(&mut self, option: &str, text: &str) -> Result<(), String> {
        *self = T::parse(option, text)?;
        Ok(())
    }

    fn text(&self, option: &str) -> Option<String> {
        Some(self.show(option))
    }

    fn placeholder(&self, option: &str) -> &'static str {
        <T as Scalar>::placeholder(option)
    }

    fn number(&self) -> Option<u128> {
        Scalar::number(self)
    }
}

impl<T: Scalar> Value for Option<T> {
    fn set(&mut self, option: &str, text: &str) -> Result<(), String> {
        *self = Some(T::parse(option, text)?);
        Ok(())
    }

    fn text(&self, option: &str) -> Option<String> {
        self.as_ref().map(|value| value.show(option))
    }

    fn placeholder(&self, option: &str) -> &'static str {
        <T as Scalar>::placeholder(option)
    }

    fn number(&self) -> Option<u128> {
        self.as_ref().and_then(Scalar::number)
    }
}

/// Returns `field` as a value, or `None` if its type has no text form.
pub(super) fn as_value(field: &mut dyn Any) -> Option<&mut dyn Value> {
    macro_rules! downcast {
        ($($type:ty),*) => {$(
            if field.is::<$type>() {
                return Some(field.downcast_mut::<$type>()?);
            }
            if field.is::<Option<$type>>() {
                return Some(field.downcast_mut::<Option<$type>>()?);
            }
        )*};
    }
    downcast!(Duration, u8, u32, u64, usize, bool, String);
    downcast!(ApplyOn, LeaderPlacement, SnapshotSource);
    None
}

/// Shows `amount` in the largest of `units` that divides it. `units` are in descending order.
fn in_units(amount: u128, units: &[(u128, &str)]) -> String {
    let unit = units.iter().find(|(size, _)| amount.is_multiple_of(*size));
    match unit {
        Some((size, name)) if amount != 0 => format!("{}{name}", amount / size),
        _ => amount.to_string(),
    }
}

impl Scalar for Duration {
    fn parse(_: &str, text: &str) -> Result<Self, String> {
        // The options range from milliseconds to days, so no unit goes without saying.
        duration::seconds(text)
            .ok()
            .filter(|time| time.is_zero() || text.trim_end().ends_with(char::is_alphabetic))
            .ok_or_else(|| "write a time with its unit, such as 500ms, 1.5s or 7d".to_owned())
    }

    fn show(&self, _: &str) -> String {
        const SECOND: u128 = 1_000_000_000;
        let units = [
            (86_400 * SECOND, "d"),
            (3600 * SECOND, "h"),
            (60 * SECOND, "m"),
            (SECOND, "s"),
            (1_000_000, "ms"),
            (1, "ns"),
        ];
        in_units(self.as_nanos(), &units)
    }

    fn placeholder(_: &str) -> &'static str {
        "TIME"
    }

    fn number(&self) -> Option<u128> {
        self.amount()
    }
}

/// Returns whether the `option` counts bytes. The name of a limit has its unit.
fn counts_bytes(option: &str) -> bool {
    option.split('_').any(|word| word == "bytes")
}

macro_rules! integers {
    ($($type:ty),*) => {$(
        impl Scalar for $type {
            fn parse(option: &str, text: &str) -> Result<Self, String> {
                let parse = if counts_bytes(option) { size::bytes } else { size::count };
                Self::try_from(parse(text)?).map_err(|_| format!("write at most {}", Self::MAX))
            }

            fn show(&self, option: &str) -> String {
                let units = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
                let units = if counts_bytes(option) { &units[..] } else { &[] };
                in_units(self.amount().unwrap_or_default(), units)
            }

            fn placeholder(option: &str) -> &'static str {
                if counts_bytes(option) { "BYTES" } else { "NUMBER" }
            }

            fn number(&self) -> Option<u128> {
                self.amount()
            }
        }
    )*};
}

integers!(u8, u32, u64, usize);

impl Scalar for bool {
    fn parse(_: &str, text: &str) -> Result<Self, String> {
        boolean(text)
    }

    fn show(&self, _: &str) -> String {
        self.to_string()
    }

    fn placeholder(_: &str) -> &'static str {
        "true|false"
    }
}

/// Parses the usual spellings of `true` and `false`.
pub(crate) fn boolean(text: &str) -> Result<bool, String> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Ok(true),
        "false" | "no" | "off" | "0" => Ok(false),
        _ => Err("write true or false".to_owned()),
    }
}

impl Scalar for String {
    fn parse(_: &str, text: &str) -> Result<Self, String> {
        Ok(quorate_program::name::parse(text))
    }

    fn show(&self, _: &str) -> String {
        self.clone()
    }

    fn placeholder(_: &str) -> &'static str {
        "TEXT"
    }
}

macro_rules! choices {
    ($($type:ty: $first:literal => $first_variant:ident, $second:literal => $second_variant:ident;)*) => {$(
        impl Scalar for $type {
            fn parse(_: &str, text: &str) -> Result<Self, String> {
                match text.trim().to_ascii_lowercase().as_str() {
                    $first => Ok(Self::$first_variant),
                    $second => Ok(Self::$second_variant),
                    _ => Err(concat!("write ", $first, " or ", $second).to_owned()),
                }
            }

            fn show(&self, _: &str) -> String {
                format!("{self:?}").to_ascii_lowercase()
            }

            fn placeholder(_: &str) -> &'static str {
                concat!($first, "|", $second)
            }
        }
    )*};
}

choices! {
    ApplyOn: "thread" => Thread, "inline" => Inline;
    LeaderPlacement: "rank" => Rank, "latency" => Latency;
    SnapshotSource: "leader" => Leader, "follower" => Follower;
}
