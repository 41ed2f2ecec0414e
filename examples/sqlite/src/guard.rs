//! [`Guarded`]: a connection that runs clients' SQL. It refuses SQL whose result could differ
//! between replicas, enforces the limits, and tells the errors that every replica gets from the
//! errors of this machine.

use std::borrow::Cow;
use std::fmt;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use quorate::disk::DiskError;
use quorate::machine::LogTime;
use rusqlite::config::DbConfig;
use rusqlite::hooks::{Action, AuthAction, AuthContext, Authorization};
use rusqlite::limits::Limit;
use rusqlite::{
    Connection, Error, ErrorCode, OptionalExtension, StatementStatus, params_from_iter,
};

use crate::{Rows, SqlError, Statement, functions};

/// The version from which changes of the schema have stricter rules. Members that run an earlier
/// version would accept those changes.
pub(crate) const STRICT_SCHEMAS_VERSION: u32 = 1;
/// Maximum number of statements in a transaction or a query.
const STATEMENTS_MAX: usize = 1024;
/// Maximum number of semicolons in a statement. rusqlite recurses once for each further statement
/// in a text.
const SEMICOLONS_MAX: usize = 256;
/// Maximum size of a string, a blob or a row.
const VALUE_BYTES_MAX: i32 = 16 << 20;
/// Maximum size of all results of a transaction or a query. A session keeps responses of up to 1
/// MiB for retries.
const RESULT_BYTES_MAX: usize = 1_000_000;
/// An upper bound of the encoded size of a number, or of the length that precedes a text.
const FIELD_BYTES: usize = 11;

/// The table of rejected commands, which a batch writes late.
const REJECTED_TABLE: &str = "quorate_rejected";

/// Returns the first table whose definition cannot be replicated, with the reason.
const UNSUPPORTED_TABLE: &str = r#"
    SELECT name, CASE
        WHEN name LIKE 'pragma\_%' ESCAPE '\' THEN 'could hide a table of SQLite; rename it'
        WHEN type = 'view' THEN NULL
        WHEN rootpage = 0 THEN 'is virtual; use an ordinary table'
        WHEN sql LIKE '%DEFERRABLE%INITIALLY%DEFERRED%' THEN 'has a deferred foreign key; make the key immediate'
        WHEN EXISTS (SELECT 1 FROM pragma_foreign_key_list(t.name) WHERE "table" LIKE 'quorate\_%' ESCAPE '\')
            THEN 'has a foreign key to a table of the service; remove the key'
        WHEN EXISTS (SELECT 1 FROM pragma_table_info(t.name) WHERE name LIKE '%:4')
            THEN 'has 5 columns that come from the same name; use AS'
        WHEN EXISTS (SELECT 1 FROM pragma_table_xinfo(t.name) WHERE lower(name) = '_rowid_')
            THEN 'has a column that hides the rowid; rename the column'
        END AS reason
    FROM sqlite_schema AS t WHERE type IN ('table', 'view') AND reason NOT NULL"#;

/// The error of a client's statement.
#[derive(Debug)]
pub(crate) enum StatementError {
    /// The error follows from the statement and the database, so every replica gets it. It becomes
    /// the response.
    Rejected(SqlError),
    /// The error comes from this machine, such as from its disk or its memory. The other replicas
    /// may succeed, so the member must stop.
    Local(Error),
}

/// What the connection shares with its callbacks.
#[derive(Default)]
struct State {
    is_writer: bool,
    /// The functions that the writer has replaced.
    replaced: OnceLock<Vec<String>>,
    /// Whether the members have agreed on [`STRICT_SCHEMAS_VERSION`].
    is_strict: AtomicBool,
    /// Whether a view or a trigger names [`REJECTED_TABLE`].
    schema_names_rejected: AtomicBool,
    /// Whether the current statement comes from a client.
    is_client: AtomicBool,
    /// Whether the current statement changes the schema or the planner's statistics.
    changes_schema: AtomicBool,
    /// Whether any statement of the current transaction does.
    has_changed_schema: AtomicBool,
    /// Whether the current statement is a `DROP` or an `ALTER`. Its further actions come from SQL
    /// that SQLite has generated.
    is_generated: AtomicBool,
    /// Whether the current statement has stored the largest rowid. SQLite would choose the next
    /// rowid at random.
    has_largest_rowid: AtomicBool,
}

/// A connection with an authorizer. SQL that the service runs on the connection itself is not
/// restricted.
pub(crate) struct Guarded {
    connection: Connection,
    state: Arc<State>,
    now: Arc<AtomicU64>,
    steps_max: i32,
}

impl Deref for Guarded {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        &self.connection
    }
}

impl Guarded {
    /// Guards a read-only connection. Its statements may use the wall clock and random numbers.
    pub(crate) fn reader(connection: Connection, steps_max: i32) -> rusqlite::Result<Self> {
        Self::new(connection, steps_max, false)
    }

    /// Guards the connection that writes. Fails if the existing database cannot be replicated.
    pub(crate) fn writer(connection: Connection, steps_max: i32) -> Result<Self, DiskError> {
        let mut writer = Self::new(connection, steps_max, true)?;
        let replaced = functions::replace(&writer.connection, &writer.now)?;
        writer.state.replaced.get_or_init(|| replaced);
        let state = writer.state.clone();
        writer
            .connection
            .update_hook(Some(move |_: Action, _: &str, _: &str, rowid: i64| {
                if rowid == i64::MAX {
                    state.has_largest_rowid.store(true, Relaxed);
                }
            }))?;
        writer.reload_schema().map_err(|error| {
            format!("the schema cannot be loaded; indexes and generated columns must not use date functions: {error}")
        })?;
        writer.check_schema()?;
        writer.check_existing_data()?;
        Ok(writer)
    }

    fn new(mut connection: Connection, steps_max: i32, is_writer: bool) -> rusqlite::Result<Self> {
        let state = Arc::new(State {
            is_writer,
            ..State::default()
        });
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true)?;
        // The query planner's stability guarantee: a plan does not depend on the parameters of
        // earlier runs.
        connection.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_QPSG, true)?;
        connection.set_prepared_statement_cache_capacity(128);
        let of_authorizer = state.clone();
        let of_progress = state.clone();
        connection.authorizer(Some(move |context: AuthContext<'_>| {
            of_authorizer.authorize(&context)
        }))?;
        connection
            .progress_handler(steps_max, Some(move || of_progress.is_client.load(Relaxed)))?;
        Ok(Self {
            connection,
            state,
            now: Arc::default(),
            steps_max,
        })
    }

    /// Selects the rules of `version`.
    pub(crate) fn set_version(&self, version: u32) -> rusqlite::Result<()> {
        let is_strict = version >= STRICT_SCHEMAS_VERSION;
        if self.state.is_strict.swap(is_strict, Relaxed) != is_strict {
            // SQLite would read a quoted name that is no column as a text. A later column of that
            // name then corrupts an index.
            self.set_db_config(DbConfig::SQLITE_DBCONFIG_DQS_DDL, !is_strict)?;
            self.flush_prepared_statement_cache();
        }
        Ok(())
    }

    /// Sets the time that the date functions use for `now`.
    pub(crate) fn set_time(&self, now: LogTime) {
        self.now.store(now.0, Relaxed);
    }

    /// Returns false if `statements` cannot read [`REJECTED_TABLE`]. The authorizer could not tell,
    /// because it does not see cached statements.
    pub(crate) fn may_read_rejected(&self, statements: &[Statement]) -> bool {
        let names_table = |statement: &Statement| {
            let mut parts = statement.sql.as_bytes().windows(REJECTED_TABLE.len());
            parts.any(|part| part.eq_ignore_ascii_case(REJECTED_TABLE.as_bytes()))
        };
        self.state.schema_names_rejected.load(Relaxed) || statements.iter().any(names_table)
    }

    /// Runs a client's statements, up to the first error. The caller opens a transaction, and rolls
    /// it back after an error.
    pub(crate) fn run(&self, statements: &[Statement]) -> Result<Vec<Rows>, StatementError> {
        self.state.has_changed_schema.store(false, Relaxed);
        if statements.len() > STATEMENTS_MAX {
            return Err(rejected(format!(
                "more than {STATEMENTS_MAX} statements; send fewer at once"
            )));
        }
        let mut results = Vec::new();
        let mut bytes = 0;
        for statement in statements {
            let length_max = self.set_limit(Limit::SQLITE_LIMIT_LENGTH, VALUE_BYTES_MAX)?;
            self.state.has_largest_rowid.store(false, Relaxed);
            self.state.is_client.store(true, Relaxed);
            let result = self.run_statement(statement, &mut bytes);
            self.state.is_client.store(false, Relaxed);
            self.state.is_generated.store(false, Relaxed);
            self.set_limit(Limit::SQLITE_LIMIT_LENGTH, length_max)?;
            let changes_schema = self.state.changes_schema.swap(false, Relaxed);
            self.state
                .has_changed_schema
                .fetch_or(changes_schema, Relaxed);
            // After the largest rowid, another error of the statement may depend on a random rowid.
            if self.state.has_largest_rowid.load(Relaxed)
                && !matches!(result, Err(StatementError::Local(_)))
            {
                return Err(rejected(format!(
                    "the rowid {} is reserved; use a smaller key",
                    i64::MAX
                )));
            }
            results.push(result?);
            if changes_schema {
                self.reload_schema().map_err(StatementError::Local)?;
                self.check_schema()?;
            }
        }
        Ok(results)
    }

    /// Runs one statement, and adds the size of its result to `bytes`.
    fn run_statement(
        &self,
        statement: &Statement,
        bytes: &mut usize,
    ) -> Result<Rows, StatementError> {
        if statement.sql.matches(';').count() > SEMICOLONS_MAX {
            return Err(rejected(format!(
                "more than {SEMICOLONS_MAX} semicolons; pass text as a parameter"
            )));
        }
        let mut count = |length: usize| {
            *bytes += FIELD_BYTES + length;
            let excess = || {
                rejected(format!(
                    "the result exceeds {RESULT_BYTES_MAX} bytes; add a LIMIT"
                ))
            };
            (*bytes <= RESULT_BYTES_MAX)
                .then_some(())
                .ok_or_else(excess)
        };
        let classify = |error| self.classify(error);
        // A cached statement is not authorized again. With the prefix, a client cannot name a
        // cached statement of the service.
        let sql = format!("/**/{}", abort_for_rollback(&statement.sql));
        let mut prepared = self.prepare_cached(&sql).map_err(classify)?;
        if self.state.is_writer && prepared.is_explain() != 0 {
            return Err(rejected(
                "EXPLAIN shows page numbers, which differ between replicas; send it as a query",
            ));
        }
        // SQLite would add the steps of the cached statement's earlier runs.
        prepared.reset_status(StatementStatus::VmStep);
        let mut rows = Vec::new();
        let changed_before = self.total_changes();
        let parameters = params_from_iter(&statement.parameters);
        let mut cursor = prepared.query(parameters).map_err(classify)?;
        while let Some(row) = cursor.next().map_err(classify)? {
            count(0)?;
            let values = (0..row.as_ref().column_count()).map(|column| {
                let value = row.get_ref(column)?;
                count(value.as_bytes().map_or(0, <[u8]>::len)).map(|()| value.into())
            });
            rows.push(values.collect::<Result<_, _>>()?);
        }
        drop(cursor);
        // SQLite names equal columns of a subquery `a`, `a:1` to `a:4`, and then at random.
        if self.state.is_writer && prepared.column_names().any(|name| name.ends_with(":4")) {
            return Err(rejected(
                "the result has 5 columns that come from the same name; use AS",
            ));
        }
        let columns = prepared
            .column_names()
            .map(|name| count(name.len()).map(|()| name.to_owned()));
        Ok(Rows {
            columns: columns.collect::<Result<_, _>>()?,
            rows,
            changed: self.total_changes() - changed_before,
        })
    }

    /// Sorts an error of a client's statement. Any error that is not known to be deterministic is
    /// local.
    fn classify(&self, error: Error) -> StatementError {
        let (failure, message) = match &error {
            Error::SqliteFailure(failure, _) => (failure, error.to_string()),
            Error::SqlInputError { error, msg, .. } => (error, msg.clone()),
            Error::Empty | Error::MultipleStatement => {
                return rejected("the text must have exactly 1 statement");
            }
            Error::InvalidParameterCount(..) => return rejected(error.to_string()),
            _ => return StatementError::Local(error),
        };
        let code = i32::from(failure.extended_code);
        let message = match failure.code {
            ErrorCode::Unknown if code & 0xff == 1 => message, // SQLITE_ERROR
            ErrorCode::ConstraintViolation | ErrorCode::TypeMismatch | ErrorCode::TooBig => message,
            // `Batch` rules out a full disk.
            ErrorCode::DiskFull if self.state.is_writer => {
                format!("{message}: an AUTOINCREMENT key is exhausted")
            }
            ErrorCode::ReadOnly if !self.state.is_writer => {
                "a query cannot write; send a transaction".to_owned()
            }
            ErrorCode::AuthorizationForStatementDenied => {
                format!("{message}: the README lists the SQL that cannot be replicated")
            }
            ErrorCode::OperationInterrupted => {
                format!(
                    "the statement exceeds {} steps; add an index, or divide the work",
                    self.steps_max
                )
            }
            _ => return StatementError::Local(error),
        };
        StatementError::Rejected(SqlError { code, message })
    }

    pub(crate) fn rollback_if_open(&self) -> rusqlite::Result<()> {
        if self.is_autocommit() {
            Ok(())
        } else {
            self.execute_batch("ROLLBACK")
        }
    }

    /// Discards the parsed schema and the cached statements. Plans and errors are then the same as
    /// on a member that has just started.
    pub(crate) fn reload_schema(&self) -> rusqlite::Result<()> {
        self.flush_prepared_statement_cache();
        self.execute_batch("PRAGMA writable_schema = RESET")?;
        let sql = "SELECT EXISTS (SELECT 1 FROM sqlite_schema WHERE type IN ('view', 'trigger') AND instr(lower(sql), ?))";
        let is_named = self.query_row(sql, [REJECTED_TABLE], |row| row.get(0))?;
        self.state.schema_names_rejected.store(is_named, Relaxed);
        Ok(())
    }

    /// Reloads the schema if the last call of [`run`](Self::run) has changed it.
    pub(crate) fn reload_schema_if_changed(&self) -> rusqlite::Result<()> {
        if self.state.has_changed_schema.load(Relaxed) {
            self.reload_schema()
        } else {
            Ok(())
        }
    }

    fn check_schema(&self) -> Result<(), StatementError> {
        let found = self
            .query_row(UNSUPPORTED_TABLE, [], |row| {
                <(String, String)>::try_from(row)
            })
            .optional();
        let found = found.map_err(|error| self.classify(error))?;
        found.map_or(Ok(()), |(table, reason)| {
            Err(rejected(format!("the table {table:?} {reason}")))
        })
    }

    /// Checks what clients' statements cannot produce, but an initial database can contain.
    fn check_existing_data(&self) -> Result<(), StatementError> {
        // rusqlite panics at a column name that is not valid UTF-8.
        let mut schema = self.prepare("SELECT sql FROM sqlite_schema WHERE sql NOT NULL")?;
        if !schema
            .query_map([], |row| Ok(row.get_ref(0)?.as_str().is_ok()))?
            .all(|valid| valid == Ok(true))
        {
            return Err(rejected(
                "the schema cannot be read as UTF-8; rename its tables and columns",
            ));
        }
        let sql = "SELECT name FROM pragma_table_list WHERE schema = 'main' AND type = 'table' AND NOT wr";
        for table in self
            .prepare(sql)?
            .query_map([], |row| row.get::<_, String>(0))?
        {
            let table = format!("\"{}\"", table?.replace('"', "\"\""));
            if self
                .prepare(&format!("SELECT 1 FROM {table} WHERE _rowid_ = ?"))?
                .exists([i64::MAX])?
            {
                return Err(rejected(format!(
                    "the table {table} has the rowid {}; use a smaller key",
                    i64::MAX
                )));
            }
        }
        Ok(())
    }
}

impl State {
    /// Decides an action of a statement that is being prepared. An action that is not listed is
    /// denied.
    fn authorize(&self, context: &AuthContext<'_>) -> Authorization {
        use AuthAction as A;
        if !self.is_client.load(Relaxed) {
            return Authorization::Allow;
        }
        // `DROP TABLE` can fire a client's trigger through a foreign key.
        let is_generated = self.is_generated.load(Relaxed) && context.accessor.is_none();
        let is_allowed = match context.action {
            // Generated SQL calls the built-in functions instead of their replacements.
            A::Function { function_name } if is_generated && self.is_strict.load(Relaxed) => !self
                .replaced
                .get()
                .into_iter()
                .flatten()
                .any(|name| name.eq_ignore_ascii_case(function_name)),
            A::Select | A::Recursive | A::Function { .. } => true,
            A::Read { table_name, .. }
            | A::Update { table_name, .. }
            | A::Delete { table_name }
                if is_generated && table_name.starts_with("sqlite_") =>
            {
                true
            }
            A::Pragma {
                pragma_name: "quick_check",
                ..
            } => is_generated,
            // For `DROP COLUMN`, SQLite passes the column in place of the database.
            A::AlterTable { table_name, .. } => self.authorize_drop_or_alter(table_name),
            _ if context
                .database_name
                .is_some_and(|name| !name.eq_ignore_ascii_case("main")) =>
            {
                false
            }
            // Page numbers depend on the division of the log into batches. The column reads as
            // NULL.
            A::Read {
                table_name: "sqlite_master",
                column_name: "rootpage",
            } => return Authorization::Ignore,
            A::Read { table_name, .. } => {
                let is = |name| table_name.eq_ignore_ascii_case(name);
                !is("quorate_records") && !(self.is_writer && (is("quorate_feed") || is("dbstat")))
            }
            A::Insert {
                table_name: "quorate_outbox",
            }
            | A::Reindex { .. } => true,
            A::Insert { table_name } | A::Update { table_name, .. } | A::Delete { table_name } => {
                self.changes_schema
                    .fetch_or(table_name.starts_with("sqlite_stat"), Relaxed);
                table_name == "quorate_timers"
                    || !(is_reserved(table_name) || table_name == "sqlite_sequence")
            }
            A::Analyze { table_name } if is_reserved(table_name) => return Authorization::Ignore,
            A::CreateTable { table_name }
            | A::CreateIndex { table_name, .. }
            | A::CreateTrigger { table_name, .. }
            | A::CreateView {
                view_name: table_name,
            }
            | A::Analyze { table_name } => {
                self.changes_schema.store(true, Relaxed);
                !is_reserved(table_name)
            }
            A::DropTable { table_name }
            | A::DropIndex { table_name, .. }
            | A::DropTrigger { table_name, .. }
            | A::DropView {
                view_name: table_name,
            } => self.authorize_drop_or_alter(table_name),
            _ => false,
        };
        if is_allowed {
            Authorization::Allow
        } else {
            Authorization::Deny
        }
    }

    fn authorize_drop_or_alter(&self, table: &str) -> bool {
        self.changes_schema.store(true, Relaxed);
        self.is_generated.store(true, Relaxed);
        !is_reserved(table)
    }
}

/// Replaces `ROLLBACK` by `ABORT` if `sql` begins with `INSERT OR ROLLBACK` or `UPDATE OR ROLLBACK`.
/// Both reject the client's transaction with the same error, but `ABORT` keeps the batch.
fn abort_for_rollback(sql: &str) -> Cow<'_, str> {
    let rest = after_word(sql, "INSERT").or_else(|| after_word(sql, "UPDATE"));
    if let Some(conflict) = rest.and_then(|rest| after_word(rest, "OR"))
        && let Some(rest) = after_word(conflict, "ROLLBACK")
    {
        let start = &sql[..sql.len() - conflict.len()];
        return format!("{start}ABORT {rest}").into();
    }
    sql.into()
}

/// Returns the rest of `sql`, if its first word is `word`.
fn after_word<'a>(sql: &'a str, word: &str) -> Option<&'a str> {
    let is_space = |character: char| character.is_ascii_whitespace();
    let (first, rest) = sql.trim_ascii_start().split_once(is_space)?;
    first.eq_ignore_ascii_case(word).then_some(rest)
}

/// Returns whether `table` belongs to the service.
fn is_reserved(table: &str) -> bool {
    table
        .as_bytes()
        .first_chunk::<8>()
        .is_some_and(|prefix| prefix.eq_ignore_ascii_case(b"quorate_"))
}

/// Rejects a statement. A rejected timer stores `message` in the outbox, so a message is replicated
/// state, and may change only with the version of the state machine.
fn rejected(message: impl Into<String>) -> StatementError {
    StatementError::Rejected(SqlError::new(message))
}

impl From<Error> for StatementError {
    fn from(error: Error) -> Self {
        Self::Local(error)
    }
}

impl fmt::Display for StatementError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Rejected(error) => error.fmt(f),
            Self::Local(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for StatementError {}
