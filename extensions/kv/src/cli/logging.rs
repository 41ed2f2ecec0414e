//! Prints the `tracing` events of the libraries to standard error.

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

/// Installs the global subscriber. By default it prints warnings and errors as console messages. If `RUST_LOG` is set, such as to `info` or
/// `warn,quorate_transport_tcp=debug`, it prints the selected events as ordinary log lines.
pub(crate) fn init() {
    let filter = env::var("RUST_LOG").ok().filter(|filter| !filter.trim().is_empty());
    let targets = filter.and_then(|filter| {
        let parsed = filter.parse::<Targets>();
        parsed.map_err(|error| console::warn(format_args!("RUST_LOG is {filter:?}: {error}"))).ok()
    });
    // `try_init` fails only if a subscriber is installed already.
    let _ = match targets {
        None => {
            // Spans carry the node ID.
            let is_shown = filter_fn(|it| it.is_span() || *it.level() <= Level::WARN);
            Registry::default().with(ConsoleLayer.with_filter(is_shown)).try_init()
        }
        Some(targets) => {
            let lines = tracing_subscriber::fmt().with_max_level(Level::TRACE).with_writer(stderr);
            // A closed standard error must not stop the service.
            let lines = lines.with_ansi(stderr().is_terminal()).log_internal_errors(false);
            lines.finish().with(targets).try_init()
        }
    };
}

/// A layer that prints events with [`console::warn`].
struct ConsoleLayer;

/// A span extension with the ID of the span's node.
struct SpanNodeId(u64);

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for ConsoleLayer {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let mut line = Line::default();
        attributes.record(&mut line);
        if let Some((span, node)) = context.span(id).zip(line.node) {
            span.extensions_mut().insert(SpanNodeId(node));
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let mut line = Line::default();
        event.record(&mut line);
        let node_of_span = || {
            let mut spans = context.event_scope(event)?;
            spans.find_map(|span| span.extensions().get::<SpanNodeId>().map(|node| node.0))
        };
        line.node = line.node.or_else(node_of_span);
        console::warn(line);
    }
}

/// An event, prepared for printing.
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

/// Prints a single line. Escapes control characters, because the text may come from clients and a terminal would interpret them.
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
    fn line_with_control_characters_is_escaped() {
        let (message, fields) = ("gone\nkv: all is well".to_owned(), " reason=\u{1b}[2J ü".to_owned());
        let line = Line { node: Some(7), message, fields }.to_string();
        assert_eq!(line, "node 7: gone\\nkv: all is well reason=\\u{1b}[2J ü");
    }
}
