//! [`Object`]: a JSON object on one line.

use std::fmt::{Display, Write as _};

/// An object, written field by field. What is absent is left out.
#[derive(Default)]
pub(super) struct Object(String);

impl Object {
    pub(super) fn number(self, name: &str, number: Option<u64>) -> Self {
        self.field(name, number)
    }

    pub(super) fn numbers<'a>(self, name: &str, numbers: impl IntoIterator<Item = &'a u64>) -> Self {
        let numbers: Vec<String> = numbers.into_iter().map(u64::to_string).collect();
        self.field(name, Some(format!("[{}]", numbers.join(","))))
    }

    pub(super) fn text(self, name: &str, text: &str) -> Self {
        self.field(name, Some(quoted(text)).filter(|_| !text.is_empty()))
    }

    fn field(mut self, name: &str, value: Option<impl Display>) -> Self {
        if let Some(value) = value {
            let between = if self.0.is_empty() { '{' } else { ',' };
            let _ = write!(self.0, "{between}\"{name}\":{value}");
        }
        self
    }

    pub(super) fn end(self) -> String {
        self.0 + "}"
    }
}

/// A string in JSON. `<` is escaped, too: so nothing recorded can end the element of a page that contains it.
fn quoted(text: &str) -> String {
    let mut quoted = String::with_capacity(text.len() + 2);
    quoted.push('"');
    for letter in text.chars() {
        match letter {
            '"' | '\\' => quoted.extend(['\\', letter]),
            '<' | '\0'..' ' => {
                let _ = write!(quoted, "\\u{:04x}", u32::from(letter));
            }
            _ => quoted.push(letter),
        }
    }
    quoted.push('"');
    quoted
}
