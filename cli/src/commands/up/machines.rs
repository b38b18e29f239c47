//! The listed machines, and which of them this one is.

use super::UpArgs;
use crate::commands::address::{self, Address};
use crate::exit::CommandError;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use tenure_core::values::{Endpoint, grammar::listed};

pub(super) struct Machines {
    /// The API port of each machine.
    pub(super) all: Vec<Endpoint>,
    /// This machine's place in `all`.
    pub(super) own: usize,
    /// This machine's IP address or host name, as the operator has written it.
    pub(super) own_host: String,
    pub(super) address: Address,
    servers: usize,
}

impl Machines {
    pub(super) fn find(args: &UpArgs) -> Result<Self, CommandError> {
        let hosts = Vec::from_iter(args.machines.iter().map(|host| normal(host)));
        let all = hosts.iter().map(|host| endpoint(host, args.port));
        let all = all.collect::<Result<Vec<_>, _>>()?;
        let mut seen = BTreeSet::new();
        if let Some(twice) = hosts.iter().find(|host| !seen.insert(*host)) {
            return Err(CommandError::invalid(format!(
                "--machines lists {twice} twice. List each machine once"
            )));
        }
        let advertised = args.machine.advertise.as_deref();
        let given = advertised.or(args.address.as_deref()).map(normal);
        let is_own = |host: &String| match &given {
            Some(given) => given == host,
            None => address::is_own(host),
        };
        let own = Vec::from_iter((0..hosts.len()).filter(|at| is_own(&hosts[*at])));
        let [own] = own[..] else {
            let how_many = if own.is_empty() { "none" } else { "several" };
            return Err(CommandError::invalid(format!(
                "this machine has {how_many} of the addresses {}. List it once in --machines, and give that address \
                 with --address, or with --advertise if it is not the machine's own",
                listed(&hosts)
            )));
        };
        let own_host = args.address.as_deref().map_or(hosts[own].clone(), normal);
        let others = Vec::from_iter(all.iter().filter(|other| **other != all[own]).cloned());
        Ok(Self {
            address: Address::find(Some(&own_host), &others)?.advertising(advertised)?,
            all,
            own,
            own_host,
            servers: args.servers.into(),
        })
    }

    pub(super) fn is_server(&self, machine: usize) -> bool {
        machine < self.servers
    }

    pub(super) fn others(&self) -> impl Iterator<Item = usize> {
        (0..self.all.len()).filter(|machine| *machine != self.own)
    }

    /// What all machines of a founding must agree on. With two orders of the list, there would be
    /// two founders.
    pub(super) fn terms(&self, cluster: &str) -> String {
        format!("{cluster}\n{}\n{}", self.servers, listed(&self.all))
    }
}

fn normal(host: &str) -> String {
    let bare = host.trim().trim_matches(['[', ']']).to_ascii_lowercase();
    bare.parse::<IpAddr>().map_or(bare, |ip| ip.to_string())
}

fn endpoint(host: &str, port: u16) -> Result<Endpoint, CommandError> {
    let text = match host.parse() {
        Ok(ip) => SocketAddr::new(ip, port).to_string(),
        Err(_) => format!("{host}:{port}"),
    };
    Endpoint::new(&text).map_err(|_| {
        CommandError::invalid(format!(
            "--machines has {host:?}. Give IP addresses or host names without a port, separated by commas"
        ))
    })
}
