//! Sets the demo's cluster up, with the commands that an operator would use.
//!
//! Each of the machines m1 to m3 has a Tenure server, an agent with its stores, and a `tenure run`
//! for the web server and for the job. The clients and their proxies are on a fourth machine.

use crate::machines::{APP, FIRST, MACHINES, Port, Ports};
use crate::processes::{Processes, installed, output};
use crate::{DemoOptions, Error, mariadb::MariaDb, postgres::Postgres, stand_in, wait::until};
use futures::future::try_join_all;
use std::{fs, io, path::PathBuf};
use tokio::process::Command;

/// A service of the demo.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DemoService {
    Web,
    Job,
    Redis,
    StandIn,
    MariaDb,
    Postgres,
    Git,
    Files,
}

impl DemoService {
    pub fn name(self) -> &'static str {
        match self {
            Self::Web => "web",
            Self::Job => "job",
            Self::Redis => "redis",
            Self::StandIn => stand_in::SERVICE,
            Self::MariaDb => "mariadb",
            Self::Postgres => "postgres",
            Self::Git => "git",
            Self::Files => "files",
        }
    }

    fn policy(self) -> &'static str {
        match self {
            Self::Web => "kind=peers",
            Self::Job => "kind=primary stateless=true replicas=2",
            // With the usual minute, Tenure would block the failover after a person's first kill.
            Self::Redis | Self::StandIn | Self::MariaDb => "kind=primary replicas=2 anti_flap=0s",
            // The times are those that `tenure adopt` chooses.
            Self::Postgres => "kind=primary replicas=2 anti_flap=0s lease=1500ms switchover=10s",
            Self::Git | Self::Files => "kind=copies",
        }
    }

    pub fn port(self) -> Port {
        match self {
            Self::Web => Port::Web,
            Self::Job => Port::Job,
            Self::Redis | Self::StandIn => Port::Cache,
            Self::MariaDb => Port::MariaDb,
            Self::Postgres => Port::Postgres,
            Self::Git | Self::Files => Port::Copies,
        }
    }

    /// The agent's driver. None if the service runs in a node of its own.
    fn driver(self) -> Option<&'static str> {
        match self {
            Self::Redis | Self::Postgres | Self::Git | Self::Files => Some(self.name()),
            Self::MariaDb => Some("mysql"),
            Self::Web | Self::Job | Self::StandIn => None,
        }
    }

    pub fn is_database(self) -> bool {
        matches!(
            self,
            Self::Redis | Self::StandIn | Self::MariaDb | Self::Postgres
        )
    }

    /// The name of its node on a machine.
    fn node(self, machine: &str) -> String {
        match self.driver() {
            Some(_) => machine.to_owned(),
            None => format!("{machine}-{}", self.name()),
        }
    }
}

/// The deployment, before or after its start.
pub struct Deployment {
    /// The path of the running program.
    pub tenure: PathBuf,
    pub services: Vec<DemoService>,
    pub mariadb: Option<MariaDb>,
    pub postgres: Option<Postgres>,
    /// The password of the databases.
    pub password: String,
    pub ports: Ports,
    pub processes: Processes,
}

impl Deployment {
    /// Chooses the services and the ports, and makes the directory.
    pub async fn prepare(options: &DemoOptions) -> Result<Self, Error> {
        let tenure = std::env::current_exe().map_err(Error::system("find this program"))?;
        let password = getrandom::u64().map_err(|why| io::Error::other(why.to_string()));
        let password = format!(
            "{:016x}",
            password.map_err(Error::system("make a password"))?
        );
        let mariadb = MariaDb::find(&password).filter(|_| !options.no_mariadb);
        let postgres = Postgres::find(&password).filter(|_| !options.no_postgres);
        let mut services = vec![DemoService::Web, DemoService::Job];
        services.push(match installed("redis-server") {
            Some(_) if !options.no_redis => DemoService::Redis,
            Some(_) | None => DemoService::StandIn,
        });
        services.extend(mariadb.as_ref().map(|_| DemoService::MariaDb));
        services.extend(postgres.as_ref().map(|_| DemoService::Postgres));
        services.push(if has_git() {
            DemoService::Git
        } else {
            DemoService::Files
        });
        Ok(Self {
            password,
            ports: Ports::choose().map_err(Error::system("find free ports"))?,
            processes: Processes::new(&tenure).await?,
            tenure,
            services,
            mariadb,
            postgres,
        })
    }

    /// The credentials file of an admin.
    pub fn credentials(&self) -> PathBuf {
        self.processes.directory().join(APP).join("credentials.pem")
    }

    /// A call of `tenure` on a machine. No word of `line` has a space.
    pub fn tenure(&self, machine: &str, line: &str) -> Command {
        let mut command = self.processes.command(machine, &self.tenure);
        command.args(line.split_whitespace());
        command
    }

    /// Runs `tenure` on a machine, and returns its output.
    pub async fn run(&self, machine: &str, line: &str) -> Result<String, Error> {
        output(&mut self.tenure(machine, &format!("{line} --deadline 60s"))).await
    }

    /// Starts all processes, and gives each database its first primary.
    pub async fn start(&self) -> Result<(), Error> {
        for machine in MACHINES.into_iter().chain([APP]) {
            let made = fs::create_dir(self.processes.directory().join(machine));
            made.map_err(Error::system("make a directory"))?;
            self.processes.write(machine, "password", &self.password)?;
        }
        let of_mariadb = async {
            match &self.mariadb {
                Some(mariadb) => mariadb.start(&self.processes, &self.ports).await,
                None => Ok(()),
            }
        };
        let of_postgres = async {
            match &self.postgres {
                Some(postgres) => postgres.start(&self.processes, &self.ports).await,
                None => Ok(()),
            }
        };
        tokio::try_join!(self.start_tenure(), of_mariadb, of_postgres)?;
        let databases = self.services.iter().filter(|service| service.is_database());
        try_join_all(databases.map(|service| {
            let start = format!(
                "service start {} --on {}",
                service.name(),
                service.node(FIRST)
            );
            // The command is refused until all agents have joined.
            until("the first primary", async move || {
                self.run(APP, &start).await.map_err(|why| why.to_string())
            })
        }))
        .await?;
        Ok(())
    }

    async fn start_tenure(&self) -> Result<(), Error> {
        self.start_server(FIRST, "init dev").await?;
        let token = self.run(FIRST, "invite server --uses 2").await?;
        let join = format!("join {token}");
        try_join_all(
            MACHINES[1..]
                .iter()
                .map(|machine| self.start_server(machine, &join)),
        )
        .await?;
        let token = self.run(FIRST, "invite user you --role admin").await?;
        self.run(APP, &format!("join {token}")).await?;
        try_join_all(self.services.iter().map(async |service| {
            let add = format!("service add {} {}", service.name(), service.policy());
            self.run(APP, &add).await
        }))
        .await?;
        let agents = MACHINES.into_iter().chain([APP]);
        let agents = try_join_all(agents.map(|machine| self.start_agent(machine)));
        let own_nodes = self
            .services
            .iter()
            .filter(|service| service.driver().is_none());
        let own_nodes = try_join_all(own_nodes.map(|service| self.start_own_nodes(*service)));
        tokio::try_join!(agents, own_nodes).map(drop)
    }

    async fn start_server(&self, machine: &str, set_up: &str) -> Result<(), Error> {
        let port = self.ports.of(machine, Port::Api).port();
        self.run(
            machine,
            &format!("{set_up} --address 127.0.0.1 --port {port}"),
        )
        .await?;
        self.processes
            .start(machine, "server", self.tenure(machine, "server"))
    }

    async fn start_agent(&self, machine: &str) -> Result<(), Error> {
        let with_driver = self
            .services
            .iter()
            .filter(|service| service.driver().is_some());
        let names = Vec::from_iter(with_driver.map(|service| service.name())).join(",");
        let rights = match machine {
            APP => String::new(),
            _ => format!("--services {names}"),
        };
        let token = self
            .run(APP, &format!("invite node {machine} {rights}"))
            .await?;
        let port = self.ports.of(machine, Port::Pledges).port();
        self.run(
            machine,
            &format!("join {token} --address 127.0.0.1 --port {port}"),
        )
        .await?;
        let tables = self.services.iter().filter_map(|service| match machine {
            APP => self.proxy_table(*service),
            _ => self.service_table(machine, *service),
        });
        self.processes
            .write(machine, "agent.toml", &String::from_iter(tables))?;
        if machine != APP && self.services.contains(&DemoService::Redis) {
            self.start_redis(machine)?;
        }
        self.processes
            .start(machine, "agent", self.tenure(machine, "agent"))
    }

    /// The table of `agent.toml` for a machine's instance of a service.
    fn service_table(&self, machine: &str, service: DemoService) -> Option<String> {
        let mut setting = match service.is_database() {
            true => format!("password_file = {}", self.path(machine, "password")),
            false => format!("directory = {}", self.path(machine, "copies")),
        };
        if let (DemoService::Postgres, Some(postgres)) = (service, &self.postgres) {
            let start = toml::Value::from(postgres.start_call(&self.processes, machine));
            setting = format!("{setting}\nsettings.start = {start}");
        }
        Some(format!(
            "\n[[services]]\nname = \"{}\"\ndriver = \"{}\"\nendpoint = \"{}\"\nsettings.{setting}\n",
            service.name(),
            service.driver()?,
            self.ports.of(machine, service.port())
        ))
    }

    /// The table of `agent.toml` for the clients' proxy to a service.
    fn proxy_table(&self, service: DemoService) -> Option<String> {
        let more = match service {
            DemoService::Job => return None,
            DemoService::Web | DemoService::Git | DemoService::Files => {
                "role = \"peer\"".to_owned()
            }
            DemoService::Redis => {
                format!("settings.password_file = {}", self.path(APP, "password"))
            }
            DemoService::StandIn | DemoService::MariaDb | DemoService::Postgres => String::new(),
        };
        Some(format!(
            "\n[[proxies]]\nservice = \"{}\"\nlisten = \"{}\"\n{more}\n",
            service.name(),
            self.ports.of(APP, service.port())
        ))
    }

    fn start_redis(&self, machine: &str) -> Result<(), Error> {
        let text = format!(
            "bind 127.0.0.1\nport {}\nrequirepass {}\nsave \"\"\nrepl-diskless-sync yes\nrepl-diskless-sync-delay 0\n",
            self.ports.of(machine, Port::Cache).port(),
            self.password
        );
        let mut redis = self.processes.command(machine, "redis-server".as_ref());
        redis.arg(self.processes.write(machine, "redis.conf", &text)?);
        self.processes.start(machine, "redis", redis)
    }

    /// Starts a service that is a node of its own on each machine.
    async fn start_own_nodes(&self, service: DemoService) -> Result<(), Error> {
        let name = service.name();
        for machine in MACHINES {
            let (node, address) = (
                service.node(machine),
                self.ports.of(machine, service.port()),
            );
            let token = self
                .run(APP, &format!("invite node {node} --services {name}"))
                .await?;
            self.run(machine, &format!("join {token} --out {name}.pem"))
                .await?;
            let mut command = if service == DemoService::StandIn {
                let store = self.tenure(machine, &format!("dev-part store {address}"));
                self.processes.start(machine, name, store)?;
                self.tenure(machine, &format!("dev-part node {node} {address}"))
            } else {
                let argument = if service == DemoService::Job {
                    "../ticks"
                } else {
                    machine
                };
                let mut run = self.tenure(machine, &format!("run {name} --endpoint {address} --"));
                run.arg(&self.tenure)
                    .args(["dev-part", name, &address.to_string(), argument]);
                run
            };
            command.env("TENURE_CREDENTIALS", format!("{name}.pem"));
            self.processes
                .start(machine, &format!("{name}-node"), command)?;
            // The first standby of the job becomes its primary.
            if service == DemoService::Job && machine == FIRST {
                let started = async || fs::metadata(self.ticks()).map_err(|why| why.to_string());
                until("the first tick of the job", started).await?;
            }
        }
        Ok(())
    }

    /// The file to which the job writes.
    pub fn ticks(&self) -> PathBuf {
        self.processes.directory().join("ticks")
    }

    /// The path of a machine's file, as TOML.
    fn path(&self, machine: &str, name: &str) -> toml::Value {
        let path = self.processes.directory().join(machine).join(name);
        path.to_string_lossy().as_ref().into()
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
