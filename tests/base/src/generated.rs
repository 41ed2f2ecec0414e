//! Keeps the generated parts of the manual current. With `QUORATE_BLESS=1`, a test rewrites its
//! part. Otherwise the test fails if the part is out of date.

use std::path::Path;
use std::{env, fs};

const OPENING: &str = "<!-- generated -->";
const CLOSING: &str = "<!-- /generated -->";

/// Returns whether tests are to rewrite the files that they generate.
pub fn is_blessing() -> bool {
    env::var_os("QUORATE_BLESS").is_some()
}

/// Checks that the file at `path` has the content `generated`, or writes that content.
pub fn assert_current(path: &Path, generated: &str) {
    if is_blessing() {
        fs::write(path, generated).expect("the page can be written");
        return;
    }
    let page = fs::read_to_string(path).expect("the page exists");
    let difference = page
        .lines()
        .zip(generated.lines())
        .find(|(old, new)| old != new);
    assert!(
        page == generated,
        "{} is out of date; run this test with QUORATE_BLESS=1. The first difference: {difference:#?}",
        path.display()
    );
}

/// Does the same as [`assert_current`] for the part of a page between `<!-- generated -->` and
/// `<!-- /generated -->`.
pub fn assert_part_current(path: &Path, part: &str) {
    let page = fs::read_to_string(path).expect("the page exists");
    let (before, rest) = page
        .split_once(OPENING)
        .expect("the page has a generated part");
    let (_, after) = rest.split_once(CLOSING).expect("the generated part ends");
    let part = part.trim();
    assert_current(
        path,
        &format!("{before}{OPENING}\n\n{part}\n\n{CLOSING}{after}"),
    );
}
