//! `adopt`: finds the stores that run on this node, says what they lack, and lists them in the agent's file.
//!
//! It only reads a store. Nothing changes there before an operator names the first primary.

use super::{Context, check::Checked};
use crate::{
    exit::{CommandError, Exit},
    home::Home,
    output::lines,
};
use clap::Args;
use std::{
    fs,
    io::Write,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
};
use tenure_agent::{
    AgentConfig, Launch,
    driver::{self, Inspection, InspectionFinding, InstanceAt, OperatorTools, process::pid},
};
use tenure_core::{Endpoint, ServiceName, Severity};

/// The programs of stores, each with its driver.
const PROGRAMS: [(&str, &str); 4] = [
    ("redis-server", "redis"),
    ("valkey-server", "redis"),
    ("mariadbd", "mysql"),
    ("mysqld", "mysql"),
];
/// Where distributions keep the configuration of Redis.
const REDIS_FILES: [&str; 3] = [
    "/etc/redis/redis.conf",
    "/etc/valkey/valkey.conf",
    "/etc/redis.conf",
];

/// What to adopt.
#[derive(Debug, Args)]
#[command(after_help = "\
Run this command as root on each database node, after `tenure join`. It finds the running Redis,
Valkey, MariaDB or MySQL, and checks that Tenure can manage it. If so, it adds the database to
agent.toml and saves the password beside that file. It changes nothing in the database.

The password of Redis is read from its usual configuration file. For MariaDB and MySQL, choose a
password for the agent's account, the same on each node, and pass it with --password-file.

The exit code is 1 if something must be fixed first. Fix it, and run the command again.

Example:
  tenure adopt
  tenure adopt --password-file /root/tenure.password
  tenure adopt --port 6380 --service sessions")]
pub struct AdoptArgs {
    /// File with the password that the agent uses to log in to the database; may be /dev/stdin
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Adopt only the database on this port
    #[arg(long)]
    port: Option<u16>,
    /// Kind of database on that port, if its process is not visible, such as in a container
    #[arg(long, requires = "port", value_parser = ["redis", "mysql"])]
    driver: Option<String>,
    /// Name of the service that the database belongs to [default: redis-server or mysql-server]
    #[arg(long, value_name = "NAME", requires = "port")]
    service: Option<ServiceName>,
}

struct Adoption {
    home: Home,
    /// The password that the operator gave.
    given: Option<String>,
    found: Vec<Checked>,
    next: Vec<String>,
}

pub(super) async fn run(args: AdoptArgs, context: &Context) -> Result<Exit, CommandError> {
    let home = Home::find();
    if !home.agent().exists() {
        let file = home.agent();
        return Err(CommandError::invalid(format!(
            "{} does not exist, so this machine is not a node yet. Get a join token with `tenure invite \
             node`, and run `tenure join` here first",
            file.display()
        )));
    }
    let given = args.password_file.as_deref().map(password_in).transpose()?;
    let mut adoption = Adoption {
        home,
        given,
        found: Vec::new(),
        next: Vec::new(),
    };
    let ip = adoption
        .config()?
        .pledge_address()
        .map(|it| it.ip())
        .filter(|it| !it.is_unspecified());
    let ip = ip.ok_or_else(|| {
        CommandError::invalid(
            "this machine's IP address is unknown, because agent.toml has none in pledge.listen. Set that \
             key, such as to \"10.0.0.1:7421\"",
        )
    })?;
    let stores = match args.driver.as_deref().zip(args.port) {
        Some((driver, port)) => vec![(driver, SocketAddr::new(ip, port))],
        None => stores(ip, args.port)?,
    };
    for (driver, address) in stores {
        let endpoint = Endpoint::new(&address.to_string()).map_err(CommandError::invalid)?;
        let usual = || ServiceName::new(&format!("{driver}-server")).map_err(CommandError::invalid);
        adoption
            .adopt(
                driver,
                args.service.clone().map_or_else(usual, Ok)?,
                endpoint,
            )
            .await?;
    }
    let Adoption {
        home,
        found,
        mut next,
        ..
    } = adoption;
    let is_done = Checked::worst(&found) < Severity::Critical;
    next.insert(
        0,
        match is_done {
            true => {
                format!(
                    "This node is ready. Next, start the agent with `{}`, or reload it if it is running.",
                    home.start("agent")
                )
            }
            false => "This node is not ready yet. Fix what is marked CRITICAL, and run `tenure adopt` again.".to_owned(),
        },
    );
    let shape = serde_json::json!({ "adopted": is_done, "checks": found, "next": next });
    context.out.show(&shape, || {
        format!("{}\n\n{}", Checked::text(&found), lines(&next))
    })?;
    Ok(Exit::ok_if(is_done))
}

fn password_in(file: &Path) -> Result<String, CommandError> {
    let wrong = |why: &dyn std::fmt::Display| {
        CommandError::invalid(format!(
            "cannot read a password from {}: {why}",
            file.display()
        ))
    };
    let text = fs::read_to_string(file).map_err(|why| wrong(&why))?;
    match Vec::from_iter(text.lines()).as_slice() {
        [line] if !line.is_empty() => Ok((*line).to_owned()),
        _ => Err(wrong(
            &"the file must have exactly one line, with the password",
        )),
    }
}

/// The driver and the address of each store that listens at `ip`.
fn stores(ip: IpAddr, port: Option<u16>) -> Result<Vec<(&'static str, SocketAddr)>, CommandError> {
    let (mut found, mut hidden) = (Vec::new(), String::new());
    for process in pid::listeners() {
        let Some((_, driver)) = PROGRAMS.iter().find(|it| it.0 == process.program) else {
            continue;
        };
        let wanted = process
            .addresses
            .iter()
            .filter(|it| port.is_none_or(|port| it.port() == port));
        // The higher ports of a store are for other protocols.
        match wanted
            .clone()
            .filter(|it| it.ip() == ip || it.ip().is_unspecified())
            .map(SocketAddr::port)
            .min()
        {
            Some(port) => found.push((*driver, SocketAddr::new(ip, port))),
            None => hidden.extend(wanted.take(1).map(|it| {
                format!(
                    ". {} listens at {it}, so add {ip} to its `bind` setting",
                    process.program
                )
            })),
        }
    }
    found.sort();
    // A store that saves its data has a child with the same socket.
    found.dedup();
    match found.is_empty() {
        true => Err(CommandError::invalid(format!(
            "found no Redis, Valkey, MariaDB or MySQL that listens at {ip}{hidden}. Check that the database \
             is running, and run this command as root. If it runs in a container, give --driver and --port"
        ))),
        false => Ok(found),
    }
}

impl Adoption {
    fn config(&self) -> Result<AgentConfig, CommandError> {
        crate::agent::load(&self.home.agent()).map_err(CommandError::invalid)
    }

    async fn adopt(
        &mut self,
        driver: &str,
        service: ServiceName,
        endpoint: Endpoint,
    ) -> Result<(), CommandError> {
        let config = self.config()?;
        let listed = config.service_at(&endpoint);
        let service = listed.cloned().unwrap_or(service);
        let subject = format!("{service} at {endpoint}");
        let file = self.home.config.join(format!("{service}.password"));
        let (found, password) = if listed.is_some() {
            let own = Launch::new(config.clone())
                .tools()
                .map_err(CommandError::invalid)?
                .remove(&service);
            (inspect(own).await, None)
        } else if config.services().any(|it| *it.0 == service) {
            let what = format!(
                "agent.toml already has another instance of {service}. Adopt this one under another name, \
                 with --port and --service"
            );
            (InspectionFinding::critical(what).into(), None)
        } else {
            let at = InstanceAt {
                service: service.clone(),
                endpoint: endpoint.clone(),
                directory: config.state_dir().join("adopt"),
            };
            self.log_in(driver, &at, &file).await
        };
        // MySQL's account is made only afterwards. So its password is kept before it works.
        if let Some(password) = password
            .as_ref()
            .filter(|_| found.version.is_some() || driver == "mysql")
        {
            let _none_yet = fs::remove_file(&file);
            super::join::create(&file, &format!("{password}\n"))?;
        }
        let (is_primary, replicas) = (found.follows.is_none(), found.replicas.len());
        let mut checks = Checked::of_instance(&subject, found);
        if let Some(literal) = password
            .as_ref()
            .map(|it| it.replace('\\', "\\\\").replace('\'', "''"))
        {
            checks
                .iter_mut()
                .flat_map(|it| &mut it.statements)
                .for_each(|it| *it = it.replace(InspectionFinding::PASSWORD, &literal));
        }
        if Checked::worst(&checks) < Severity::Critical {
            if listed.is_none() {
                self.list(
                    &service,
                    driver,
                    &endpoint,
                    password.is_some().then_some(&file),
                )?;
            }
            checks.push(Checked::new(
                Severity::Ok,
                &subject,
                format!("listed in {}", self.home.agent().display()),
            ));
            self.next.extend(
                is_primary
                    .then(|| naming(&service, config.node().as_str(), replicas))
                    .into_iter()
                    .flatten(),
            );
        }
        self.found.extend(checks);
        Ok(())
    }

    /// Tries each password that is known. Returns the one that works, or else the first.
    async fn log_in(
        &self,
        kind: &str,
        at: &InstanceAt,
        saved: &Path,
    ) -> (Inspection, Option<String>) {
        let mut known = Vec::from_iter(
            self.given
                .clone()
                .into_iter()
                .chain(password_in(saved).ok())
                .map(Some),
        );
        if kind == "redis" {
            known.extend(
                REDIS_FILES
                    .iter()
                    .filter_map(|it| requirepass(&fs::read_to_string(it).ok()?))
                    .map(Some),
            );
            known.push(None);
        }
        let mut first = None;
        for password in known {
            let settings = password
                .iter()
                .map(|it| ("password".to_owned(), it.as_str().into()))
                .collect();
            let tools = driver::tools(&crate::agent::STORES, kind, at.clone(), settings);
            let found = inspect(tools.ok().flatten()).await;
            if found.version.is_some() {
                return (found, password);
            }
            first.get_or_insert((found, password));
        }
        let what = "the agent needs an account in this database. Choose a password for it, the same on each node, and \
             pass it with --password-file";
        first.unwrap_or((InspectionFinding::critical(what).into(), None))
    }

    /// Adds a service to the agent's file. It appends, so the operator's comments and the file's owner stay.
    fn list(
        &self,
        service: &ServiceName,
        driver: &str,
        endpoint: &Endpoint,
        password: Option<&PathBuf>,
    ) -> Result<(), CommandError> {
        let file = self.home.agent();
        let failed =
            |why| CommandError::local(format!("cannot add {service} to {}: {why}", file.display()));
        let mut more = format!(
            "\n[[services]]\nname = \"{service}\"\ndriver = \"{driver}\"\nendpoint = \"{endpoint}\"\n"
        );
        more.extend(
            password.map(|it| format!("settings.password_file = {}\n", super::join::quoted(it))),
        );
        AgentConfig::parse(&file, &(fs::read_to_string(&file).map_err(failed)? + &more))
            .map_err(CommandError::invalid)?;
        let mut open = fs::OpenOptions::new()
            .append(true)
            .open(&file)
            .map_err(failed)?;
        open.write_all(more.as_bytes())
            .and_then(|()| open.sync_all())
            .map_err(failed)
    }
}

async fn inspect(tools: Option<Box<dyn OperatorTools>>) -> Inspection {
    match tools {
        Some(mut tools) => tools.inspect(None).await,
        None => InspectionFinding::critical(
            "the agent's driver cannot inspect this database. Check its entry in agent.toml",
        )
        .into(),
    }
}

/// The commands that make this node's instance the first primary.
fn naming(service: &ServiceName, node: &str, replicas: usize) -> Vec<String> {
    if replicas == 0 {
        return vec![format!(
            "{service} on this node is not a replica, and has no replicas. If the service has no primary \
             yet, choose the node that has your data with `tenure service start {service} --on NODE`."
        )];
    }
    // With one replica, a write that waits for it would stop whenever that replica is away.
    let policy = if replicas > 1 {
        "write_acks=1 loss=never"
    } else {
        "write_acks=0 loss=available"
    };
    vec![
        "This node has the primary. As an admin, add the service unless it exists, and start it on this \
         node:".to_owned(),
        format!("  tenure service add {service} kind=primary replicas={replicas} {policy}"),
        format!("  tenure service start {service} --on {node}"),
        "From then on, the agent disconnects replicas that Tenure does not manage, such as change data \
         capture. See docs/guides/adopt.md.".to_owned(),
    ]
}

/// The password in the text of a `redis.conf`. The last line counts, as in Redis.
fn requirepass(text: &str) -> Option<String> {
    let value = text
        .lines()
        .rev()
        .find_map(|it| it.trim().strip_prefix("requirepass "))?
        .trim();
    let unquoted = ['"', '\'']
        .iter()
        .find_map(|quote| value.strip_prefix(*quote)?.strip_suffix(*quote));
    Some(unquoted.unwrap_or(value).to_owned())
}
