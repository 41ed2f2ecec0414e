//! What the libraries have to say (events of the crate `tracing`), for the operator of a member.

use std::fmt::{Debug, Write};
use std::io::{IsTerminal, stderr};
use std::{env, fmt};

use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::{Targets, filter_fn};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::registry::{LookupSpan, Registry};
use tracing_subscriber::util::SubscriberInitExt;

use crate::console;

/// Shows warnings and errors from now on. Or, in the usual form of log lines, what RUST_LOG asks for, such as `info` or
/// `warn,quorate_transport_tcp=debug`.
pub fn show() {
    let asked = env::var("RUST_LOG").ok().filter(|asked| !asked.trim().is_empty());
    let targets = asked.and_then(|asked| {
        let understood = asked.parse::<Targets>();
        understood.map_err(|error| console::warn(format_args!("RUST_LOG is {asked:?}: {error}"))).ok()
    });
    // Either fails only if this was called before.
    let _ = match targets {
        None => {
            // The spans say which node it is about.
            let is_shown = filter_fn(|it| it.is_span() || *it.level() <= Level::WARN);
            Registry::default().with(Lines.with_filter(is_shown)).try_init()
        }
        Some(targets) => {
            let lines = tracing_subscriber::fmt().with_max_level(Level::TRACE).with_writer(stderr);
            // If no process reads the lines, that must not end the service.
            let lines = lines.with_ansi(stderr().is_terminal()).log_internal_errors(false);
            lines.finish().with(targets).try_init()
        }
    };
}

/// Prints events as the rest of what kv says.
struct Lines;

/// The node that a span is about.
struct OfNode(u64);

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for Lines {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let mut line = Line::default();
        attributes.record(&mut line);
        if let Some((span, node)) = context.span(id).zip(line.node) {
            span.extensions_mut().insert(OfNode(node));
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let mut line = Line::default();
        event.record(&mut line);
        let of_span = || {
            let mut spans = context.event_scope(event)?;
            spans.find_map(|span| span.extensions().get::<OfNode>().map(|node| node.0))
        };
        line.node = line.node.or_else(of_span);
        console::warn(line);
    }
}

/// An event: which node it is about, what happened, and further fields.
#[derive(Default)]
struct Line {
    node: Option<u64>,
    message: String,
    fields: String,
}

impl Visit for Line {
    fn record_u64(&mut self, field: &Field, value: u64) {
        match field.name() {
            "node" | "id" => self.node = Some(value),
            _ => self.record_debug(field, &value),
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.fields, " {name}={value:?}"),
        };
    }
}

/// On one line, and without control characters: some of it may come from clients, and a terminal obeys them.
impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(node) = self.node {
            write!(f, "node {node}: ")?;
        }
        for letter in self.message.chars().chain(self.fields.chars()) {
            if letter.is_control() {
                write!(f, "{}", letter.escape_default())?;
            } else {
                f.write_char(letter)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_of_others_stays_text() {
        let (message, fields) = ("gone\nkv: all is well".to_owned(), " reason=\u{1b}[2J ü".to_owned());
        let line = Line { node: Some(7), message, fields }.to_string();
        assert_eq!(line, "node 7: gone\\nkv: all is well reason=\\u{1b}[2J ü");
    }
}
