//! Wraps messages for a terminal.

const INDENT: &str = "    ";

/// Breaks `text` at spaces, and indents every line but the first. A command in backticks stays on
/// one line, so that it can be copied.
pub(super) fn hanging(text: &str, width: usize) -> String {
    let mut wrapped = String::new();
    let mut column = 0;
    for word in words(text) {
        let length = word.chars().count();
        if column > 0 && column + 1 + length > width {
            wrapped.push('\n');
            wrapped.push_str(INDENT);
            column = INDENT.len();
        } else if column > 0 {
            wrapped.push(' ');
            column += 1;
        }
        wrapped.push_str(word);
        column += length;
    }
    wrapped
}

/// Splits at the spaces outside of backticks.
fn words(text: &str) -> impl Iterator<Item = &str> {
    let mut is_quoted = false;
    text.split(move |c| {
        is_quoted ^= c == '`';
        c == ' ' && !is_quoted
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_never_broken() {
        assert_eq!(hanging("one two three", 7), "one two\n    three");
        assert_eq!(
            hanging("Now run `tenure service review db`.", 12),
            "Now run\n    `tenure service review db`."
        );
    }
}
