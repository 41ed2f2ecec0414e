//! No item is deprecated, and only `internal` modules and macro support are hidden from the
//! documentation. So no code can stay only for old programs.

use crate::assert_none;
use crate::tree::{Source, files};

/// The beginnings of the lines that may follow `#[doc(hidden)]`.
const MAY_BE_HIDDEN: [&str; 2] = ["pub mod internal", "#[macro_export]"];

fn violations(source: &Source) -> Vec<String> {
    // The unit tests at the end of a file may quote such items.
    let lines = source
        .text
        .lines()
        .take_while(|line| *line != "mod tests {");
    let lines: Vec<&str> = lines.collect();
    let mut found = Vec::new();
    let mut is_in_macro = false;
    for (at, line) in lines.iter().enumerate() {
        is_in_macro = line.starts_with("macro_rules!") || (is_in_macro && *line != "}");
        let item = lines.get(at + 1).map_or("", |next| next.trim_start());
        let may_be_hidden = is_in_macro || MAY_BE_HIDDEN.iter().any(|it| item.starts_with(it));
        let line = line.trim_start();
        let place = || format!("{}:{}", source.path, at + 1);
        if line.starts_with("#[deprecated") {
            found.push(format!("{}: delete the item instead", place()));
        } else if line.starts_with("#[doc(hidden)]") && !may_be_hidden {
            found.push(format!(
                "{}: document the item, or move it to `internal`",
                place()
            ));
        }
    }
    found
}

#[test]
fn no_item_is_deprecated_or_hidden() {
    assert_none(files("rs").iter().flat_map(violations));
}

#[test]
fn deprecated_and_hidden_items_are_reported() {
    for (text, count) in [
        ("#[deprecated(note = \"a\")]\npub fn a() {}", 1),
        ("impl A {\n    #[doc(hidden)]\n    pub fn a() {}\n}", 1),
        ("#[doc(hidden)]\npub mod internal;", 0),
        (
            "#[doc(hidden)]\n#[macro_export]\nmacro_rules! a {\n    #[doc(hidden)]\n    fn a() {}\n}",
            0,
        ),
        ("macro_rules! a {\n}\n#[doc(hidden)]\npub use a::B;", 1),
    ] {
        assert_eq!(
            violations(&Source::new("a.rs", text)).len(),
            count,
            "{text}"
        );
    }
}
