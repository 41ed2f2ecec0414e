//! No two folders of a crate import from each other, directly or through the modules beside them.
//!
//! Paths that begin with `crate` or `super` count. An item that is named by its re-export in the crate's root does not.

use std::collections::{BTreeMap, BTreeSet};

use crate::assert_none;
use crate::tree::{Source, block_len, files};

/// The folder of a crate, then the names of modules.
type Module<'a> = Vec<&'a str>;

/// For each module, the modules beside it that it or its submodules import from.
type Imports<'a> = BTreeMap<Module<'a>, BTreeSet<Module<'a>>>;

fn module_of(source: &Source) -> Option<Module<'_>> {
    let (package, file) = source.path.strip_suffix(".rs")?.split_once("src/")?;
    let names = file.split('/').filter(|name| !matches!(*name, "mod" | "lib" | "main"));
    (!source.is_test()).then(|| [package].into_iter().chain(names).collect())
}

fn is_path_part(c: char) -> bool {
    c.is_alphanumeric() || c == '_' || c == ':'
}

/// The items named by the path or the tree of paths that `code` begins with, seen from this module.
fn items<'a>(mut path: Module<'a>, code: &'a str) -> Vec<Module<'a>> {
    let (names, rest) = code.split_at(code.find(|c| !is_path_part(c)).unwrap_or(code.len()));
    for name in names.split("::") {
        match name {
            "crate" => path.truncate(1),
            "super" => path.truncate(path.len().saturating_sub(1)),
            "self" | "" => {}
            _ => path.push(name),
        }
    }
    if !(names.ends_with("::") && rest.starts_with('{')) {
        return vec![path];
    }
    let (mut found, mut depth) = (Vec::new(), 0);
    for (at, c) in rest[..block_len(rest)].char_indices() {
        depth += i32::from(c == '{') - i32::from(c == '}');
        if depth == 1 && matches!(c, '{' | ',') {
            found.extend(items(path.clone(), rest[at + 1..].trim_start()));
        }
    }
    found
}

fn imports<'a>(modules: &'a [(Module<'a>, String)]) -> Imports<'a> {
    let mut imports = Imports::new();
    for (module, code) in modules {
        let starts = code.match_indices("crate::").chain(code.match_indices("super::")).map(|(at, _)| at);
        let starts = starts.filter(|at| !code[..*at].ends_with(is_path_part));
        for item in starts.flat_map(|at| items(module.clone(), &code[at..])) {
            if let Some(fork) = module.iter().zip(&item).position(|(ours, theirs)| ours != theirs) {
                imports.entry(module[..=fork].to_vec()).or_default().insert(item[..=fork].to_vec());
            }
        }
    }
    imports
}

fn reaches<'a>(imports: &Imports<'a>, from: &[&'a str], to: &[&'a str]) -> bool {
    let (mut seen, mut open) = (BTreeSet::new(), vec![from]);
    while let Some(module) = open.pop() {
        let imported = imports.get(module).into_iter().flatten().map(Vec::as_slice);
        open.extend(imported.filter(|next| seen.insert(*next)));
    }
    seen.contains(to)
}

fn circles(sources: &[Source]) -> Vec<String> {
    let modules = sources.iter().filter_map(|source| Some((module_of(source)?, source.code_outside_tests())));
    let modules: Vec<_> = modules.collect();
    let imports = imports(&modules);
    let parents = modules.iter().flat_map(|(module, _)| (2..module.len()).map(|len| &module[..len]));
    let folders: BTreeSet<_> = parents.collect();
    let pairs = folders.iter().flat_map(|a| folders.iter().map(move |b| (*a, *b)));
    let name = |folder: &[&str]| format!("{}src/{}", folder[0], folder[1..].join("/"));
    pairs
        .filter(|(a, b)| a < b && reaches(&imports, a, b) && reaches(&imports, b, a))
        .map(|(a, b)| format!("{} and {} import from each other", name(a), name(b)))
        .collect()
}

#[test]
fn no_folder_has_a_circle_of_imports_with_another() {
    assert_none(circles(&files("rs")));
}

#[test]
fn a_circle_is_complained_about() {
    let with = |between: &str| {
        circles(&[
            Source::new("x/src/a/one.rs", "use crate::{b::{Two, Three}, c::Four};"),
            Source::new("x/src/b/two.rs", "use super::super::between::Five;"),
            Source::new("x/src/between.rs", between),
        ])
    };
    assert_eq!(with("fn f() { crate::a::one::g() }"), ["x/src/a and x/src/b import from each other"]);
    assert!(with("use crate::c::Four; // crate::a").is_empty());
    assert!(with("#[cfg(test)]\nmod tests { use crate::a::One; }").is_empty());
}
