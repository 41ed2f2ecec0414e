//! [`Source`]: counts the lines, items and options of one Rust file.

use std::collections::BTreeSet;
use std::ops::AddAssign;

use cargo_metadata::camino::{Utf8Path, Utf8PathBuf};
use proc_macro2::{TokenStream, TokenTree};
use syn::spanned::Spanned;
use syn::{Attribute, ImplItem, Item, UseTree, Visibility};

/// The size of a file or of a package. Lines do not include blank lines and comments.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(super) struct Size {
    pub(super) product_lines: usize,
    /// Lines of tests and benchmarks.
    pub(super) test_lines: usize,
    /// Definitions with `pub`, and the members of such traits. Fields and variants do not count.
    pub(super) public_items: usize,
    /// Definitions and re-exported names with `#[doc(hidden)]`.
    pub(super) hidden_items: usize,
    /// Fields of the structs that `options!` declares.
    pub(super) options: usize,
    pub(super) test_binaries: usize,
}

impl AddAssign for Size {
    fn add_assign(&mut self, other: Self) {
        self.product_lines += other.product_lines;
        self.test_lines += other.test_lines;
        self.public_items += other.public_items;
        self.hidden_items += other.hidden_items;
        self.options += other.options;
        self.test_binaries += other.test_binaries;
    }
}

/// The measurements of a file.
#[derive(Default)]
pub(super) struct Source {
    pub(super) size: Size,
    /// The modules that the file declares with `#[cfg(test)]`.
    test_modules: Vec<String>,
    /// The numbers of the lines of items with `#[cfg(test)]`.
    test_lines: BTreeSet<usize>,
}

impl Source {
    pub(super) fn parse(text: &str) -> syn::Result<Self> {
        let mut source = Self::default();
        for item in &syn::parse_file(text)?.items {
            source.count_item(item, false);
        }
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            if line.is_empty() || line.starts_with("//") {
                continue;
            }
            if source.test_lines.contains(&number) {
                source.size.test_lines += 1;
            } else {
                source.size.product_lines += 1;
            }
        }
        Ok(source)
    }

    /// Returns the size of a file that belongs to the tests as a whole.
    pub(super) fn size_as_tests(&self) -> Size {
        Size {
            test_lines: self.size.product_lines + self.size.test_lines,
            ..Size::default()
        }
    }

    /// Returns the paths of the test modules that the file at `path` declares, without extensions.
    pub(super) fn test_modules(&self, path: &Utf8Path) -> Vec<Utf8PathBuf> {
        let directory = match path.file_stem() {
            Some("lib" | "main" | "mod") => path.with_file_name(""),
            _ => path.with_extension(""),
        };
        self.test_modules
            .iter()
            .map(|name| directory.join(name))
            .collect()
    }

    /// Counts `item`. `is_hidden` says whether an enclosing item is hidden.
    fn count_item(&mut self, item: &Item, is_hidden: bool) {
        let (attributes, visibility) = match item {
            Item::Const(item) => (&item.attrs, Some(&item.vis)),
            Item::Enum(item) => (&item.attrs, Some(&item.vis)),
            Item::Fn(item) => (&item.attrs, Some(&item.vis)),
            Item::Impl(item) => (&item.attrs, None),
            Item::Macro(item) => (&item.attrs, None),
            Item::Mod(item) => (&item.attrs, None),
            Item::Static(item) => (&item.attrs, Some(&item.vis)),
            Item::Struct(item) => (&item.attrs, Some(&item.vis)),
            Item::Trait(item) => (&item.attrs, Some(&item.vis)),
            Item::Type(item) => (&item.attrs, Some(&item.vis)),
            Item::Use(item) => (&item.attrs, None),
            _ => return,
        };
        if has_attribute(attributes, "cfg", "test") {
            self.test_lines
                .extend(item.span().start().line..=item.span().end().line);
            if let Item::Mod(module) = item {
                self.test_modules.push(module.ident.to_string());
            }
            return;
        }
        let is_hidden = is_hidden || has_attribute(attributes, "doc", "hidden");
        if visibility.is_some_and(is_public) {
            self.count_definition(is_hidden);
        }
        self.count_contents(item, is_hidden);
    }

    fn count_contents(&mut self, item: &Item, is_hidden: bool) {
        match item {
            Item::Mod(module) => {
                for item in module.content.iter().flat_map(|(_, items)| items) {
                    self.count_item(item, is_hidden);
                }
            }
            Item::Impl(block) => {
                for member in &block.items {
                    let (attributes, visibility) = match member {
                        ImplItem::Const(member) => (&member.attrs, &member.vis),
                        ImplItem::Fn(member) => (&member.attrs, &member.vis),
                        _ => continue,
                    };
                    if is_public(visibility) {
                        self.count_definition(
                            is_hidden || has_attribute(attributes, "doc", "hidden"),
                        );
                    }
                }
            }
            Item::Trait(definition) if is_public(&definition.vis) => {
                for member in &definition.items {
                    let is_hidden_method = matches!(member, syn::TraitItem::Fn(method) if has_attribute(&method.attrs, "doc", "hidden"));
                    self.count_definition(is_hidden || is_hidden_method);
                }
            }
            Item::Use(export) if is_hidden && is_public(&export.vis) => {
                self.size.hidden_items += count_names(&export.tree);
            }
            Item::Macro(call)
                if call
                    .mac
                    .path
                    .segments
                    .last()
                    .is_some_and(|it| it.ident == "options") =>
            {
                self.size.options += count_options(call.mac.tokens.clone());
            }
            _ => {}
        }
    }

    fn count_definition(&mut self, is_hidden: bool) {
        if is_hidden {
            self.size.hidden_items += 1;
        } else {
            self.size.public_items += 1;
        }
    }
}

fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

/// Returns whether `attributes` contain `#[name(argument)]`.
fn has_attribute(attributes: &[Attribute], name: &str, argument: &str) -> bool {
    let mut lists = attributes
        .iter()
        .filter_map(|attribute| attribute.meta.require_list().ok());
    lists.any(|list| list.path.is_ident(name) && list.tokens.to_string() == argument)
}

fn count_names(tree: &UseTree) -> usize {
    match tree {
        UseTree::Path(path) => count_names(&path.tree),
        UseTree::Group(group) => group.items.iter().map(count_names).sum(),
        UseTree::Name(_) | UseTree::Rename(_) | UseTree::Glob(_) => 1,
    }
}

/// Counts the fields in a call of `options!`. Each field has the keyword `in` before its range.
fn count_options(call: TokenStream) -> usize {
    let mut options = 0;
    for tree in call {
        if let TokenTree::Group(fields) = tree {
            let is_keyword =
                |token: &TokenTree| matches!(token, TokenTree::Ident(word) if word == "in");
            options += fields.stream().into_iter().filter(is_keyword).count();
        }
    }
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "//! A module.

#[doc(hidden)]
pub use other::{A, B};
pub use other::C;

/// A type.
pub struct Visible;
pub(crate) struct Internal;

impl Visible {
    pub fn shown() {}
    #[doc(hidden)]
    pub fn hidden() {}
    fn private() {}
}

options! { pub struct Config { size: u8 = [1] in [1, 9], name: u8 = [2] in [any], } }

#[cfg(test)]
mod fixtures;
";

    #[test]
    fn parse_counts_each_kind() {
        let expected = Size {
            product_lines: 12,
            test_lines: 2,
            public_items: 2,
            hidden_items: 3,
            options: 2,
            test_binaries: 0,
        };
        assert_eq!(Source::parse(FILE).unwrap().size, expected);
    }

    #[test]
    fn test_module_path_follows_declaring_file() {
        let source = Source::parse(FILE).unwrap();
        assert_eq!(source.test_modules("src/lib.rs".into()), ["src/fixtures"]);
        assert_eq!(
            source.test_modules("src/log.rs".into()),
            ["src/log/fixtures"]
        );
    }
}
