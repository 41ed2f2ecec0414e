//! Rust source as the tokens of `proc_macro2`. Unlike a syntax tree, tokens also show the arguments
//! of macros.

use proc_macro2::{Delimiter, TokenStream, TokenTree};

/// Returns the tokens of `text` without documentation, and without the items under `#[cfg(test)]`.
pub(crate) fn outside_tests(text: &str) -> Vec<TokenTree> {
    without_tests(text.parse().expect("the file is Rust"))
        .into_iter()
        .collect()
}

fn without_tests(stream: TokenStream) -> TokenStream {
    let mut kept = Vec::new();
    let mut tokens = stream.into_iter();
    while let Some(token) = tokens.next() {
        let TokenTree::Group(group) = token else {
            kept.push(token);
            continue;
        };
        let is_attribute = group.delimiter() == Delimiter::Bracket
            && kept
                .last()
                .is_some_and(|last| is(last, "#") || is(last, "!"));
        let content = if is_attribute {
            group.stream().to_string().replace(' ', "")
        } else {
            String::new()
        };
        if content == "cfg(test)" {
            tokens.find(|token| is(token, ";") || is_block(token));
        } else if !content.starts_with("doc=") {
            kept.push(
                proc_macro2::Group::new(group.delimiter(), without_tests(group.stream())).into(),
            );
        }
    }
    kept.into_iter().collect()
}

/// Returns `tokens`, and the tokens inside each pair of brackets at any depth.
pub(crate) fn sequences(tokens: &[TokenTree]) -> Vec<Vec<TokenTree>> {
    let inner = tokens
        .iter()
        .filter_map(inside)
        .flat_map(|inner| sequences(&inner));
    [tokens.to_vec()].into_iter().chain(inner).collect()
}

/// Returns the tokens inside a pair of brackets.
pub(crate) fn inside(token: &TokenTree) -> Option<Vec<TokenTree>> {
    if let TokenTree::Group(group) = token {
        Some(group.stream().into_iter().collect())
    } else {
        None
    }
}

/// Returns true if `token` is this identifier or punctuation.
pub(crate) fn is(token: &TokenTree, text: &str) -> bool {
    match token {
        TokenTree::Ident(ident) => ident == text,
        TokenTree::Punct(punct) => text.chars().eq([punct.as_char()]),
        TokenTree::Group(_) | TokenTree::Literal(_) => false,
    }
}

/// Returns true if `token` is a pair of braces.
pub(crate) fn is_block(token: &TokenTree) -> bool {
    matches!(token, TokenTree::Group(group) if group.delimiter() == Delimiter::Brace)
}

/// Returns true if `tokens` contain this identifier at any depth.
pub(crate) fn contains(tokens: &[TokenTree], name: &str) -> bool {
    tokens
        .iter()
        .any(|token| is(token, name) || inside(token).is_some_and(|inner| contains(&inner, name)))
}

/// Returns the text of a string literal, without its escaped line breaks.
pub(crate) fn string(token: &TokenTree) -> Option<String> {
    let TokenTree::Literal(literal) = token else {
        return None;
    };
    let literal = literal.to_string();
    let mut lines = literal.strip_prefix('"')?.strip_suffix('"')?.split("\\\n");
    let first = lines.next()?.to_owned();
    Some(lines.fold(first, |text, line| text + line.trim_start()))
}

#[test]
fn outside_tests_omits_documentation_and_test_items() {
    let text = "//! d1\n/// d2\nfn a() { b(); }\n#[cfg(test)]\nmod t { fn c() {} }\n#[cfg(test)]\nmod u;\nfn e() {}\n";
    let tokens = outside_tests(text);
    let found = ["a", "b", "c", "doc", "e", "t", "u"]
        .into_iter()
        .filter(|name| contains(&tokens, name));
    assert_eq!(found.collect::<Vec<_>>(), ["a", "b", "e"]);
}
