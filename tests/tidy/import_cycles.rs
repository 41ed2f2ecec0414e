//! No 2 directories of a crate import from each other, directly or through sibling modules.
//!
//! Only paths that begin with `crate` or `super` count. Uses of a re-export in the crate's root are ignored.

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::TokenTree;

use crate::assert_none;
use crate::tokens::{inside, is, is_block, sequences};
use crate::tree::{Source, files};

/// A module path: the crate's directory, then the module names.
type Module = Vec<String>;

/// For each module, the sibling modules from which it or its submodules import.
type Imports = BTreeMap<Module, BTreeSet<Module>>;

fn module_of(source: &Source) -> Option<Module> {
    let (package, file) = source.path.strip_suffix(".rs")?.split_once("src/")?;
    let names = file.split('/').filter(|name| !matches!(*name, "mod" | "lib" | "main"));
    (!source.is_test()).then(|| [package].into_iter().chain(names).map(String::from).collect())
}

/// Resolves the path or `use` tree at the start of `tokens`, relative to the module `path`.
fn items(mut path: Module, tokens: &[TokenTree]) -> Vec<Module> {
    let Some((first, rest)) = tokens.split_first() else { return Vec::new() };
    if let Some(tree) = inside(first).filter(|_| is_block(first)) {
        return tree.split(|token| is(token, ",")).flat_map(|branch| items(path.clone(), branch)).collect();
    }
    match first.to_string().as_str() {
        "crate" => path.truncate(1),
        "super" => path.truncate(path.len().saturating_sub(1)),
        "self" | "*" => {}
        name => path.push(name.to_owned()),
    }
    after_separator(rest).map_or_else(|| vec![path.clone()], |rest| items(path.clone(), rest))
}

/// Returns the tokens after a leading `::`.
fn after_separator(tokens: &[TokenTree]) -> Option<&[TokenTree]> {
    tokens
        .split_at_checked(2)
        .filter(|(first, _)| first.iter().all(|token| is(token, ":")))
        .map(|(_, rest)| rest)
}

/// Returns the items that a module names by paths that begin with `crate` or `super`.
fn imported_by(module: &Module, source: &Source) -> Vec<Module> {
    let mut imported = Vec::new();
    for tokens in sequences(&source.tokens()) {
        for (at, token) in tokens.iter().enumerate() {
            let continues_path = at >= 2 && after_separator(&tokens[at - 2..]).is_some();
            if (is(token, "crate") || is(token, "super")) && !continues_path {
                imported.extend(items(module.clone(), &tokens[at..]));
            }
        }
    }
    imported
}

fn reaches(imports: &Imports, from: &[String], to: &[String]) -> bool {
    let (mut seen, mut open) = (BTreeSet::new(), vec![from]);
    while let Some(module) = open.pop() {
        let imported = imports.get(module).into_iter().flatten().map(Vec::as_slice);
        open.extend(imported.filter(|next| seen.insert(*next)));
    }
    seen.contains(to)
}

fn import_cycles(sources: &[Source]) -> Vec<String> {
    let modules: Vec<_> = sources.iter().filter_map(|source| Some((module_of(source)?, source))).collect();
    let mut imports = Imports::new();
    for (module, source) in &modules {
        for item in imported_by(module, source) {
            if let Some(fork) = module.iter().zip(&item).position(|(ours, theirs)| ours != theirs) {
                imports.entry(module[..=fork].to_vec()).or_default().insert(item[..=fork].to_vec());
            }
        }
    }
    let parents = modules.iter().flat_map(|(module, _)| (2..module.len()).map(|len| &module[..len]));
    let directories: BTreeSet<_> = parents.collect();
    let pairs = directories.iter().flat_map(|a| directories.iter().map(move |b| (*a, *b)));
    let name = |directory: &[String]| format!("{}src/{}", directory[0], directory[1..].join("/"));
    pairs
        .filter(|(a, b)| a < b && reaches(&imports, a, b) && reaches(&imports, b, a))
        .map(|(a, b)| format!("{} and {} import from each other", name(a), name(b)))
        .collect()
}

#[test]
fn directories_have_no_import_cycles() {
    assert_none(import_cycles(&files("rs")));
}

#[test]
fn import_cycle_is_reported() {
    let cycles_with = |between: &str| {
        import_cycles(&[
            Source::new("x/src/a/one.rs", "use crate::{b::{Two, Three}, c::Four};"),
            Source::new("x/src/b/two.rs", "use super::super::between::Five;"),
            Source::new("x/src/between.rs", between),
        ])
    };
    assert_eq!(cycles_with("fn f() { crate::a::one::g() }"), ["x/src/a and x/src/b import from each other"]);
    assert!(cycles_with("use crate::c::Four; // crate::a").is_empty());
    assert!(cycles_with("#[cfg(test)]\nmod tests { use crate::a::One; }").is_empty());
}
