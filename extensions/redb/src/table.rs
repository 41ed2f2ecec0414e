//! [`Table`]: the name and the types of some rows, and how a row is addressed.

use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;

use crate::Result;

/// A table with values of the type `V`. Declare it as a constant; it needs no creation.
///
/// A `Table<V>` has at most one row for each key. A `Table<V, I>` has any number of rows for each
/// key, in the order of their [IDs](RowId).
///
/// ```
/// use quorate_redb::Table;
///
/// /// The balance of each account.
/// const BALANCES: Table<i64> = Table::new("balances");
/// /// The payments of each account, by their numbers.
/// const PAYMENTS: Table<i64, u64> = Table::new("payments");
/// ```
///
/// Values are encoded like commands, in at most 64 MiB. While a table has rows, you may only add
/// variants to their type. The database stores that type, and refuses any other change.
pub struct Table<V, I = ()> {
    pub(crate) name: &'static str,
    types: PhantomData<fn() -> (V, I)>,
}

impl<V, I> Table<V, I> {
    /// Returns the table with this name. Each row stores the name, so prefer a short one.
    pub const fn new(name: &'static str) -> Self {
        Self {
            name,
            types: PhantomData,
        }
    }
}

impl<V, I> Clone for Table<V, I> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<V, I> Copy for Table<V, I> {}

impl<V, I> fmt::Debug for Table<V, I> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Table").field(&self.name).finish()
    }
}

/// A row that a scan has found.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Row<V, I = ()> {
    /// The key that the row belongs to.
    pub key: Vec<u8>,
    /// The ID of the row within its key.
    pub id: I,
    /// The value.
    pub value: V,
}

/// The type that tells the rows of one key apart: `()`, `u64` or `String`.
pub trait RowId: Sized {
    /// The name of the encoding, which the database stores to detect a change.
    const NAME: &str;

    /// Returns bytes whose order is the order of the IDs.
    fn to_bytes(&self) -> Cow<'_, [u8]>;

    /// Decodes the result of [`to_bytes`](Self::to_bytes).
    fn from_bytes(bytes: &[u8]) -> Result<Self>;
}

impl RowId for () {
    const NAME: &str = "()";

    fn to_bytes(&self) -> Cow<'_, [u8]> {
        Cow::default()
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self> {
        match bytes {
            [] => Ok(()),
            _ => Err("the row has an ID".into()),
        }
    }
}

impl RowId for u64 {
    const NAME: &str = "u64";

    fn to_bytes(&self) -> Cow<'_, [u8]> {
        self.to_be_bytes().to_vec().into()
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self> {
        Ok(Self::from_be_bytes(bytes.try_into()?))
    }
}

impl RowId for String {
    const NAME: &str = "String";

    fn to_bytes(&self) -> Cow<'_, [u8]> {
        self.as_bytes().into()
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self> {
        Ok(str::from_utf8(bytes)?.to_owned())
    }
}

/// The address of a row in a table with IDs of the type `I`: a key, or a pair of a key and an ID. A
/// key is any `AsRef<[u8]>`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is no address of a row in this table",
    note = "pass a key for a `Table<V>`, and `(key, id)` for a `Table<V, I>`; a key is text or bytes"
)]
pub trait Address<I> {
    /// Returns the key, and the [bytes of the ID](RowId::to_bytes).
    fn parts(&self) -> (&[u8], Cow<'_, [u8]>);
}

impl<K: AsRef<[u8]>> Address<()> for K {
    fn parts(&self) -> (&[u8], Cow<'_, [u8]>) {
        (self.as_ref(), Cow::default())
    }
}

impl<K: AsRef<[u8]>> Address<u64> for (K, u64) {
    fn parts(&self) -> (&[u8], Cow<'_, [u8]>) {
        (self.0.as_ref(), self.1.to_bytes())
    }
}

impl<K: AsRef<[u8]>, T: AsRef<str>> Address<String> for (K, T) {
    fn parts(&self) -> (&[u8], Cow<'_, [u8]>) {
        (self.0.as_ref(), self.1.as_ref().as_bytes().into())
    }
}
