//! The configuration of one node.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use tenure_client::{Endpoint, NodeName, ServiceName, Zone};

/// The configuration of one node, as read from a TOML file.
#[derive(Debug, Clone)]
pub struct Config {
    /// The cluster's name.
    pub cluster: String,
    /// `host:port` of the cluster's servers. One is enough to find the others.
    pub servers: Vec<Endpoint>,
    /// The node's name.
    pub node: NodeName,
    /// The node's failure domain.
    pub zone: Option<Zone>,
    /// The node's share of the copies, relative to other nodes.
    pub weight: Option<u32>,
    /// The service. An operator adds it first, with `tenure service add NAME kind=copies`.
    pub service: ServiceName,
    /// Where the node listens. Port 0 means any free port.
    pub listen: SocketAddr,
    /// The address that others use, if it is not `listen`.
    pub advertise: Option<Endpoint>,
    /// The node's data folder. No other process may use it.
    pub data_dir: PathBuf,
}

/// Why a configuration was not accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read {path}: {why}", path = path.display())]
    Unreadable {
        /// The path of the file.
        path: PathBuf,
        /// The operating system's answer.
        why: String,
    },
    /// The file is not TOML, lacks a key, or has an unknown one.
    #[error("{path}: {why}", path = path.display())]
    Malformed {
        /// The path of the file.
        path: PathBuf,
        /// What is wrong, with the line.
        why: String,
    },
    /// A value is invalid.
    #[error("{path}: {key} = {value:?}: {why}", path = path.display())]
    Value {
        /// The path of the file.
        path: PathBuf,
        /// The key that has the invalid value.
        key: &'static str,
        /// The invalid value.
        value: String,
        /// What is wrong with the value.
        why: String,
    },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Text {
    cluster: String,
    servers: Vec<String>,
    node: String,
    zone: Option<String>,
    weight: Option<u32>,
    service: String,
    listen: String,
    advertise: Option<String>,
    data_dir: PathBuf,
}

impl Config {
    /// Reads a file.
    ///
    /// # Errors
    /// [`ConfigError`] names the file, the key and the value.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        let text = std::fs::read_to_string(path).map_err(|why| ConfigError::Unreadable {
            path: path.to_path_buf(),
            why: why.to_string(),
        })?;
        Self::parse(path, &text)
    }

    /// Checks the text of a configuration. Errors name `path` as its file.
    ///
    /// # Errors
    /// [`ConfigError`] names the file, the key and the value.
    pub fn parse(path: &Path, text: &str) -> Result<Self, ConfigError> {
        let text: Text = toml::from_str(text).map_err(|why| ConfigError::Malformed {
            path: path.to_path_buf(),
            why: why.to_string(),
        })?;
        let keys = Keys { path };
        if text.servers.is_empty() {
            let why = "name at least one server, HOST:PORT";
            return Err(keys.wrong("servers", "[]", why));
        }
        let servers = text.servers.iter();
        let servers = servers.map(|it| keys.read("servers", it, Endpoint::new(it)));
        Ok(Self {
            servers: servers.collect::<Result<_, _>>()?,
            node: keys.read("node", &text.node, NodeName::new(&text.node))?,
            zone: keys.optional("zone", text.zone, Zone::new)?,
            service: keys.read("service", &text.service, ServiceName::new(&text.service))?,
            listen: keys.read("listen", &text.listen, text.listen.parse::<SocketAddr>())?,
            advertise: keys.optional("advertise", text.advertise, Endpoint::new)?,
            cluster: text.cluster,
            weight: text.weight,
            data_dir: text.data_dir,
        })
    }
}

struct Keys<'a> {
    path: &'a Path,
}

impl Keys<'_> {
    fn wrong(&self, key: &'static str, value: &str, why: impl ToString) -> ConfigError {
        ConfigError::Value {
            path: self.path.to_path_buf(),
            key,
            value: value.to_owned(),
            why: why.to_string(),
        }
    }

    fn read<T, E: ToString>(
        &self,
        key: &'static str,
        value: &str,
        read: Result<T, E>,
    ) -> Result<T, ConfigError> {
        read.map_err(|why| self.wrong(key, value, why))
    }

    fn optional<T, E: ToString>(
        &self,
        key: &'static str,
        value: Option<String>,
        read: impl Fn(&str) -> Result<T, E>,
    ) -> Result<Option<T>, ConfigError> {
        let Some(value) = value else {
            return Ok(None);
        };
        self.read(key, &value, read(&value)).map(Some)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WHOLE: &str = r#"
cluster = "site-1"
servers = ["10.0.0.1:7400"]
node = "storage-1"
zone = "a"
service = "blobs"
listen = "127.0.0.1:0"
data_dir = "/var/lib/blobstore"
"#;

    fn parse(text: &str) -> Result<Config, ConfigError> {
        Config::parse(Path::new("store.toml"), text)
    }

    #[test]
    fn the_example_file_is_valid() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).with_extension("toml");
        let config = Config::load(&path).unwrap();
        assert_eq!(
            (config.node.as_str(), config.weight),
            ("storage-1", Some(100))
        );
    }

    #[test]
    fn errors_name_the_key_and_the_value() {
        assert_eq!(parse(WHOLE).unwrap().node.as_str(), "storage-1");
        let table = [
            ("storage-1", "Storage 1", "store.toml: node = \"Storage 1\""),
            ("127.0.0.1:0", "here", "listen = \"here\""),
            ("10.0.0.1:7400", "", "servers = \"\""),
            ("zone =", "zome =", "zome"),
        ];
        for (there, instead, told) in table {
            let error = parse(&WHOLE.replace(there, instead)).unwrap_err();
            assert!(error.to_string().contains(told), "{error}");
        }
    }
}
