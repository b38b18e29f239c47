//! The deployment of the demo: its ports, its files and its processes.
//!
//! It has three servers, the nodes db-1 to db-3 with a store each, the nodes storage-1 to storage-3
//! with files and repositories, and the node app-1 with a proxy.

use crate::{DemoOptions, Error, processes::Processes, stand_in};
use std::{
    fs, io,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    os::unix::fs::PermissionsExt,
    path::PathBuf,
};
use tenure_client::ServiceName;

/// The numbers of the servers, and of the nodes with a store.
pub const THREE: [u16; 3] = [1, 2, 3];

/// The program of Redis, and the name of the service that runs it.
const REDIS: &str = "redis-server";

/// A block of 40 ports on loopback.
pub struct Ports {
    first: u16,
    /// Holds the first port, so that another demo takes another block.
    _claim: TcpListener,
}

impl Ports {
    /// With this block, the servers are where the commands of `tenure` look without `--server`.
    const USUAL: u16 = 7_400;
    const BLOCK: u16 = 40;

    fn choose(usual: bool) -> io::Result<Self> {
        // An outgoing connection could take a port from 32,768 on while its process is away. So
        // these are lower.
        let others = (8_000..12_000).step_by(Self::BLOCK.into());
        let mut blocks = usual.then_some(Self::USUAL).into_iter().chain(others);
        let claim = |first: u16| {
            let _claim = TcpListener::bind(loopback(first)).ok()?;
            let is_free = |at| TcpListener::bind(loopback(first + at)).is_ok();
            (1..Self::BLOCK)
                .all(is_free)
                .then_some(Self { first, _claim })
        };
        let none = || io::Error::other("no block of 40 ports from 8000 to 11999 is free");
        blocks.find_map(claim).ok_or_else(none)
    }

    pub fn proxy(&self) -> SocketAddr {
        loopback(self.first + 1)
    }

    pub fn api(&self, server: u16) -> SocketAddr {
        loopback(self.first + 10 * server)
    }

    fn raft(&self, server: u16) -> SocketAddr {
        loopback(self.first + 10 * server + 1)
    }

    pub fn sentinel(&self, server: u16) -> SocketAddr {
        loopback(self.first + 10 * server + 2)
    }

    pub fn store(&self, node: u16) -> SocketAddr {
        loopback(self.first + 10 * node + 5)
    }

    /// The port of a node's storage node of files, or of repositories.
    pub fn storage_node(&self, node: u16, driver: &str) -> SocketAddr {
        loopback(self.first + 10 * node + 7 + u16::from(driver == "git"))
    }

    fn pledges(&self, node: u16) -> SocketAddr {
        loopback(self.first + 10 * node + 6)
    }
}

fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// The deployment, before or after its start.
pub struct Deployment {
    /// The path of the running program.
    pub tenure: PathBuf,
    /// The path of `redis-server`. None if the stand-in takes its place.
    pub redis: Option<PathBuf>,
    /// The drivers of the services that keep copies. Each service has its driver's name.
    pub storage_nodes: Vec<&'static str>,
    /// The service with a primary.
    pub service: ServiceName,
    pub ports: Ports,
    pub processes: Processes,
}

impl Deployment {
    /// Chooses the store and the ports, and makes the directory.
    pub async fn prepare(options: &DemoOptions) -> Result<Self, Error> {
        let tenure = std::env::current_exe().map_err(Error::system("find this program"))?;
        let ports = Ports::choose(!options.free_ports).map_err(Error::system("find free ports"))?;
        let redis = on_path(REDIS).filter(|_| !options.no_redis);
        Ok(Self {
            service: match redis {
                Some(_) => ServiceName::new(REDIS).expect("a valid name"),
                None => stand_in::service(),
            },
            storage_nodes: ["files"]
                .into_iter()
                .chain(has_git().then_some("git"))
                .collect(),
            processes: Processes::new(&tenure).await?,
            tenure,
            redis,
            ports,
        })
    }

    /// The API addresses of the servers.
    pub fn servers(&self) -> [String; 3] {
        THREE.map(|server| self.ports.api(server).to_string())
    }

    /// The name of the process of a node's store.
    pub fn store_name(&self, node: u16) -> String {
        format!("{}-on-db-{node}", self.service)
    }

    /// Starts all processes.
    pub fn start(&mut self) -> Result<(), Error> {
        for number in THREE {
            self.start_server(number)?;
            self.start_store(number)?;
            self.start_agent(number)?;
        }
        self.start_storage_nodes()?;
        let (proxy, service) = (self.ports.proxy(), &self.service);
        let proxies = format!("[[proxies]]\nlisten = \"{proxy}\"\nservice = \"{service}\"\n");
        let file = self.write_agent("app-1", &proxies)?;
        let words = ["agent", "--config", &file];
        self.processes.start("agent-app-1", &self.tenure, &words)
    }

    fn start_storage_nodes(&mut self) -> Result<(), Error> {
        for number in THREE {
            let node = format!("storage-{number}");
            let table = |driver: &&str| {
                let (at, directory) = (
                    self.ports.storage_node(number, driver),
                    self.path(&format!("{node}/{driver}")),
                );
                format!(
                    "\n[[services]]\nname = \"{driver}\"\ndriver = \"{driver}\"\nendpoint = \"{at}\"\nsettings.directory = {directory}\n"
                )
            };
            let file = self.write_agent(
                &node,
                &self.storage_nodes.iter().map(table).collect::<String>(),
            )?;
            self.processes.start(
                &format!("agent-{node}"),
                &self.tenure,
                &["agent", "--config", &file],
            )?;
        }
        Ok(())
    }

    fn start_server(&mut self, id: u16) -> Result<(), Error> {
        let (name, ports) = (format!("server-{id}"), &self.ports);
        let sentinels = THREE.map(|id| format!("{id} = \"{}\"", ports.sentinel(id)));
        let servers = THREE.map(|id| {
            let (raft, api) = (ports.raft(id), ports.api(id));
            format!("\n[[servers]]\nid = {id}\nraft = \"{raft}\"\napi = \"{api}\"\n")
        });
        let text = format!(
            "cluster = \"dev\"\nserver = {id}\ndata_dir = {}\nraft.listen = \"{}\"\napi.listen = \"{}\"\n\
             sentinel.listen = \"{}\"\nsentinel.addresses = {{ {} }}\n{}",
            self.path(&name),
            ports.raft(id),
            ports.api(id),
            ports.sentinel(id),
            sentinels.join(", "),
            servers.concat(),
        );
        let file = self.write(&format!("{name}.toml"), &text)?;
        let words = ["server", "--config", &file];
        self.processes.start(&name, &self.tenure, &words)
    }

    fn start_store(&mut self, node: u16) -> Result<(), Error> {
        let (name, address) = (self.store_name(node), self.ports.store(node));
        let Some(redis) = &self.redis else {
            let words = ["dev-part", "store", &address.to_string()];
            return self.processes.start(&name, &self.tenure, &words);
        };
        let text = format!(
            "bind 127.0.0.1\nport {}\ndbfilename {name}.rdb\nsave \"\"\n\
             repl-diskless-sync yes\nrepl-diskless-sync-delay 0\n",
            address.port()
        );
        let file = self.write(&format!("{name}.conf"), &text)?;
        self.processes.start(&name, redis, &[&file])
    }

    fn start_agent(&mut self, node: u16) -> Result<(), Error> {
        let store = self.ports.store(node).to_string();
        let (name, node_name) = (format!("agent-db-{node}"), format!("db-{node}"));
        if self.redis.is_none() {
            let [one, two, three] = self.servers();
            return self.processes.start(
                &name,
                &self.tenure,
                &["dev-part", "node", &node_name, &store, &one, &two, &three],
            );
        }
        let text = format!(
            "pledge.listen = \"{}\"\n\n[[services]]\nname = \"{}\"\ndriver = \"redis\"\nendpoint = \"{store}\"\n",
            self.ports.pledges(node),
            self.service
        );
        let file = self.write_agent(&node_name, &text)?;
        self.processes
            .start(&name, &self.tenure, &["agent", "--config", &file])
    }

    fn write_agent(&self, node: &str, rest: &str) -> Result<String, Error> {
        let (servers, state) = (self.servers(), self.path(&format!("agent-{node}")));
        let text = format!(
            "cluster = \"dev\"\nservers = {servers:?}\nnode = \"{node}\"\nstate_dir = {state}\n{rest}"
        );
        self.write(&format!("agent-{node}.toml"), &text)
    }

    /// The path of a name in the deployment's directory, as TOML.
    fn path(&self, name: &str) -> toml::Value {
        let path = self.processes.directory().join(name);
        path.to_string_lossy().as_ref().into()
    }

    /// Writes a file of the deployment's directory, and returns its path.
    pub fn write(&self, name: &str, text: &str) -> Result<String, Error> {
        let path = self.processes.directory().join(name).display().to_string();
        fs::write(&path, text).map_err(Error::system(format!("write {path}")))?;
        Ok(path)
    }
}

/// Whether the driver `git` can run here. It needs version 2.36.
fn has_git() -> bool {
    let said = std::process::Command::new("git").arg("version").output();
    let said = said
        .map(|output| String::from_utf8_lossy(&output.stdout).into_owned())
        .unwrap_or_default();
    said.split([' ', '.'])
        .filter_map(|part| part.trim().parse::<u32>().ok())
        .take(2)
        .ge([2, 36])
}

/// Finds a program as a shell does.
pub fn on_path(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    let directories = std::env::split_paths(&path).filter(|directory| directory.is_absolute());
    directories
        .map(|directory| directory.join(name))
        .find(|program| {
            fs::metadata(program).is_ok_and(|metadata| {
                metadata.is_file() && metadata.permissions().mode() & 0o111 != 0
            })
        })
}
