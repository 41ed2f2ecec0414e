//! Statements, values, rows and errors, as clients see them.

use std::fmt;

use rusqlite::types::{Assign, ToSql, ValueRef};
use serde::{Deserialize, Serialize};

/// The result of a transaction or a query: the rows of each statement, or the first error. A
/// transaction with an error has no effect.
pub type Outcome = Result<Vec<Rows>, SqlError>;

/// An SQL statement with its parameters.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Statement {
    /// The text of one statement.
    pub sql: String,
    /// The value of each parameter, by position.
    pub parameters: Vec<Value>,
}

impl Statement {
    /// Creates a statement without parameters.
    pub fn new(sql: impl Into<String>) -> Self {
        Self {
            sql: sql.into(),
            parameters: Vec::new(),
        }
    }

    /// Adds the value of the next parameter.
    #[must_use]
    pub fn bind(mut self, value: impl Into<Value>) -> Self {
        self.parameters.push(value.into());
        self
    }
}

/// The result of a statement.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Rows {
    /// The names of the columns.
    pub columns: Vec<String>,
    /// The rows of a `SELECT` or of a `RETURNING` clause.
    pub rows: Vec<Vec<Value>>,
    /// The number of rows that the statement inserted, updated or deleted, including those of
    /// triggers and foreign keys.
    pub changed: u64,
}

/// A value of SQLite.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Value {
    /// `NULL`.
    Null,
    /// An `INTEGER`.
    Integer(i64),
    /// A `REAL`.
    Real(f64),
    /// A `TEXT`.
    Text(String),
    /// A `BLOB`, or a `TEXT` that is not valid UTF-8.
    Blob(Vec<u8>),
}

impl ToSql for Value {
    fn to_sql(&self, target: Assign<'_>) -> rusqlite::Result<()> {
        match self {
            Self::Null => target.assign_null(),
            Self::Integer(number) => target.assign_int(*number),
            Self::Real(number) => target.assign_real(*number),
            Self::Text(text) => target.assign_transient_text(text),
            Self::Blob(bytes) => target.assign_transient_blob(bytes),
        }
    }
}

impl From<ValueRef<'_>> for Value {
    fn from(value: ValueRef<'_>) -> Self {
        match value {
            ValueRef::Null => Self::Null,
            ValueRef::Integer(number) => Self::Integer(number),
            ValueRef::Real(number) => Self::Real(number),
            ValueRef::Text(text) => {
                str::from_utf8(text).map_or_else(|_| Self::Blob(text.into()), Self::from)
            }
            ValueRef::Blob(bytes) => Self::Blob(bytes.into()),
        }
    }
}

impl From<i64> for Value {
    fn from(number: i64) -> Self {
        Self::Integer(number)
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

/// The reason why a transaction or a query was rejected.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SqlError {
    /// The extended result code of SQLite.
    pub code: i32,
    /// The description of the error.
    pub message: String,
}

impl SqlError {
    /// Creates an error with the code `SQLITE_ERROR`.
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self {
            code: 1,
            message: message.into(),
        }
    }
}

impl fmt::Display for SqlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (code {})", self.message, self.code)
    }
}

impl std::error::Error for SqlError {}
