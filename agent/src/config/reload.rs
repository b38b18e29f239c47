//! What a running agent takes from a changed file.

use super::{AgentConfig, ServiceConfig};

const OF_A_SERVICE: &str = "a removed service, or its driver or endpoint";

impl AgentConfig {
    /// This configuration with what a reload takes from `new`, and each key that differs, with
    /// whether it was taken.
    pub(crate) fn reloaded(&self, new: AgentConfig) -> (AgentConfig, Vec<(&'static str, bool)>) {
        // No `..` here: a new key must be put into one of the two groups.
        let AgentConfig {
            path: _,
            kinds: _,
            cluster,
            servers,
            node,
            zone,
            labels,
            weight,
            state_dir,
            proxy_dir,
            credentials,
            listen,
            pledge,
            services,
            anonymous_may_see,
            agent_check,
            proxies,
        } = new;
        // Without its driver, a primary would be left with nobody to fence it.
        let kept = self
            .services
            .iter()
            .map(|old| successor(old, &services).unwrap_or(old));
        let is_new = |new: &&ServiceConfig| self.services.iter().all(|old| old.name != new.name);
        let merged = AgentConfig {
            services: kept
                .chain(services.iter().filter(is_new))
                .cloned()
                .collect(),
            servers,
            anonymous_may_see,
            zone,
            labels,
            weight,
            proxies,
            ..self.clone()
        };
        let is_gone = |old| successor(old, &services).is_none();
        let anonymous_clients = self.anonymous_may_see != merged.anonymous_may_see;
        let live = [
            ("services", self.services != merged.services),
            ("servers", self.servers != merged.servers),
            ("anonymous_may_see", anonymous_clients),
            ("zone", self.zone != merged.zone),
            ("labels", self.labels != merged.labels),
            ("weight", self.weight != merged.weight),
            ("proxies", self.proxies != merged.proxies),
        ];
        let fixed = [
            (OF_A_SERVICE, self.services.iter().any(is_gone)),
            ("cluster", self.cluster != cluster),
            ("node", self.node != node),
            ("state_dir", self.state_dir != state_dir),
            ("proxy_dir", self.proxy_dir != proxy_dir),
            ("credentials", self.credentials != credentials),
            ("listen", self.listen != listen),
            ("pledge", self.pledge != pledge),
            ("agent_check", self.agent_check != agent_check),
        ];
        let live = live
            .into_iter()
            .filter(|change| change.1)
            .map(|change| (change.0, true));
        let fixed = fixed
            .into_iter()
            .filter(|change| change.1)
            .map(|change| (change.0, false));
        (merged, live.chain(fixed).collect())
    }
}

fn successor<'a>(old: &ServiceConfig, all: &'a [ServiceConfig]) -> Option<&'a ServiceConfig> {
    all.iter().find(|new| {
        new.name == old.name && new.driver == old.driver && new.endpoint == old.endpoint
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(endpoint: &str, more: &str) -> AgentConfig {
        let text = format!(
            "cluster='c'\nservers=['h:1']\nnode='n'\nstate_dir='/s'\n\
             [[services]]\nname='a'\ndriver='embedded'\nendpoint='{endpoint}'\n{more}"
        );
        AgentConfig::parse("agent.toml".as_ref(), &text).unwrap()
    }

    #[test]
    fn an_instance_keeps_its_driver_until_a_restart() {
        let second = "[[services]]\nname='b'\ndriver='embedded'\nendpoint='h:3'";
        let (one, two) = (config("h:2", ""), config("h:2", second));
        assert_eq!(
            one.reloaded(two.clone()),
            (two.clone(), vec![("services", true)])
        );
        for changed in [one, config("h:4", second)] {
            assert_eq!(
                two.reloaded(changed),
                (two.clone(), vec![(OF_A_SERVICE, false)])
            );
        }
    }
}
