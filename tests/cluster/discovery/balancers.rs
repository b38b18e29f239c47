//! Real balancers, Prometheus and a Consul library follow 120 peers, with the files of the guide.

use std::net::SocketAddr;

use testkit::process::Process;
use testkit::tools;

use super::fleet::Fleet;
use super::interfaces::{Interfaces, Ports, json, port, ports_in, reached_through};
use crate::nodes::programs::Programs as _;
use crate::ports::rig::{WAIT, free};

const PEERS: usize = 120;

/// Prints the passing peers at each change.
const FOLLOW: &str = "
import consul, sys
agent, index = consul.Consul(port=int(sys.argv[1])), None
while True:
    index, peers = agent.health.service('web', passing=True, index=index)
    print(*(peer['Service']['Port'] for peer in peers), flush=True)
";

struct Tools {
    /// The name and the address of each balancer.
    balancers: Vec<(&'static str, SocketAddr)>,
    prometheus: SocketAddr,
    library: Process,
    _others: Vec<Process>,
}

impl Tools {
    fn start(fleet: &Fleet) -> Self {
        let dir = fleet.cluster.dir();
        let run = |program: &str, words: &[&str]| {
            let name = program.rsplit('/').next().unwrap_or(program);
            let mut process = tools::process(program, words, dir.join(format!("{name}.out")));
            process.start().expect("it starts");
            process
        };
        let example = |name: &str, listen: SocketAddr| {
            let text =
                std::fs::read_to_string(tools::in_repository("docs/examples/peers").join(name));
            let mut text = text
                .expect("the example")
                .replace("10.0.0.9:80", &listen.to_string());
            for (at, (dns, consul)) in fleet.dns.iter().zip(&fleet.consul).enumerate() {
                text = text.replace(&format!("10.0.0.{}:7453", at + 1), &dns.to_string());
                text = text.replace(&format!("10.0.0.{}:8500", at + 1), &consul.to_string());
            }
            std::fs::write(dir.join(name), text).expect("a file");
            dir.join(name).display().to_string()
        };
        let apart = |path: &str| {
            tools::in_repository("target/stores")
                .join(path)
                .display()
                .to_string()
        };
        let [haproxy, nginx, traefik, prometheus] = [(); 4].map(|()| free());
        let prefix = dir.display().to_string();
        std::fs::create_dir_all(dir.join("var/tmp/nginx")).expect("nginx's own directory");
        let own_files =
            format!("user root; daemon off; master_process off; pid {prefix}/nginx.pid;");
        let others = vec![
            run("haproxy", &["-db", "-f", &example("haproxy.cfg", haproxy)]),
            run(
                &apart("nginx-1.31.1/bin/nginx"),
                &[
                    "-e",
                    "stderr",
                    "-p",
                    &prefix,
                    "-g",
                    &own_files,
                    "-c",
                    &example("nginx.conf", nginx),
                ],
            ),
            run(
                &apart("traefik-3.7.1/bin/traefik"),
                &["--configfile", &example("traefik.yml", traefik)],
            ),
            run(
                &apart("prometheus-2.34.0/bin/prometheus"),
                &[
                    &format!("--config.file={}", example("prometheus.yml", prometheus)),
                    &format!("--web.listen-address={prometheus}"),
                    &format!("--storage.tsdb.path={prefix}/prometheus"),
                ],
            ),
        ];
        Self {
            balancers: vec![("HAProxy", haproxy), ("nginx", nginx), ("Traefik", traefik)],
            prometheus,
            library: run(
                "python3",
                &["-c", FOLLOW, &fleet.consul[2].port().to_string()],
            ),
            _others: others,
        }
    }

    async fn answers(&self) -> Vec<(&'static str, Ports)> {
        let targets = json(self.prometheus, "/api/v1/targets").await;
        let passes = |target: &serde_json::Value| {
            target["discoveredLabels"]["__meta_consul_health"] == "passing"
        };
        let scraped = ports_in(
            &targets["data"]["activeTargets"],
            "/labels/instance",
            passes,
        );
        let printed = self.library.log();
        let followed = printed
            .lines()
            .last()
            .unwrap_or_default()
            .split(' ')
            .map(port);
        let mut answers = vec![("Prometheus", scraped), ("py-consul", followed.collect())];
        for (name, address) in &self.balancers {
            answers.push((name, reached_through(*address, 2 * PEERS).await));
        }
        answers
    }

    async fn agree_on(&self, wanted: &Ports, what: &str) {
        let look = async || {
            let answers = self.answers().await.into_iter();
            let wrong = answers.filter(|(_, ports)| ports != wanted);
            let wrong = Vec::from_iter(wrong.map(|(name, ports)| (name, &ports ^ wanted)));
            wrong
                .is_empty()
                .then_some(())
                .ok_or(format!("these differ: {wrong:?}"))
        };
        let agreed = WAIT.every_ms(300).until(what, look).await;
        agreed.unwrap_or_else(|why| panic!("{why}"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs dig, haproxy, nginx, traefik, prometheus-2, python3"]
async fn other_tools_follow_120_peers_through_a_failure_a_drain_a_removal_and_a_loss() {
    let mut fleet = Fleet::start(4, PEERS - 4).await;
    let (interfaces, tools) = (Interfaces::open(&fleet).await, Tools::start(&fleet));
    for (gone, what) in [
        "the start",
        "a failing check",
        "a drain",
        "a removal",
        "a lost machine",
    ]
    .into_iter()
    .enumerate()
    {
        match gone {
            0 => {}
            1 => fleet.backends[0].set_ready(false),
            2 => drop(fleet.cluster.tenure("node drain db-1").await),
            3 => fleet.restart_agent(2, false),
            _ => fleet.agents[3].1.kill().expect("it ends"),
        }
        let wanted = fleet.ports(gone..PEERS);
        interfaces.agree_on(&fleet, &wanted, what).await;
        tools.agree_on(&wanted, what).await;
    }
}
