//! The [`Queryable`] trait: read-only queries as values, for clients in other processes.

use std::marker::PhantomData;

use crate::{Payload, StateMachine, TypeSchema};

/// A state machine that serves encoded queries. A client in the same process reads the state with a
/// closure, but a remote client can only send a value.
///
/// A query is read-only. It runs on the current state, at the read level that the client chose. A
/// state machine without queries sets `type Query = ();`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` answers no queries",
    note = "implement `Queryable` for it: a query, an answer, and `query`; or let both be `()`"
)]
pub trait Queryable: StateMachine {
    /// The type of the queries that clients send.
    type Query: Payload;
    /// The type of the response to a query.
    type Answer: Payload;

    /// Evaluates `query` against the current state.
    fn query(&self, query: Self::Query) -> Self::Answer;

    /// Returns a copy of the state on which a slow `query` runs, on another thread, while the node
    /// continues to apply commands. The copy must be cheap, such as a clone of persistent
    /// collections. With the default, `None`, the query runs between two commands.
    fn view_for(&self, query: &Self::Query) -> Option<Self>
    where
        Self: Sized,
    {
        let _ = query;
        None
    }
}

/// Derives the schemas of a state machine's queries and answers.
pub type QuerySchemas = fn() -> [TypeSchema; 2];

/// Finds out whether the state machine `S` answers queries. The inherent constant takes precedence
/// over that of [`WithoutQueries`] if its bound holds.
#[derive(Debug)]
pub struct QueriesOf<S>(PhantomData<S>);

impl<S: Queryable> QueriesOf<S> {
    /// The function that derives the schemas.
    pub const SCHEMAS: Option<QuerySchemas> =
        Some(|| [S::Query::type_schema(), S::Answer::type_schema()]);
}

/// The fallback of [`QueriesOf`].
pub trait WithoutQueries {
    /// `None`, because there are no queries.
    const SCHEMAS: Option<QuerySchemas> = None;
}

impl<S> WithoutQueries for QueriesOf<S> {}
