//! Builds the manual with mdBook, and checks the links of the result.
//!
//! Pages link to files outside of `docs/`, which mdBook does not publish. So the book is built from
//! a copy that has the layout of the repository, and contains every linked file. A source file
//! becomes a page with a single code block.

use std::collections::BTreeSet;
use std::fmt::Write;

use anyhow::{Context, Result, ensure};
use cargo_metadata::camino::{Utf8Path, Utf8PathBuf};
use xshell::{Shell, cmd};

use crate::project::{Project, require};

/// The table of contents.
const INDEX: &str = "docs/SUMMARY.md";

/// Builds the book in `target/book/html`.
pub(crate) fn build(project: &Project) -> Result<()> {
    let sh = project.shell()?;
    require(&sh, &["mdbook"])?;
    let book = project.target().join("book");
    sh.remove_path(&book)?;
    copy_sources(&sh, &book.join("src"))?;
    sh.copy_file("docs/book.toml", &book)?;
    cmd!(sh, "mdbook build {book}").run()?;

    let html = book.join("html");
    let mut dead = Vec::new();
    for page in html_pages(&html)? {
        let read = |path: &str| std::fs::read(html.join(path)).ok();
        dead.extend(dead_links(page.strip_prefix(&html)?.as_str(), read));
    }
    ensure!(
        dead.is_empty(),
        "the book has dead links:\n{}",
        dead.join("\n")
    );
    println!("the book is at {html}/index.html");
    Ok(())
}

/// Copies the index, and all files that are reachable from the index, to `to`.
fn copy_sources(sh: &Shell, to: &Utf8Path) -> Result<()> {
    let mut chapters = BTreeSet::new();
    let mut summary = replace_links(&sh.read_file(INDEX)?, |target| {
        chapters.insert(resolve(INDEX, target));
        resolve(INDEX, target)
    });
    let mut queue = Vec::from_iter(chapters.clone());
    let mut copied = BTreeSet::new();
    while let Some(path) = queue.pop() {
        if !copied.insert(path.clone()) {
            continue;
        }
        ensure!(
            sh.path_exists(&path),
            "a page links to {path}, which does not exist"
        );
        let contents = match Utf8Path::new(&path).extension() {
            Some("md") => replace_links(&sh.read_file(&path)?, |target| {
                queue.push(resolve(&path, target));
                path_in_book(target)
            })
            .into_bytes(),
            _ if is_image(&path) => sh.read_binary_file(&path)?,
            _ => source_page(sh, &path)?.into_bytes(),
        };
        sh.write_file(to.join(path_in_book(&path)), contents)?;
    }
    // mdBook renders only the pages that its summary lists.
    summary.push_str("- [Linked files]()\n");
    for path in copied.difference(&chapters).filter(|path| !is_image(path)) {
        writeln!(summary, "  - [{path}]({})", path_in_book(path))?;
    }
    Ok(sh.write_file(to.join("SUMMARY.md"), summary)?)
}

fn is_image(path: &str) -> bool {
    matches!(Utf8Path::new(path).extension(), Some("svg" | "png"))
}

/// Returns the path that a file has in the sources of the book.
fn path_in_book(path: &str) -> String {
    let is_unchanged = is_image(path) || Utf8Path::new(path).extension() == Some("md");
    if is_unchanged {
        path.to_owned()
    } else {
        format!("{}.md", path.trim_end_matches('/'))
    }
}

/// Returns a page that shows a source file, or the names in a directory.
fn source_page(sh: &Shell, path: &str) -> Result<String> {
    let text = if sh.current_dir().join(path).is_dir() {
        let entries = sh.read_dir(path)?;
        entries
            .iter()
            .filter_map(|entry| entry.file_name()?.to_str())
            .collect::<Vec<_>>()
            .join("\n")
    } else {
        sh.read_file(path)?
    };
    let language = Utf8Path::new(path).extension().unwrap_or("text");
    Ok(format!(
        "# {path}\n\n~~~~~~{language}\n{}\n~~~~~~\n",
        text.trim_end()
    ))
}

/// Returns the path of `target`, which is relative to the file `from`.
fn resolve(from: &str, target: &str) -> String {
    let mut parts: Vec<&str> = from.split('/').collect();
    parts.pop();
    for part in target.split('/') {
        match part {
            "" | "." => {}
            ".." if parts.last().is_some_and(|last| *last != "..") => _ = parts.pop(),
            _ => parts.push(part),
        }
    }
    parts.join("/")
}

/// Passes the path of each link to a local file to `replace`, and returns the Markdown with the new
/// paths. Ignores code blocks.
fn replace_links(markdown: &str, mut replace: impl FnMut(&str) -> String) -> String {
    let mut result = String::new();
    let mut is_code = false;
    for line in markdown.split_inclusive('\n') {
        is_code ^= line.trim_start().starts_with("```");
        let is_definition = line.starts_with('[') && !line.contains("](");
        let opening = if is_definition { "]: " } else { "](" };
        let mut rest = line;
        while let Some((before, after)) = rest.split_once(opening).filter(|_| !is_code) {
            let (path, after) = after.split_at(after.find([')', '#', '\n']).unwrap_or(after.len()));
            let is_local = !path.is_empty() && !path.contains(':');
            result.extend([
                before,
                opening,
                &if is_local {
                    replace(path)
                } else {
                    path.to_owned()
                },
            ]);
            rest = after;
        }
        result.push_str(rest);
    }
    result
}

fn html_pages(directory: &Utf8Path) -> Result<Vec<Utf8PathBuf>> {
    let mut pages = Vec::new();
    for entry in directory
        .read_dir_utf8()
        .with_context(|| format!("cannot list {directory}"))?
    {
        let path = entry?.into_path();
        if path.is_dir() {
            pages.extend(html_pages(&path)?);
        } else if path.extension() == Some("html") {
            pages.push(path);
        }
    }
    Ok(pages)
}

/// Returns a message for each link or image in `page` whose file or anchor is missing. `read`
/// returns the contents of a file of the book.
fn dead_links(page: &str, read: impl Fn(&str) -> Option<Vec<u8>>) -> Vec<String> {
    let text = |path: &str| read(path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    let html = text(page).unwrap_or_default();
    let tags = ["<a href=\"", "<img src=\""]
        .into_iter()
        .flat_map(|tag| html.split(tag).skip(1));
    let links = tags
        .filter_map(|rest| rest.split('"').next())
        .filter(|link| !link.contains(':'));
    let is_dead = |link: &&str| {
        let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
        let target = if path.is_empty() {
            page.to_owned()
        } else {
            resolve(page, path)
        };
        text(&target)
            .is_none_or(|text| !anchor.is_empty() && !text.contains(&format!(" id=\"{anchor}\"")))
    };
    links
        .filter(is_dead)
        .map(|link| format!("{page}: {link}"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replace_links_changes_only_local_paths_outside_code() {
        let page = "[a](a.md#x), [b](../b.rs), [c](#c), [d](https://d/d.rs)\n```\nf[0](x)\n```\n[e]: ../e/\n";
        let expected = page.replace("b.rs", "b.rs.md").replace("e/\n", "e.md\n");
        assert_eq!(replace_links(page, path_in_book), expected);
    }

    #[test]
    fn dead_links_reports_missing_files_and_anchors() {
        let page = r##"<h1 id="top"><a href="#top"><a href="../b.html#b"><a href="https://c">
            <a href="#none"><a href="../b.html#top"><a href="b.html"><a href="../../b.html"><img src="a.svg">"##;
        let read = |path: &str| match path {
            "docs/a.html" => Some(page.into()),
            "b.html" => Some(r#"<h1 id="b">"#.into()),
            _ => None,
        };
        let expected = ["#none", "../b.html#top", "b.html", "../../b.html", "a.svg"];
        assert_eq!(
            dead_links("docs/a.html", read),
            expected.map(|link| format!("docs/a.html: {link}"))
        );
    }
}
