//! The product's source as tokens, without its tests.

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use xtask::source;
use xtask::stage::root;

/// The crates that users run.
const CRATES: &[&str] = &[
    "agent",
    "cli",
    "client",
    "agent/drivers/copies",
    "core",
    "cli/demo",
    "host",
    "proto/identity",
    "proto",
    "server",
    "storage",
    "agent/drivers/mysql",
    "agent/drivers/postgres",
    "agent/drivers/redis",
    "server/web",
];

/// One file of the product.
pub struct File {
    /// The directory of its crate, such as `agent/drivers/redis`.
    pub package: &'static str,
    /// Its path in the repository.
    pub path: String,
    pub tokens: Vec<TokenTree>,
}

/// Every file of the product, in the order of the paths.
pub fn files() -> Vec<File> {
    let mut files = Vec::new();
    for package in CRATES {
        let sources = source::files(&root().join(package).join("src")).expect("the sources");
        for file in sources.into_iter().filter(|file| is_product(&file.path)) {
            files.push(File {
                package,
                path: format!("{package}/src/{}", file.path),
                tokens: tokens(&file.text),
            });
        }
    }
    files
}

fn is_product(path: &str) -> bool {
    let is_test =
        |part: &str| part == "tests" || part.ends_with("tests.rs") || part == "garbage.rs";
    path.ends_with(".rs") && !path.split('/').any(is_test)
}

/// The tokens of a file. Comments and items that only tests compile are left out.
pub fn tokens(text: &str) -> Vec<TokenTree> {
    without_tests(text.parse().expect("valid Rust"))
}

/// The tokens within a group, filtered as those of a file are.
pub fn within(tree: &TokenTree) -> Vec<TokenTree> {
    match tree {
        TokenTree::Group(group) => without_tests(group.stream()),
        TokenTree::Ident(_) | TokenTree::Punct(_) | TokenTree::Literal(_) => Vec::new(),
    }
}

fn without_tests(stream: TokenStream) -> Vec<TokenTree> {
    let mut kept = Vec::new();
    let mut is_in_test_item = false;
    for tree in stream {
        let delimiter = match &tree {
            TokenTree::Group(group) => Some(group.delimiter()),
            TokenTree::Ident(_) | TokenTree::Punct(_) | TokenTree::Literal(_) => None,
        };
        if is_in_test_item {
            is_in_test_item = delimiter != Some(Delimiter::Brace) && !is(&tree, ";");
            continue;
        }
        let attribute = match delimiter {
            Some(Delimiter::Bracket) => tree.to_string().replace(' ', ""),
            _ => String::new(),
        };
        is_in_test_item = attribute == "[cfg(test)]";
        let is_for_developers = ["[doc=", "[allow(", "[expect(", "[must_use", "[deprecated"];
        if !is_in_test_item
            && !is_for_developers
                .iter()
                .any(|prefix| attribute.starts_with(prefix))
        {
            kept.push(tree);
        }
    }
    kept
}

/// Whether a token is this word or this sign.
pub fn is(tree: &TokenTree, text: &str) -> bool {
    !matches!(tree, TokenTree::Group(_)) && tree.to_string() == text
}
