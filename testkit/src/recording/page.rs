//! Assembles the HTML viewer of a recording.

const HTML: &str = include_str!("page/page.html");
const CSS: &str = include_str!("page/page.css");
/// The scripts are concatenated in this order, and share one scope.
const SCRIPTS: [&str; 4] = [
    include_str!("page/recording.js"),
    include_str!("page/timeline.js"),
    include_str!("page/details.js"),
    include_str!("page/controls.js"),
];

/// Returns the viewer with `lines` embedded. `<` must be escaped in `lines`.
pub(super) fn of(lines: &str) -> String {
    let (head, rest) = split(HTML, "/* style */");
    let (body, rest) = split(rest, "{ recording }");
    let (script, end) = split(rest, "/* script */");
    [head, CSS, body, lines, script, &SCRIPTS.concat(), end].concat()
}

fn split<'a>(text: &'a str, mark: &str) -> (&'a str, &'a str) {
    text.split_once(mark).expect("the page has this mark")
}
