//! The one file that states a machine's IP address.
//!
//! A value in `server.toml` or `agent.toml` that begins with `{address}:` stands for the address in
//! the file `address` beside it.

use std::borrow::Cow;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

const PLACEHOLDER: &str = "{address}";

/// The file with the address that the configuration at `config` refers to.
#[must_use]
pub fn file_of(config: &Path) -> PathBuf {
    config.with_file_name("address")
}

/// The address that the configuration at `config` refers to.
///
/// # Errors
/// The file is missing or has no IP address. The error names the file.
pub fn read(config: &Path) -> io::Result<IpAddr> {
    let path = file_of(config);
    let wrong = |why: &dyn std::fmt::Display| {
        io::Error::other(format!(
            "{PLACEHOLDER} stands for the content of {}, which is not usable ({why}). Write this machine's IP address \
             into that file",
            path.display()
        ))
    };
    let text = std::fs::read_to_string(&path).map_err(|why| wrong(&why))?;
    let bare = text.trim_matches(|at: char| at.is_whitespace() || "\u{feff}[]".contains(at));
    bare.parse().map_err(|why| wrong(&why))
}

/// The text of the configuration at `config`, with the address in place of each reference to it.
///
/// # Errors
/// As for [`read`], if the text has a reference.
pub fn expand<'a>(config: &Path, text: &'a str) -> io::Result<Cow<'a, str>> {
    if replace(text, PLACEHOLDER, "") == text {
        return Ok(text.into());
    }
    Ok(replace(text, PLACEHOLDER, &host(read(config)?)).into())
}

/// The text with a reference in place of this address, wherever a value begins with it.
#[must_use]
pub fn refer(text: &str, address: IpAddr) -> String {
    replace(text, &host(address), PLACEHOLDER)
}

fn host(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => format!("[{address}]"),
    }
}

/// Replaces the host in each string of the form `"HOST:PORT"`. A password that only begins like
/// that must stay as it is.
fn replace(text: &str, old: &str, new: &str) -> String {
    let (mut result, mut copied) = (String::new(), 0);
    for (at, _) in text.match_indices(old) {
        let quote = text[..at].chars().next_back();
        let port = text[at + old.len()..].strip_prefix(':');
        let after = port.and_then(|port| port.chars().find(|digit| !digit.is_ascii_digit()));
        if matches!(quote, Some('"' | '\'')) && after == quote {
            result += &text[copied..at];
            result += new;
            copied = at + old.len();
        }
    }
    result + &text[copied..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_endpoints_follow_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let config = directory.path().join("agent.toml");
        let others = "b = '10.0.0.11:1'\npassword = '10.0.0.1:x'\nc = '{address}'";
        let text = format!("a = \"10.0.0.1:7421\"\n{others}");
        assert_eq!(expand(&config, &text).unwrap(), text);
        let referring = refer(&text, "10.0.0.1".parse().unwrap());
        let error = expand(&config, &referring).unwrap_err();
        assert!(error.to_string().contains("/address"), "{error}");
        for (stated, host) in [
            ("10.0.0.2\n", "10.0.0.2"),
            ("\u{feff}fd00::2 \r\n", "[fd00::2]"),
        ] {
            std::fs::write(file_of(&config), stated).unwrap();
            let expanded = expand(&config, &referring).unwrap();
            assert_eq!(expanded, format!("a = \"{host}:7421\"\n{others}"));
        }
    }
}
