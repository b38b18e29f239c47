//! Finds the password of Redis's default user in its configuration files.

use std::fs::Metadata;
use std::path::{Path, PathBuf};

use tenure_host::pinned::{self, Pinned};

use super::words::configuration_words;

/// Where distributions keep the configuration of the usual instance.
const USUAL_FILES: [&str; 3] = [
    "/etc/redis/redis.conf",
    "/etc/valkey/valkey.conf",
    "/etc/redis.conf",
];
/// Where further instances have theirs.
const OTHER_FILES: [&str; 2] = ["/etc/redis/*.conf", "/etc/valkey/*.conf"];
const FILE_BYTES_MAX: u64 = 4 << 20;
/// Without a bound, a file that includes itself would be read for ever.
const INCLUDES_MAX: usize = 100;

/// The passwords that the instance on this port may have, the likeliest first.
pub(super) fn for_port(port: u16) -> Vec<String> {
    let others = OTHER_FILES.iter().flat_map(|pattern| files_like(pattern));
    let others = others.map(|file| Configuration::read(&file));
    let usual = USUAL_FILES.map(|file| Configuration::read(file.as_ref()));
    let candidates = others
        .filter(|other| other.ports.contains(&port))
        .chain(usual);
    let mut passwords = Vec::new();
    for password in candidates.flat_map(|found| found.passwords.into_iter().rev()) {
        if !passwords.contains(&password) {
            passwords.push(password);
        }
    }
    passwords
}

fn files_like(pattern: &str) -> Vec<PathBuf> {
    glob::glob(pattern)
        .into_iter()
        .flatten()
        .flatten()
        .collect()
}

/// What a configuration file says, together with the files that it names.
#[derive(Debug, Default)]
struct Configuration {
    ports: Vec<u16>,
    /// In the order of their lines.
    passwords: Vec<String>,
    /// Redis changes to this directory, so later relative paths begin there.
    directory: PathBuf,
    includes: usize,
}

impl Configuration {
    /// What cannot be read says nothing.
    fn read(file: &Path) -> Self {
        let mut found = Self {
            directory: PathBuf::from("/"),
            ..Self::default()
        };
        found.take_file(file);
        found
    }

    /// Reads the file with its owner's rights. Otherwise that user could include a file that only
    /// root may read, and would be sent the password in it.
    fn take_file(&mut self, file: &Path) {
        self.includes += 1;
        let Some((entry, owner)) = entry_of(file).filter(|_| self.includes <= INCLUDES_MAX) else {
            return;
        };
        let _unreadable = entry.as_owner(&owner, || {
            let text = pinned::read_text(file, FILE_BYTES_MAX)?;
            let lines = text.lines().filter_map(configuration_words);
            lines.for_each(|words| self.take_line(&words));
            Ok(())
        });
    }

    fn take_line(&mut self, words: &[String]) {
        let Some((key, arguments)) = words.split_first() else {
            return;
        };
        match (key.to_ascii_lowercase().as_str(), arguments) {
            ("port" | "tls-port", [port]) => self.ports.extend(port.parse::<u16>()),
            ("dir", [directory]) => self.directory.push(directory),
            ("requirepass", [password]) => {
                self.passwords.clear();
                self.passwords
                    .extend((!password.is_empty()).then(|| password.clone()));
            }
            ("user", [name, rules @ ..]) if name == "default" => {
                let given = rules.iter().filter_map(|rule| rule.strip_prefix('>'));
                self.passwords.extend(given.map(str::to_owned));
            }
            ("include" | "aclfile", [pattern]) => {
                let pattern = self.directory.join(pattern);
                for file in files_like(&pattern.to_string_lossy()) {
                    self.take_file(&file);
                }
            }
            _ => {}
        }
    }
}

fn entry_of(file: &Path) -> Option<(Pinned, Metadata)> {
    let owner = pinned::open(file).ok()?.metadata().ok()?;
    Some((Pinned::resolve(file).ok()?, owner))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_password_is_found_in_each_form_that_redis_accepts() {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &[u8]| {
            std::fs::write(directory.path().join(name), text).unwrap();
        };
        write("my secrets.inc", b"requirepass included\n");
        write("10.part", b"requirepass first\n");
        write("50.part", b"requirepass globbed\n");
        write(
            "users.acl",
            b"user app on >other\nuser default on >listed ~* +@all\n",
        );
        let table: [(&[u8], &[&str]); 11] = [
            (b"requirepass word\r\n", &["word"]),
            (b"\tREQUIREPASS\t\tword  ", &["word"]),
            (
                b"requirepass old\n# requirepass other\nrequirepass word\n",
                &["word"],
            ),
            (b"requirepass old\nrequirepass \"\"\n", &[]),
            (b"# ge\xe4ndert\nrequirepass 'it\\'s'\n", &["it's"]),
            (
                b"requirepass old\ninclude \"my secrets.inc\"\n",
                &["included"],
            ),
            (b"include *.part\n", &["globbed"]),
            (b"include missing\nrequirepass word\n", &["word"]),
            (b"user default on >word ~* &* +@all\n", &["word"]),
            (b"aclfile users.acl\n", &["listed"]),
            (b"requirepass word\ninclude redis.conf\n", &["word"]),
        ];
        for (lines, passwords) in table {
            let start = format!("port 7000\ndir {:?}\n", directory.path());
            write("redis.conf", &[start.as_bytes(), lines].concat());
            let found = Configuration::read(&directory.path().join("redis.conf"));
            assert_eq!(found.passwords, passwords, "{}", lines.escape_ascii());
            assert!(found.ports.contains(&7000));
        }
    }
}
