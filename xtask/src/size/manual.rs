//! Counts the words of the manual, which consists of the pages directly in `docs/`. Code blocks
//! count as written words, and generated tables count separately.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use anyhow::Result;
use cargo_metadata::camino::Utf8Path;

/// The names of the comments that enclose generated text, as in `<!-- bench: etcd -->` and
/// `<!-- /bench -->`.
const GENERATORS: [&str; 3] = ["bench", "generated", "options"];

/// The words of a page, as `wc -w` counts them.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
struct Words {
    written: usize,
    generated: usize,
}

/// The words of the manual's pages, by file name.
type Pages = BTreeMap<String, Words>;

/// Prints the words of each page in the tree `root`, beside its words in the tree `base_root`.
pub(super) fn report(root: &Utf8Path, base_root: &Utf8Path) -> Result<()> {
    let current = measure(root)?;
    let before = measure(base_root)?;
    print_row(
        "page",
        ["written words", "generated words"].map(String::from),
    );
    let names: BTreeSet<&String> = current.keys().chain(before.keys()).collect();
    for name in names {
        let of = |pages: &Pages| pages.get(name).copied().unwrap_or_default();
        print_row(name, cells(of(&current), of(&before)));
    }
    print_row("all", cells(total(&current), total(&before)));
    Ok(())
}

fn total(pages: &Pages) -> Words {
    Words {
        written: pages.values().map(|words| words.written).sum(),
        generated: pages.values().map(|words| words.generated).sum(),
    }
}

fn cells(current: Words, before: Words) -> [String; 2] {
    [
        format!("{} ({})", current.written, before.written),
        format!("{} ({})", current.generated, before.generated),
    ]
}

fn print_row(name: &str, [written, generated]: [String; 2]) {
    println!("{name:<28}{written:>17}{generated:>17}");
}

fn measure(root: &Utf8Path) -> Result<Pages> {
    let mut pages = Pages::new();
    for entry in root.join("docs").read_dir_utf8()? {
        let entry = entry?;
        if entry.path().extension() == Some("md") {
            let words = count(&fs::read_to_string(entry.path())?);
            pages.insert(entry.file_name().to_owned(), words);
        }
    }
    Ok(pages)
}

/// Counts the words of `page`, without the comments that enclose generated text.
fn count(page: &str) -> Words {
    let mut words = Words::default();
    let mut is_generated = false;
    for line in page.lines() {
        let comment = line.strip_prefix("<!-- ").unwrap_or_default();
        let name = comment.split([' ', ':']).next().unwrap_or_default();
        if GENERATORS.contains(&name.trim_start_matches('/')) {
            is_generated = !name.starts_with('/');
        } else if is_generated {
            words.generated += line.split_whitespace().count();
        } else {
            words.written += line.split_whitespace().count();
        }
    }
    words
}

#[cfg(test)]
mod tests {
    use super::{Words, count};

    #[test]
    fn count_separates_generated_tables_from_text_and_code() {
        for (start, end) in [
            ("bench: etcd", "/bench"),
            ("generated", "/generated"),
            ("options: NodeConfig seed", "/options"),
        ] {
            let page = format!(
                "<!-- note -->\n<!-- {start} -->\n| a |\n<!-- {end} -->\n```sh\ncargo test\n```\n"
            );
            let expected = Words {
                written: 7,
                generated: 3,
            };
            assert_eq!(count(&page), expected, "{start}");
        }
    }
}
