//! The commands that leave nothing behind in their connection. Any other ties a connection to its
//! primary, so that a command of a later version or of a module cannot lose its state unnoticed.

use std::collections::HashSet;
use std::sync::LazyLock;

/// From `src/commands/` of Redis up to 8.12 and of Valkey up to 9.2, and the vector sets of Redis.
/// `request.rs` has those that need more.
static COMMANDS: LazyLock<HashSet<&[u8]>> = LazyLock::new(|| {
    let names = include_str!("stateless.txt").split_whitespace();
    names.map(str::as_bytes).collect()
});

/// How the commands of the modules begin that come with Redis.
const MODULES: [&[u8]; 8] = [
    b"BF.",
    b"CF.",
    b"CMS.",
    b"FT.",
    b"JSON.",
    b"TDIGEST.",
    b"TOPK.",
    b"TS.",
];

/// `name` is in upper case.
pub(super) fn is_stateless(name: &[u8]) -> bool {
    COMMANDS.contains(name)
        // The cursors of a search exist only in one process.
        || (MODULES.iter().any(|module| name.starts_with(module)) && name != b"FT.CURSOR")
}
