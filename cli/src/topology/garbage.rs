//! Parses garbled topology files. Each must be accepted, or fail with an error that names the file.

use super::{EXAMPLE, parse};
use proptest::prelude::*;
use tenure_garble::{frugally, garbled_text};

proptest! {
    #[test]
    fn a_topology_is_accepted_or_refused_with_the_file_name(text in garbled_text(Just(EXAMPLE.to_owned()).boxed())) {
        // The TOML parser needs more memory than the wire decoders. That is safe: the input is an operator's
        // file.
        if let Err(refused) = frugally(64 * text.len(), || parse("topology.toml", &text)) {
            let said = refused.to_string();
            prop_assert!(said.contains("topology.toml"), "{}", said);
            prop_assert!(said.len() > 16, "{}", said);
        }
    }
}

/// Each `{}` lowered the parser's count of the depth, so this text overflowed the stack.
#[test]
fn deeply_nested_broken_tables_are_refused() {
    let text = format!("x = {}", "{{}a".repeat(20_000));
    assert!(parse("topology.toml", &text).is_err());
}
