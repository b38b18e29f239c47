//! Refuses a file with a secret if other users have access to it.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// Why the file must not hold a secret, and what to do. None if it is private or missing.
pub(crate) fn exposure(path: &Path) -> Option<String> {
    let found = std::fs::metadata(path).ok()?;
    let (mode, path) = (found.mode() & 0o777, path.display());
    (!is_private(mode, found.uid()))
        .then(|| format!("other users have access to it (mode {mode:04o}): run `chmod 600 {path}`"))
}

/// Root may share a secret with one group, as systemd's `LoadCredential=` does.
fn is_private(mode: u32, owner: u32) -> bool {
    let forbidden = if owner == 0 { 0o037 } else { 0o077 };
    mode & forbidden == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_root_may_let_a_group_read() {
        for (mode, owner) in [(0o600, 7), (0o400, 7), (0o640, 0), (0o440, 0)] {
            assert!(is_private(mode, owner), "{mode:o}");
        }
        for (mode, owner) in [(0o640, 7), (0o644, 0), (0o660, 0), (0o602, 7)] {
            assert!(!is_private(mode, owner), "{mode:o}");
        }
    }
}
