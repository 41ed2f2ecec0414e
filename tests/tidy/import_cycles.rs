//! Two rules against circles of imports:
//!
//! * No two directories of a crate import from each other, directly or through sibling modules.
//!   Uses of a re-export in the crate's root are ignored.
//! * In an extension, at most four files import from each other. A use of a re-export counts as an
//!   import from the file that defines the item.
//!
//! Only paths that begin with `crate`, `super`, `self` or the name of a submodule count.

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::{Delimiter, TokenTree};

use crate::assert_none;
use crate::tokens::{inside, is, is_block, sequences};
use crate::tree::{Source, files};

/// Maximum number of files of an extension that may import from each other.
const CIRCLE_FILES_MAX: usize = 4;

/// A larger circle of files that follows from the design, and not from a misplaced item.
struct AllowedCircle {
    /// Any module of the circle.
    module: &'static str,
    files_max: usize,
}

const ALLOWED_CIRCLES: [AllowedCircle; 3] = [
    // `Coordination` creates leases, locks and observers, and each of them holds a `Coordination`.
    AllowedCircle {
        module: "extensions/coordination/src/coordination",
        files_max: 6,
    },
    // The host's context holds the erased type of the partitions, whose methods call the router and
    // the context with the user's types.
    AllowedCircle {
        module: "extensions/partitions/src/erased",
        files_max: 5,
    },
    // Each file has a field of `Coordinator`, and the methods of `Coordinator` that use the field.
    AllowedCircle {
        module: "extensions/transactions/src/coordinator",
        files_max: 7,
    },
];

/// A module path: the crate's directory, then the module names.
type Module = Vec<String>;

/// For each module, the modules from which it imports.
type Imports = BTreeMap<Module, BTreeSet<Module>>;

/// A path by which a file names an item of its own crate.
struct Import {
    /// The module of the file.
    importer: Module,
    /// The path from the crate's root.
    item: Module,
    /// Whether the path is that of a `pub use`.
    is_reexport: bool,
}

/// Returns the module that `source` defines, or `None` if the file is not product code.
fn module_of(source: &Source) -> Option<Module> {
    let (package, file) = source.path.strip_suffix(".rs")?.split_once("src/")?;
    let names = file
        .split('/')
        .filter(|name| !matches!(*name, "mod" | "lib" | "main"));
    (!source.is_test()).then(|| {
        [package]
            .into_iter()
            .chain(names)
            .map(String::from)
            .collect()
    })
}

/// Returns the path of a module's file or directory, without an extension.
fn name(module: &[String]) -> String {
    format!("{}src/{}", module[0], module[1..].join("/"))
}

/// Resolves the path or `use` tree at the start of `tokens`, relative to the module `path`.
fn items(mut path: Module, tokens: &[TokenTree]) -> Vec<Module> {
    let Some((first, rest)) = tokens.split_first() else {
        return Vec::new();
    };
    if let Some(tree) = inside(first).filter(|_| is_block(first)) {
        return tree
            .split(|token| is(token, ","))
            .flat_map(|branch| items(path.clone(), branch))
            .collect();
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

/// Returns whether `tokens` end with `pub use`, with or without a restriction such as `(crate)`.
fn ends_with_pub_use(tokens: &[TokenTree]) -> bool {
    let [.., visibility, keyword] = tokens else {
        return false;
    };
    let is_restriction = matches!(visibility, TokenTree::Group(group) if group.delimiter() == Delimiter::Parenthesis);
    is(keyword, "use") && (is(visibility, "pub") || is_restriction)
}

/// Returns the paths by which `source`, the file of `module`, names items of its own crate.
fn imports_of(module: &Module, source: &Source, modules: &BTreeSet<Module>) -> Vec<Import> {
    let mut imports = Vec::new();
    for tokens in sequences(&source.tokens()) {
        for (at, token) in tokens.iter().enumerate() {
            let continues_path = at >= 2 && after_separator(&tokens[at - 2..]).is_some();
            if continues_path || after_separator(&tokens[at + 1..]).is_none() {
                continue;
            }
            let submodule = [&module[..], &[token.to_string()]].concat();
            if is(token, "crate")
                || is(token, "super")
                || is(token, "self")
                || modules.contains(&submodule)
            {
                let is_reexport = ends_with_pub_use(&tokens[..at]);
                for item in items(module.clone(), &tokens[at..]) {
                    imports.push(Import {
                        importer: module.clone(),
                        item,
                        is_reexport,
                    });
                }
            }
        }
    }
    imports
}

/// The modules of some source files, and the paths by which they name each other's items.
struct Modules {
    all: BTreeSet<Module>,
    imports: Vec<Import>,
}

impl Modules {
    fn read(sources: &[Source]) -> Self {
        let all = sources.iter().filter_map(module_of).collect();
        let mut imports = Vec::new();
        for source in sources {
            if let Some(module) = module_of(source) {
                imports.extend(imports_of(&module, source, &all));
            }
        }
        Self { all, imports }
    }

    /// Returns the innermost module with a file that contains `item`.
    fn container<'a>(&self, item: &'a [String]) -> &'a [String] {
        let mut module = item;
        while module.len() > 1 && !self.all.contains(module) {
            module = &module[..module.len() - 1];
        }
        module
    }

    /// Returns, for each file, the other files that define the items that it names.
    fn between_files(&self) -> Imports {
        let mut reexports = BTreeMap::new();
        for import in self.imports.iter().filter(|import| import.is_reexport) {
            let mut alias = import.importer.clone();
            alias.extend(import.item.last().cloned());
            reexports.insert(alias, &import.item[..]);
        }
        let mut imports = Imports::new();
        for import in self.imports.iter().filter(|import| !import.is_reexport) {
            let mut item = &import.item[..];
            let mut followed = BTreeSet::new();
            while let Some(alias) = item.get(..=self.container(item).len())
                && let Some(original) = reexports.get(alias)
                && followed.insert(alias)
            {
                item = original;
            }
            imports
                .entry(import.importer.clone())
                .or_default()
                .insert(self.container(item).to_vec());
        }
        imports
    }
}

/// Returns the modules from which `from` imports, directly or through other modules.
fn reachable<'a>(imports: &'a Imports, from: &'a [String]) -> BTreeSet<&'a [String]> {
    let mut seen = BTreeSet::new();
    let mut open = vec![from];
    while let Some(module) = open.pop() {
        let imported = imports.get(module).into_iter().flatten().map(Vec::as_slice);
        open.extend(imported.filter(|next| seen.insert(*next)));
    }
    seen
}

/// Returns each largest set of modules that all import from each other, by their names.
fn circles(imports: &Imports) -> BTreeSet<Vec<String>> {
    let reached: BTreeMap<_, _> = imports
        .keys()
        .map(|module| (module.as_slice(), reachable(imports, module)))
        .collect();
    let mut circles = BTreeSet::new();
    for (module, others) in &reached {
        let leads_back =
            |other: &[String]| reached.get(other).is_some_and(|back| back.contains(module));
        let circle: Vec<_> = others
            .iter()
            .copied()
            .filter(|other| leads_back(other))
            .map(name)
            .collect();
        if circle.len() > 1 {
            circles.insert(circle);
        }
    }
    circles
}

/// Returns a violation for each circle of sibling modules that has at least two directories.
fn directory_violations(sources: &[Source]) -> Vec<String> {
    let modules = Modules::read(sources);
    let mut between_siblings = Imports::new();
    for Import { importer, item, .. } in &modules.imports {
        if let Some(fork) = importer
            .iter()
            .zip(item)
            .position(|(ours, theirs)| ours != theirs)
        {
            between_siblings
                .entry(importer[..=fork].to_vec())
                .or_default()
                .insert(item[..=fork].to_vec());
        }
    }
    let parents = modules
        .all
        .iter()
        .flat_map(|module| (2..module.len()).map(|len| &module[..len]));
    let directories: BTreeSet<_> = parents.map(name).collect();
    let mut violations = Vec::new();
    for mut circle in circles(&between_siblings) {
        circle.retain(|module| directories.contains(module));
        if circle.len() > 1 {
            violations.push(format!("{} import from each other", circle.join(" and ")));
        }
    }
    violations
}

/// Returns a violation for each circle of too many files, and for each entry of `allowed` that no
/// circle needs.
fn file_violations(sources: &[Source], allowed: &[AllowedCircle]) -> Vec<String> {
    let mut large = circles(&Modules::read(sources).between_files());
    large.retain(|circle| circle.len() > CIRCLE_FILES_MAX);
    let mut violations = Vec::new();
    for AllowedCircle { module, files_max } in allowed {
        let has_module = |circle: &Vec<String>| circle.iter().any(|member| member == module);
        if !large.iter().any(has_module) {
            violations.push(format!(
                "{module} is in no large circle; remove it from `ALLOWED_CIRCLES`"
            ));
        }
        large.retain(|circle| !has_module(circle) || circle.len() > *files_max);
    }
    for circle in large {
        violations.push(format!(
            "{} files import from each other: {}; move the items that they share to a file of their own",
            circle.len(),
            circle.join(", ")
        ));
    }
    violations
}

#[test]
fn directories_have_no_import_cycles() {
    assert_none(directory_violations(&files("rs")));
}

#[test]
fn import_cycle_is_reported() {
    let cycles_with = |between: &str| {
        directory_violations(&[
            Source::new("x/src/a/one.rs", "use crate::{b::{Two, Three}, c::Four};"),
            Source::new("x/src/b/two.rs", "use super::super::between::Five;"),
            Source::new("x/src/between.rs", between),
        ])
    };
    assert_eq!(
        cycles_with("fn f() { crate::a::one::g() }"),
        ["x/src/a and x/src/b import from each other"]
    );
    assert_eq!(cycles_with("use crate::c::Four; // crate::a"), [""; 0]);
    assert_eq!(
        cycles_with("#[cfg(test)]\nmod tests { use crate::a::One; }"),
        [""; 0]
    );
}

#[test]
fn extensions_have_no_large_circle_of_files() {
    let mut sources = files("rs");
    sources.retain(|source| source.path.starts_with("extensions/"));
    assert_none(file_violations(&sources, &ALLOWED_CIRCLES));
}

#[test]
fn circle_of_five_files_is_reported() {
    let violations_with = |last: &str, allowed: &[AllowedCircle]| {
        let sources = [
            Source::new(
                "x/src/lib.rs",
                "pub use a::One; pub(crate) use self::d::Five;",
            ),
            Source::new("x/src/a/mod.rs", "fn f() { child::g() }"),
            Source::new("x/src/a/child.rs", "use crate::b::Three;"),
            Source::new("x/src/b.rs", "use super::c::Four;"),
            Source::new("x/src/c.rs", "use crate::Five;"),
            Source::new("x/src/d.rs", last),
        ];
        file_violations(&sources, allowed)
    };
    let found = violations_with("use crate::One;", &[]);
    let files =
        "5 files import from each other: x/src/a, x/src/a/child, x/src/b, x/src/c, x/src/d;";
    assert!(
        matches!(&found[..], [violation] if violation.starts_with(files)),
        "{found:?}"
    );
    assert!(
        violations_with("use crate::a::child::Two;", &[]).is_empty(),
        "four files are allowed"
    );
    assert!(
        violations_with("pub(crate) struct Five;", &[]).is_empty(),
        "a visibility is no import"
    );

    let allow = |files_max| {
        [AllowedCircle {
            module: "x/src/b",
            files_max,
        }]
    };
    assert_eq!(violations_with("use crate::One;", &allow(5)), [""; 0]);
    assert_eq!(
        violations_with("use crate::One;", &allow(4)).len(),
        1,
        "the circle has grown"
    );
    assert_eq!(
        violations_with("", &allow(5)).len(),
        1,
        "the exception is not needed"
    );
}
