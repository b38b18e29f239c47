//! What a restore has found, what it will do, and what that risks, for the operator who must agree.

use crate::output;
use std::collections::BTreeSet;
use tenure_core::access::Principal;
use tenure_core::state::State;
use tenure_core::values::NodeName;
use tenure_core::values::grammar::listed;
use tenure_server::{Authenticity, NodeAnswer, RestorePlan, ServerAnswer};

/// The most nodes that get a line each.
const LISTED_MAX: usize = 30;

/// One line for each former server and each node. The nodes that answer come last.
pub(super) fn answers(plan: &RestorePlan) -> Vec<String> {
    let servers = plan
        .survey
        .servers
        .iter()
        .filter(|(api, _)| *api != plan.api());
    let servers = servers.map(|(api, answer)| match answer {
        ServerAnswer::Silent => format!("the server at {api}: no answer"),
        ServerAnswer::NoQuorum | ServerAnswer::Quorum => format!(
            "the server at {api}: runs without a quorum. If `tenure status` shows that it has applied more, recover there"
        ),
    });
    let mut nodes = Vec::from_iter(&plan.survey.nodes);
    nodes.sort_by_key(|(_, answer)| **answer == NodeAnswer::Leaderless);
    let more = nodes.len().checked_sub(LISTED_MAX).filter(|more| *more > 0);
    let nodes = nodes.into_iter().take(LISTED_MAX).map(|(name, answer)| {
        let answer = match answer {
            NodeAnswer::Led => "its agent hears a leader".to_owned(),
            NodeAnswer::Leaderless => "its agent runs, and hears no leader".to_owned(),
            NodeAnswer::OnlyInstance(at) => {
                format!("its agent does not answer, but {at} does, so the machine is running")
            }
            NodeAnswer::Silent(why) => format!("MISSING ({why})"),
            NodeAnswer::NotAsked => "cannot be asked from here".to_owned(),
        };
        format!("{name}{}: {answer}", roles(&plan.source, name))
    });
    let more = more.map(|more| format!("and {more} more nodes"));
    servers.chain(nodes).chain(more).collect()
}

/// Names the services whose primary is a node, by the state.
fn roles(state: &State, node: &NodeName) -> String {
    let id = state.find_node(&node.into()).map(|node| node.id);
    let is_led = |service: &&_| {
        let primary = state.assignment(service).and_then(|now| now.primary);
        primary.is_some_and(|primary| Some(primary.node) == id)
    };
    match Vec::from_iter(state.services().keys().filter(is_led)).as_slice() {
        [] => String::new(),
        services => format!(", last known as the primary of {}", listed(services)),
    }
}

/// What follows from the word that these nodes are gone, and from not giving it.
pub(super) fn risks(gone: &BTreeSet<NodeName>) -> Vec<String> {
    if gone.is_empty() {
        return Vec::new();
    }
    let gone = listed(&Vec::from_iter(gone));
    vec![
        format!(
            "By going on, you state that these machines are OFF and stay off: {gone}. From here, a cut network looks \
             the same as a dead machine, so check from another place, such as your provider's console. If one of them \
             is running, a service can get two primaries, and the writes of one will be lost."
        ),
        "A service whose primary was on such a machine gets the surviving instance with the most data as its primary. \
         Writes that had reached only the missing machines are lost, also if one of them had taken over unnoticed."
            .to_owned(),
        "If you wait instead, nothing more is lost, and the cluster resumes by itself when the machines return. Until \
         then nothing fails over, and a primary without its replicas takes no writes."
            .to_owned(),
    ]
}

/// What the operator must know, or do afterwards.
pub(super) fn consequences(recovery: &RestorePlan, is_secure: bool) -> Vec<String> {
    let mut all = vec!["Each primary that is still running keeps its role.".to_owned()];
    let old = &recovery.survey.servers;
    if !old.is_empty() && !old.contains_key(recovery.api()) {
        all.push(format!(
            "The new server tells the agents and their proxies of its address. Give {} to the people and programs \
             that ask the servers directly.",
            recovery.api()
        ));
    }
    if recovery.reverts_ca {
        all.push(
            "This server has the key of a CA that the backup does not know. If you have rotated the CA since the backup, \
             the retired one becomes valid again, so use a newer backup or --new-ca instead.".to_owned(),
        );
    }
    all.extend(what_comes_back(recovery, is_secure));
    // An argument may be a secret, so a drill, which may run unattended, does not print these.
    let used = Vec::from_iter(
        recovery
            .used_by_hooks()
            .iter()
            .map(|name| format!("`{}`", output::escape(name))),
    );
    if !used.is_empty() {
        all.push(format!(
            "The hooks will use {} on every server.",
            listed(&used)
        ));
    }
    all
}

/// Which settings, catalogs and identities the restored cluster has.
pub(super) fn what_comes_back(recovery: &RestorePlan, is_secure: bool) -> Vec<String> {
    let (state, mut all) = (&recovery.state, Vec::new());
    if recovery.authenticity == Authenticity::Unproven {
        all.push(
            "Without its passphrase or the CA's key, nothing proves that the backup is unchanged. Check its nodes, \
             services and policies afterwards.".to_owned(),
        );
    }
    all.extend(shared_settings(state));
    for service in state
        .services()
        .keys()
        .filter(|service| state.is_catalog_suspect(service))
    {
        all.push(format!(
            "{service} serves no reads or writes until you bring its catalog up to date with `tenure copies \
             rebuild --service {service}`."
        ));
    }
    if state.access().cas.is_empty() {
        all.extend(is_secure.then(|| {
            "Every node and user must join again, with `tenure invite` and `tenure join --again`."
                .to_owned()
        }));
    } else {
        let valid = valid(state);
        all.push(if valid.is_empty() {
            "No node or user has valid credentials in the restored state. Each must join again, with `tenure invite` \
             and `tenure join --again`.".to_owned()
        } else {
            format!(
                "The credentials of {} will be valid, unless you have rotated the CA since. If you have revoked any of \
                 them since, revoke them again.",
                listed(&valid)
            )
        });
    }
    all
}

fn shared_settings(state: &State) -> Vec<String> {
    let Some(tables) = &state.settings().shared else {
        let none = "The restored state has no hooks, no scheduled backups, and no Sentinel or DNS port. If you need \
                    them, write them into server.toml.";
        return vec![none.to_owned()];
    };
    let (kept, lost): (Vec<&String>, Vec<&String>) =
        tables.keys().partition(|name| tables[*name].text.is_some());
    let mut all = Vec::new();
    if !kept.is_empty() {
        all.push(format!(
            "The settings for {} come back. Programs and files that they name are not in a backup.",
            listed(&kept)
        ));
    }
    if !lost.is_empty() {
        all.push(format!(
            "The settings for {} are lost. Write them into server.toml again.",
            listed(&lost)
        ));
    }
    all
}

fn valid(state: &State) -> Vec<String> {
    let all = state.access().identities.iter();
    let valid = all.filter(|(who, identity)| match who {
        Principal::Server(_) => false,
        // That of a node's proxies goes with the node's.
        Principal::User(_) if identity.sponsor.is_some() => false,
        Principal::Node(id) if state.nodes().get(id).is_some_and(|node| !node.is_present()) => {
            false
        }
        Principal::Node(_) | Principal::User(_) => !identity.revoked,
    });
    valid
        .map(|(who, identity)| match identity.rights.role {
            role if role.is_of_users() => format!("{} ({role})", state.subject(who)),
            _ => state.subject(who).to_string(),
        })
        .collect()
}
