//! Statements and results as JSON, for the command line and the change feed. A blob is an array of
//! bytes.

use replicated_sqlite::{Rows, Statement, Value};
use serde_json::{Value as Json, json};

/// Parses SQL, or a JSON array with the SQL and its parameters.
pub(crate) fn parse_statement(text: &str) -> Result<Statement, String> {
    if !text.starts_with('[') {
        return Ok(Statement::new(text));
    }
    let mut items = serde_json::from_str::<Vec<Json>>(text)
        .map_err(|error| error.to_string())?
        .into_iter();
    let Some(Json::String(sql)) = items.next() else {
        return Err("the array must begin with the SQL".to_owned());
    };
    Ok(Statement {
        sql,
        parameters: items.map(parse_value).collect::<Result<_, _>>()?,
    })
}

fn parse_value(json: Json) -> Result<Value, String> {
    let value = match &json {
        Json::Null => Some(Value::Null),
        Json::Bool(flag) => Some(Value::Integer((*flag).into())),
        Json::Number(number) if number.is_f64() => number.as_f64().map(Value::Real),
        Json::Number(number) => number.as_i64().map(Value::Integer),
        Json::String(text) => Some(Value::Text(text.clone())),
        Json::Array(_) | Json::Object(_) => {
            serde_json::from_value(json.clone()).ok().map(Value::Blob)
        }
    };
    value.ok_or_else(|| {
        format!(
            "invalid parameter {json}: use null, a 64-bit number, a string or an array of bytes"
        )
    })
}

/// Returns the array that [`parse_statement`] reads.
pub(crate) fn statement(statement: &Statement) -> Json {
    std::iter::once(json!(statement.sql))
        .chain(statement.parameters.iter().map(value))
        .collect()
}

pub(crate) fn rows(result: &Rows) -> Json {
    let rows: Json = result
        .rows
        .iter()
        .map(|row| row.iter().map(value).collect::<Json>())
        .collect();
    json!({ "columns": result.columns, "rows": rows, "changed": result.changed })
}

fn value(value: &Value) -> Json {
    match value {
        Value::Null => Json::Null,
        Value::Integer(number) => json!(number),
        Value::Real(number) if number.is_infinite() => json!(number.to_string()),
        Value::Real(number) => json!(number),
        Value::Text(text) => json!(text),
        Value::Blob(bytes) => json!(bytes),
    }
}
