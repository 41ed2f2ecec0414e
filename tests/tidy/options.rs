//! Generates the tables of `docs/configuration.md` from the invocations of `options!`, and checks
//! that the page is current. With `QUORATE_BLESS=1`, the test rewrites the page instead.
//!
//! A table stands between `<!-- options: TYPE NAME... -->` and `<!-- /options -->`. It has the named
//! options of the type. Without names, it has all options of the type that no earlier table has.

use proc_macro2::{TokenStream, TokenTree};
use quorate_test_base::generated::assert_current;

use crate::tokens::{inside, is, sequences, string};
use crate::tree::{Source, files, page, root};

const PAGE: &str = "docs/configuration.md";
const OPENING: &str = "<!-- options: ";
const CLOSING: &str = "<!-- /options -->";
const HEADER: &str = "| option | default | range | meaning |\n|---|---|---|---|\n";

/// An option, with its line of a table.
struct Row {
    /// The name of the struct that has the option.
    config: String,
    option: String,
    line: String,
}

/// Returns a row for each option that `source` declares.
fn declared(source: &Source) -> Result<Vec<Row>, String> {
    // A file that defines a macro of this name does not call the macro of `quorate-options`.
    if source.is_test() || source.text.contains("macro_rules! options ") {
        return Ok(Vec::new());
    }
    let stream: TokenStream = source.text.parse().expect("the file is Rust");
    let sequences = sequences(&Vec::from_iter(stream));
    let calls = sequences
        .iter()
        .flat_map(|tokens| tokens.windows(3))
        .filter(|call| is(&call[0], "options") && is(&call[1], "!") && !is(&call[2], "="));
    let mut rows = Vec::new();
    for call in calls {
        let error = || format!("{}: cannot parse an `options!`", source.path);
        rows.extend(parse_struct(&call[2]).ok_or_else(error)?);
    }
    Ok(rows)
}

fn parse_struct(body: &TokenTree) -> Option<Vec<Row>> {
    let body = inside(body)?;
    let item = body.windows(3).find(|item| is(&item[0], "struct"))?;
    let fields = inside(&item[2])?;
    let mut rest = fields.as_slice();
    let mut rows = Vec::new();
    while !rest.is_empty() {
        // A field ends with `in`, its range and a comma.
        let end = rest.iter().position(|token| is(token, "in"))? + 3;
        rows.push(parse_field(&item[1], rest.get(..end)?)?);
        rest = &rest[end..];
    }
    Some(rows)
}

/// Parses `ATTRIBUTES name: Type = [default] in [range],`.
fn parse_field(config: &TokenTree, field: &[TokenTree]) -> Option<Row> {
    let colon = field.iter().position(|token| is(token, ":"))?;
    let equals = field.iter().position(|token| is(token, "="))?;
    let (option, attributes) = field[..colon].split_last()?;
    let [_, default, _, range, _] = &field[equals..] else {
        return None;
    };
    let default = default_in_words(&inside(default)?);
    let range = range_in_words(&inside(range)?, field.get(colon + 1..equals)?)?;
    let meaning = description(attributes)?;
    Some(Row {
        config: config.to_string(),
        option: option.to_string(),
        line: format!("| `{option}` | {default} | {range} | {meaning} |\n"),
    })
}

fn text(tokens: &[TokenTree]) -> String {
    tokens.iter().cloned().collect::<TokenStream>().to_string()
}

fn code(tokens: &[TokenTree]) -> String {
    format!("`{}`", text(tokens).replace(' ', "").replace(',', ", "))
}

fn default_in_words(default: &[TokenTree]) -> String {
    match default {
        [TokenTree::Literal(_), ..] => text(default).replace('_', ","),
        [none] if is(none, "None") => "not set".to_owned(),
        _ if code(default).ends_with("::new()`") => "empty".to_owned(),
        _ => code(default),
    }
}

/// Describes a range. The range `any` is described by the option's type.
fn range_in_words(range: &[TokenTree], option_type: &[TokenTree]) -> Option<String> {
    let range = text(range).replace('_', ",");
    if range == "any" {
        return Some(code(option_type));
    }
    match range.split_once(" ..= ") {
        Some((least, most)) => Some(format!("{least} to {most}")),
        None => Some(format!("{} or more", range.strip_suffix(" ..")?)),
    }
}

/// Joins the lines of a doc comment, and removes its links, which only rustdoc can resolve.
fn description(attributes: &[TokenTree]) -> Option<String> {
    let lines = attributes
        .iter()
        .filter_map(inside)
        .filter_map(|attribute| match attribute.as_slice() {
            [doc, _, line] if is(doc, "doc") => string(line),
            _ => None,
        });
    let mut text: String = lines.collect();
    while let Some((before, after)) = text.split_once("](") {
        let (before, label) = before.rsplit_once('[')?;
        text = [before, label, after.split_once(')')?.1].concat();
    }
    for (from, to) in [("[`", "`"), ("`]", "`"), ("\\\"", "\""), ("|", "\\|")] {
        text = text.replace(from, to);
    }
    (!text.is_empty()).then(|| text.trim().to_owned())
}

/// Removes from `rows` the options that `marker` selects, and returns their table.
fn take_table(marker: &str, rows: &mut Vec<Row>) -> Result<String, String> {
    let mut words = marker.split_whitespace().map(str::to_owned);
    let config = words.next().unwrap_or_default();
    let mut names: Vec<String> = words.collect();
    if names.is_empty() {
        let remaining = rows.iter().filter(|row| row.config == config);
        names.extend(remaining.map(|row| row.option.clone()));
    }
    if names.is_empty() {
        return Err(format!("{PAGE}: the table of {config} has no options"));
    }
    let mut table = HEADER.to_owned();
    for name in names {
        let at = rows
            .iter()
            .position(|row| row.config == config && row.option == name)
            .ok_or_else(|| format!("{PAGE}: {config}::{name} is unknown, or is listed twice"))?;
        table += &rows.remove(at).line;
    }
    Ok(table)
}

/// Returns `page` with current tables. Each option of `sources` must be in exactly one table.
fn generate(page: &str, sources: &[Source]) -> Result<String, String> {
    let mut rows = Vec::new();
    for source in sources {
        rows.extend(declared(source)?);
    }
    let mut parts = page.split(OPENING);
    let mut generated = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let error = || format!("{PAGE}: a table does not end with {CLOSING}");
        let (marker, rest) = part.split_once(" -->").ok_or_else(error)?;
        let (_, prose) = rest.split_once(CLOSING).ok_or_else(error)?;
        let table = take_table(marker, &mut rows)?;
        generated.extend([OPENING, marker, " -->\n\n", &table, "\n", CLOSING, prose]);
    }
    match rows.first() {
        Some(Row { config, option, .. }) => Err(format!(
            "{PAGE}: no table has {config}::{option}; add it to a marker"
        )),
        None => Ok(generated),
    }
}

#[test]
fn reference_of_options_is_current() {
    let page = page(PAGE);
    let generated = generate(&page, &files("rs")).unwrap_or_else(|error| panic!("{error}"));
    assert_current(&root().join(PAGE), &generated);
}

const EXAMPLE: &str = r#"
    options! {
        pub struct Config {
            /// The "age", as [the
            /// cache](crate::Cache) and [`Clock`] see it.
            #[doc(alias = "ttl")]
            age: Duration = [90 s] in [1 ms ..= 1_000 days],
            /// A size.
            size: Option<u64> = [None] in [1 KiB ..],
            /// Labels.
            labels: Map<u8, u8> = [Map::new()] in [any],
        }
    }
"#;

#[test]
fn stale_table_is_replaced_and_prose_is_kept() {
    let page = |first: &str, second: &str| {
        format!(
            "a\n{OPENING}Config size -->{first}{CLOSING}\nb\n{OPENING}Config -->{second}{CLOSING}\n"
        )
    };
    let table = |rows: &[&str]| format!("\n\n{HEADER}{}\n\n", rows.join("\n"));
    let expected = page(
        &table(&["| `size` | not set | 1 KiB or more | A size. |"]),
        &table(&[
            "| `age` | 90 s | 1 ms to 1,000 days | The \"age\", as the cache and `Clock` see it. |",
            "| `labels` | empty | `Map<u8, u8>` | Labels. |",
        ]),
    );
    let sources = [Source::new("src/a.rs", EXAMPLE)];
    assert_eq!(generate(&page("stale", ""), &sources), Ok(expected));
}

#[test]
fn marker_that_differs_from_the_code_is_rejected() {
    for (marker, closing, problem) in [
        ("Config age size", CLOSING, "no table has Config::labels"),
        ("Config weight", CLOSING, "Config::weight is unknown"),
        ("Config age age", CLOSING, "is listed twice"),
        ("Other", CLOSING, "Other has no options"),
        ("Config", "", "does not end"),
    ] {
        let page = format!("{OPENING}{marker} -->{closing}");
        let error = generate(&page, &[Source::new("src/a.rs", EXAMPLE)]).expect_err(marker);
        assert!(error.contains(problem), "{error}");
    }
}

#[test]
fn unparsable_invocation_is_rejected() {
    for (from, to) in [
        ("pub struct", "pub enum"),
        ("/// A size.", ""),
        (" in [1 KiB ..]", ""),
        (" in [any]", ""),
        ("[1 KiB ..]", "[1 KiB .. 2 KiB]"),
        ("[90 s]", "DEFAULT"),
    ] {
        let source = Source::new("src/a.rs", &EXAMPLE.replace(from, to));
        let error = declared(&source).err();
        assert_eq!(
            error.as_deref(),
            Some("src/a.rs: cannot parse an `options!`"),
            "{from}"
        );
    }
}
