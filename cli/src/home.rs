//! Where this machine keeps the files of Tenure, and which login a command uses.

use crate::args::Global;
use std::path::PathBuf;
use tenure_client::Login;
use tenure_core::Endpoint;

/// The folders that `init` and `join` write to.
pub struct Home {
    /// For `server.toml`, `agent.toml` and `login.pem`.
    pub config: PathBuf,
    /// For the data of the server and the state of the agent.
    pub data: PathBuf,
}

impl Home {
    /// `TENURE_DIR` if it is set. Otherwise the system's folders for root, and the user's own for others.
    pub fn find() -> Self {
        if let Some(dir) =
            std::env::var_os("TENURE_DIR").and_then(|it| std::path::absolute(it).ok())
        {
            return Self {
                config: dir.clone(),
                data: dir,
            };
        }
        match std::env::home_dir().filter(|_| !rustix::process::geteuid().is_root()) {
            Some(home) => Self {
                config: home.join(".config/tenure"),
                data: home.join(".local/state/tenure"),
            },
            None => Self {
                config: "/etc/tenure".into(),
                data: "/var/lib/tenure".into(),
            },
        }
    }

    /// The login of a person.
    pub fn login(&self) -> PathBuf {
        self.config.join("login.pem")
    }

    /// The configuration of the server.
    pub fn server(&self) -> PathBuf {
        self.config.join("server.toml")
    }

    /// The configuration of the agent.
    pub fn agent(&self) -> PathBuf {
        self.config.join("agent.toml")
    }

    /// The person's login, or else the server's, or else the node's.
    pub fn any_login(&self) -> Option<PathBuf> {
        let there = |path: PathBuf| path.exists().then_some(path);
        // The server's login may not exist before its first start. Name the file anyway, or a command would go to
        // `tenure dev`.
        let of_server = || {
            let config = tenure_server::Config::load(&self.server()).ok()?;
            config.is_secure().then(|| config.login_file())
        };
        let of_node = || there(tenure_agent::Config::load(&self.agent()).ok()?.login_file());
        there(self.login()).or_else(of_server).or_else(of_node)
    }
}

/// Fills in the login of this machine, and the login's servers unless `names_servers` is set.
pub fn complete(global: &mut Global, names_servers: bool) {
    let Some(path) = global.login.clone().or_else(|| Home::find().any_login()) else {
        return;
    };
    // Ignore a damaged file here. A command that needs the login reports the error later.
    let servers = Login::load(&path)
        .map(|it| it.servers())
        .unwrap_or_default();
    // `--server` with an unknown loopback address means an open cluster, such as that of `tenure dev`.
    let is_other = |it: &Endpoint| it.as_str().starts_with("127.0.0.1:") && !servers.contains(it);
    if names_servers && global.login.is_none() && global.server.iter().all(is_other) {
        return;
    }
    global.login = Some(path);
    if !names_servers && !servers.is_empty() {
        global.server = servers;
    }
}
