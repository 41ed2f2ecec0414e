//! The [`options!`] macro, which declares a configuration struct with the default
//! and the valid range of each option.
//!
//! An option is declared once. Everything else is derived from that declaration:
//!
//! | derived | used by |
//! |---|---|
//! | the field, its setter and `Default` | the service's code |
//! | `check`, which returns an [`OptionError`] | the start of the part that has the option |
//! | a sentence about the range and the default | the API documentation and the manual |
//! | `FIELDS`, a list of [`OptionField`] | programs that offer each option as a flag |
//! | a configuration with values from the ranges | tests that draw random valid options |
//!
//! A range applies to each type that implements [`Amount`]: counts, sizes and durations. A rule that
//! involves several options is a method, which the declaration names in its line `fits`.

// This crate is pure: `clippy.toml` lists what it must not use.
#![deny(
    clippy::disallowed_macros,
    clippy::disallowed_methods,
    clippy::disallowed_types
)]

use std::any::Any;
use std::ops::RangeInclusive;
use std::time::Duration;

pub use quorate_consensus_api::OptionError;

/// An option value that can be range-checked: a count, a size in bytes, or a duration in
/// nanoseconds.
pub trait Amount: Sized {
    /// Converts `amount` to a value, saturating at the type's maximum.
    fn of(amount: u128) -> Self;

    /// Returns the value as a number, or `None` if no value is set.
    fn amount(&self) -> Option<u128>;

    /// Formats the value for an error message.
    fn shown(&self) -> String;
}

macro_rules! amounts {
    ($($number:ty),*) => {$(
        impl Amount for $number {
            fn of(amount: u128) -> Self {
                Self::try_from(amount).unwrap_or(Self::MAX)
            }

            fn amount(&self) -> Option<u128> {
                u128::try_from(*self).ok()
            }

            fn shown(&self) -> String {
                self.to_string()
            }
        }
    )*};
}

amounts!(u8, u32, u64, usize);

const SECOND: u128 = Duration::from_secs(1).as_nanos();

impl Amount for Duration {
    fn of(amount: u128) -> Self {
        u64::try_from(amount / SECOND).map_or(Self::MAX, |seconds| {
            Self::new(seconds, (amount % SECOND) as u32)
        })
    }

    fn amount(&self) -> Option<u128> {
        Some(self.as_nanos())
    }

    fn shown(&self) -> String {
        format!("{self:?}")
    }
}

impl<T: Amount> Amount for Option<T> {
    fn of(amount: u128) -> Self {
        Some(T::of(amount))
    }

    fn amount(&self) -> Option<u128> {
        self.as_ref().and_then(T::amount)
    }

    fn shown(&self) -> String {
        self.as_ref().map_or_else(|| "not set".to_owned(), T::shown)
    }
}

/// Returns an error if `value` is outside of `range`. `words` describes the range and the default.
pub fn check_amount<T: Amount>(
    option: &'static str,
    value: &T,
    range: &RangeInclusive<u128>,
    words: &str,
) -> Result<(), OptionError> {
    if value.amount().is_none_or(|amount| range.contains(&amount)) {
        return Ok(());
    }
    Err(OptionError::new(
        option,
        format!("is {}; it may be {words}", value.shown()),
    ))
}

/// An option of the configuration struct `C`, for a program that offers the option as a setting.
#[derive(Debug)]
pub struct OptionField<C> {
    /// The name of the field.
    pub name: &'static str,
    /// The documentation in Markdown. Each of its lines begins with a space, and has no line break.
    pub description: &'static str,
    /// The range and the default, in words.
    pub values: &'static str,
    /// Returns the field.
    pub value: fn(&mut C) -> &mut dyn Any,
}

/// Declares a configuration struct. Each option has a description, a default and a valid range.
/// From these, the macro generates the field, a setter of the same name, `Default`, `check`, and a
/// sentence about range and default in the documentation.
///
/// ```
/// use std::time::Duration;
///
/// quorate_options::options! {
///     /// The configuration of a cache.
///     #[derive(Clone, Debug)]
///     pub struct CacheConfig {
///         /// The maximum age of an entry.
///         age_max: Duration = [90 s] in [1 s ..= 24 h],
///         /// The maximum total size of all entries.
///         bytes_max: u64 = [2 GiB] in [1 KiB ..],
///         /// The fill level at which entries are evicted.
///         sweep_at_percent: Option<u8> = [None] in [1 ..= 100],
///         /// Whether the cache survives a restart.
///         persistent: bool = [false] in [any],
///         /// The name of the cache in log lines.
///         name: String = [String::from("cache")] in [any],
///     }
///     fits Self::check_combination;
/// }
///
/// impl CacheConfig {
///     /// Checks rules that involve several options. Omit the `fits` line if there are none.
///     fn check_combination(&self) -> Result<(), quorate_consensus_api::OptionError> {
///         Ok(())
///     }
/// }
///
/// let config = CacheConfig::default().age_max(Duration::ZERO);
/// let refusal = config.check().unwrap_err().to_string();
/// assert_eq!(refusal, "the option age_max is 0ns; it may be 1 s to 24 h (90 s by default)");
/// ```
///
/// Units are ns, us, ms, s, min, h, days, and KiB, MiB, GiB, TiB; a count has none. An `Option` may
/// always be `None`.
#[macro_export]
macro_rules! options {
    (
        $(#[$about:meta])*
        pub struct $name:ident {
            $($(#[$($doc:tt)*])* $option:ident: $type:ty = $default:tt in $range:tt,)*
        }
        $(fits $fits:path;)?
    ) => {
        $(#[$about])*
        #[non_exhaustive]
        pub struct $name {
            $(
                $(#[$($doc)*])*
                #[doc = ""]
                #[doc = concat!("**", $crate::option_words!($default $range), ".**")]
                pub $option: $type,
            )*
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $($option: $crate::option_default!($default),)* }
            }
        }

        impl $name {
            /// All options, in the order of their declaration.
            #[doc(hidden)]
            pub const FIELDS: &'static [$crate::OptionField<Self>] = &[$(
                $crate::OptionField {
                    name: stringify!($option),
                    description: concat!($($crate::option_description!($($doc)*)),*),
                    values: $crate::option_words!($default $range),
                    value: |config| &mut config.$option,
                },
            )*];

            $(
                #[doc = concat!("Sets [`", stringify!($option), "`](Self#structfield.", stringify!($option), ").")]
                #[must_use]
                pub fn $option(mut self, $option: $type) -> Self {
                    self.$option = $option;
                    self
                }
            )*


            /// Checks each option against its range, and then the options against each other.
            /// Constructors that take these options call this method.
            ///
            /// # Errors
            /// Returns an [`OptionError`]($crate::OptionError) that names the option, its value and
            /// the allowed values.
            pub fn check(&self) -> Result<(), $crate::OptionError> {
                $($crate::option_check!(self $option $default $range);)*
                $($fits(self)?;)?
                Ok(())
            }

            /// Sets each option that has a range to what `choose` returns for its name and range.
            #[doc(hidden)]
            #[must_use]
            pub fn choose(
                mut self,
                choose: &mut dyn FnMut(&'static str, std::ops::RangeInclusive<u128>) -> Option<u128>,
            ) -> Self {
                $($crate::option_choose!(self choose $option $range);)*
                self
            }
        }
    };
}

/// Expands to the text of a documentation line, and to an empty string for any other attribute.
#[doc(hidden)]
#[macro_export]
macro_rules! option_description {
    (doc = $line:literal) => {
        $line
    };
    ($($other:tt)*) => {
        ""
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! option_default {
    ([false]) => { false };
    ([true]) => { true };
    ([$number:literal $($unit:ident)?]) => {
        $crate::Amount::of($crate::option_amount!($number $($unit)?))
    };
    ([$value:expr]) => { $value };
}

#[doc(hidden)]
#[macro_export]
macro_rules! option_check {
    ($self:ident $option:ident $default:tt [any]) => {};
    ($self:ident $option:ident $default:tt $range:tt) => {
        $crate::check_amount(
            stringify!($option),
            &$self.$option,
            &$crate::option_range!($range),
            $crate::option_words!($default $range),
        )?
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! option_choose {
    ($self:ident $choose:ident $option:ident [any]) => {};
    ($self:ident $choose:ident $option:ident $range:tt) => {
        if let Some(amount) = $choose(stringify!($option), $crate::option_range!($range)) {
            $self.$option = $crate::Amount::of(amount);
        }
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! option_range {
    ([$least:literal $($least_unit:ident)? ..= $most:literal $($most_unit:ident)?]) => {
        $crate::option_amount!($least $($least_unit)?)..=$crate::option_amount!($most $($most_unit)?)
    };
    ([$least:literal $($least_unit:ident)? ..]) => {
        $crate::option_amount!($least $($least_unit)?)..=u128::MAX
    };
}

/// Expands to a string that describes an option's range and default.
#[doc(hidden)]
#[macro_export]
macro_rules! option_words {
    ([$($default:tt)*] [any]) => {
        concat!($crate::option_value!($($default)*), " by default")
    };
    ([$($default:tt)*] [$least:literal $($least_unit:ident)? ..= $most:literal $($most_unit:ident)?]) => {
        concat!(
            $crate::option_value!($least $($least_unit)?), " to ", $crate::option_value!($most $($most_unit)?),
            " (", $crate::option_value!($($default)*), " by default)"
        )
    };
    ([$($default:tt)*] [$least:literal $($least_unit:ident)? ..]) => {
        concat!(
            $crate::option_value!($least $($least_unit)?), " or more (",
            $crate::option_value!($($default)*), " by default)"
        )
    };
}

#[doc(hidden)]
#[macro_export]
macro_rules! option_value {
    (None) => { "not set" };
    ($number:literal $unit:ident) => { concat!(stringify!($number), " ", stringify!($unit)) };
    ($($value:tt)*) => { stringify!($($value)*) };
}

#[doc(hidden)]
#[macro_export]
#[rustfmt::skip]
macro_rules! option_amount {
    ($number:literal) => { $number };
    ($number:literal ns) => { $number };
    ($number:literal us) => { $number * 1_000 };
    ($number:literal ms) => { $number * 1_000_000 };
    ($number:literal s) => { $number * 1_000_000_000 };
    ($number:literal min) => { $number * 60_000_000_000 };
    ($number:literal h) => { $number * 3_600_000_000_000 };
    ($number:literal days) => { $number * 86_400_000_000_000 };
    ($number:literal KiB) => { $number << 10 };
    ($number:literal MiB) => { $number << 20 };
    ($number:literal GiB) => { $number << 30 };
    ($number:literal TiB) => { $number << 40 };
}
