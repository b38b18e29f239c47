//! When each step of the model of recovery is possible, and what it does.

use super::{
    LOGS, Life, Log, NODES, NOTHING_DESTROYED, Network, OLD, Primacy, Recovery, SERVERS_GO_ON,
    STAYS_WITH_LEADER, Site, Step, Word,
};
use crate::rules::Rule;
use tenure_core::records::RecoveryStage;
use tenure_core::recovery::AgentCounts;

impl Site {
    /// The census of a log.
    fn counts(&self, number: usize) -> AgentCounts {
        let log = &self.logs[number];
        let count = |is_so: &dyn Fn(Word) -> bool| {
            log.heard
                .iter()
                .flatten()
                .filter(|word| is_so(**word))
                .count()
        };
        let is_available = |word: Word| word.log == number || !word.is_led;
        let is_gone = |node: &usize| log.gone[*node] && !log.heard[*node].is_some_and(is_available);
        let led_elsewhere = count(&|word| !is_available(word));
        AgentCounts {
            all: NODES,
            gone: (0..NODES).filter(is_gone).count(),
            following: count(&|word| word.log == number),
            promised: count(&|word| word.log == number && word.era == log.era),
            available: count(&is_available),
            hearing_other_leader: led_elsewhere,
            led_elsewhere,
            promised_elsewhere: count(&|word| word.log != number && word.era >= log.era),
            ..AgentCounts::default()
        }
    }

    fn follows(&self, node: usize, log: usize) -> bool {
        let word = self.agents[node].word;
        self.reaches(log, node) && (word.log, word.era) == (log, self.logs[log].era)
    }

    /// Agents that are out of their leader's reach stop hearing it.
    fn lose_leaders(&mut self) {
        for node in 0..NODES {
            self.agents[node].word.is_led &= self.reaches(self.agents[node].word.log, node);
        }
    }

    /// The premise of R3: a leader does not stall just when a restore first hears its agents,
    /// unless that restore has taken over without them. Otherwise nothing tells it from a dead one.
    fn are_living_agents_known(&self) -> bool {
        let restore = &self.logs[1];
        let is_known = |node: usize| {
            restore.were_led[node] || (restore.gone[node] && restore.life == Life::Running)
        };
        restore.runs() && (0..NODES).all(|node| is_known(node) || !self.is_in_living_cluster(node))
    }

    fn next_restore(&self) -> Option<usize> {
        (0..LOGS).find(|log| self.logs[*log].life == Life::Unborn)
    }

    /// Whether the survey of `tenure recover` reaches a node.
    fn answers_survey(&self, node: usize) -> bool {
        let is_cut_off =
            matches!(self.network, Network::Cut(with_restores) if node >= with_restores);
        self.agents[node].is_alive && !is_cut_off
    }
}

impl Recovery {
    pub(super) fn possible(&self, site: &Site, steps: &mut Vec<Step>) {
        let is_old_alive = site.logs[OLD].runs();
        match site.network {
            Network::Whole if is_old_alive => steps.extend((1..NODES).map(Step::Cut)),
            Network::Cut(_) => steps.push(Step::Heal),
            Network::Whole | Network::Healed(_) => {}
        }
        if is_old_alive
            && !site.has_stalled
            && site.are_living_agents_known()
            && self.bounds.restores == 1
        {
            steps.push(Step::Stall);
        }
        if is_old_alive {
            steps.extend((0..NODES).map(|nodes| Step::Die { log: OLD, nodes }));
        }
        steps.extend(self.restores(site));
        for log in (0..LOGS).filter(|log| site.logs[*log].runs()) {
            steps.extend((log != OLD).then_some(Step::Die { log, nodes: 0 }));
            for node in 0..NODES {
                steps.push(Step::Hear { log, node });
                steps.extend(
                    self.may_grant(site, log, node)
                        .then_some(Step::Grant { log, node }),
                );
                steps.extend(
                    self.may_promote(site, log, node)
                        .then_some(Step::Promote { log, node }),
                );
            }
            steps.extend(self.may_take_over(site, log).then_some(Step::TakeOver(log)));
            steps.extend(
                self.has_all_answers(site, log)
                    .then_some(Step::RollCall(log)),
            );
            steps.extend(self.must_stop(site, log).then_some(Step::Stop(log)));
            let is_alone = (0..LOGS).all(|other| other == log || !site.logs[other].runs());
            let has_witness = site.counts(log).promised_elsewhere > 0;
            steps.extend(
                (is_alone && has_witness && !site.has_recovered).then_some(Step::Recover(log)),
            );
        }
    }

    /// The command refuses while it reaches a server with a quorum, or an agent with a leader.
    fn restores(&self, site: &Site) -> Vec<Step> {
        let is_old_in_reach = site.logs[OLD].runs() && !matches!(site.network, Network::Cut(_));
        let is_led = |node| site.answers_survey(node) && site.agents[node].word.is_led;
        let next = site
            .next_restore()
            .filter(|log| *log <= self.bounds.restores);
        if next.is_none() || is_old_in_reach || (0..NODES).any(is_led) {
            return Vec::new();
        }
        let is_true =
            (0..NODES).all(|node| site.answers_survey(node) || !site.agents[node].is_alive);
        let mut steps = Vec::new();
        for declares_gone in [false, true] {
            // Two operators may ask the agents before either restore has taken one.
            for knows_era in [true, false] {
                if !declares_gone || is_true || self.bounds.has_false_words {
                    steps.push(Step::Restore {
                        declares_gone,
                        knows_era,
                    });
                }
            }
        }
        steps
    }

    fn may_ask(&self, site: &Site, log: usize) -> bool {
        let counts = site.counts(log);
        match self.is_former {
            true => counts.available > counts.awaited() / 2 || counts.promised > 0,
            false => counts.may_ask(),
        }
    }

    /// Whether a log answers an agent, and the agent takes the grant.
    fn may_grant(&self, site: &Site, number: usize, node: usize) -> bool {
        let (log, word) = (&site.logs[number], site.agents[node].word);
        let Some(heard) = log.heard[node].filter(|_| site.reaches(number, node)) else {
            return false;
        };
        let is_foreign = heard.log != number;
        let is_left_alone = match log.gone[node] && log.life == Life::Running {
            true => self.has_new(Rule::LeaveGoneAlone),
            false => log.were_led[node] && self.has_new(Rule::RememberOtherLeader),
        };
        let is_free = !heard.is_led || self.is_former;
        let answers = !is_foreign || (is_free && !is_left_alone && self.may_ask(site, number));
        let own = Word {
            log: number,
            era: log.era,
            is_led: false,
        };
        let asked_as = Word {
            is_led: word.is_led && self.has_new(Rule::StayWithLeader),
            ..word
        };
        let is_of_same_era =
            word.era == log.era && !word.is_led && self.rules.lack(Rule::OneLogPerEra);
        let admits = asked_as.allegiance().admits(own.allegiance().mark.ballot()) || is_of_same_era;
        answers && (site.follows(node, number) || admits)
    }

    fn may_take_over(&self, site: &Site, log: usize) -> bool {
        let counts = site.counts(log);
        let has_promises = match self.is_former {
            true => counts.promised > counts.awaited() / 2,
            false => counts.may_take_over(),
        };
        site.logs[log].life == Life::AwaitsAgents && has_promises
    }

    fn has_all_answers(&self, site: &Site, number: usize) -> bool {
        let log = &site.logs[number];
        let is_settled = |node| {
            site.follows(node, number) || log.gone[node] || self.rules.lack(Rule::AwaitEveryAgent)
        };
        let has_answer = (0..NODES).any(|node| site.follows(node, number));
        log.life == Life::Running
            && log.primacy.is_none()
            && has_answer
            && (0..NODES).all(is_settled)
    }

    /// Any loss is allowed, so the successor is the only node that a failover needs.
    fn may_promote(&self, site: &Site, log: usize, node: usize) -> bool {
        let is_lost = |primacy: Primacy| !site.reaches(log, primacy.primary);
        site.logs[log].primacy.is_some_and(is_lost)
            && site.follows(node, log)
            && site.promoted.len() < self.bounds.promotions.into()
    }

    fn must_stop(&self, site: &Site, log: usize) -> bool {
        let mut counts = site.counts(log);
        if !self.has_new(Rule::StopOnlyUnfollowed) {
            counts.following = 0;
        }
        let stage = match site.logs[log].life {
            Life::AwaitsAgents => RecoveryStage::AwaitsAgents,
            Life::Unborn | Life::Running | Life::Dead | Life::Out => RecoveryStage::Complete,
        };
        if self.is_former && stage == RecoveryStage::Complete {
            counts.led_elsewhere = 0;
        }
        counts.supersession(stage).is_some()
    }

    pub(super) fn take(&self, site: &mut Site, step: Step) {
        match step {
            Step::Cut(nodes) => site.network = Network::Cut(nodes),
            Step::Heal => {
                if let Network::Cut(nodes) = site.network {
                    site.network = Network::Healed(nodes);
                }
            }
            Step::Die { log, nodes } => {
                end(site, log, Life::Dead);
                (NODES - nodes..NODES).for_each(|node| site.agents[node].is_alive = false);
            }
            Step::Stall => {
                site.has_stalled = true;
                site.agents
                    .iter_mut()
                    .for_each(|agent| agent.word.is_led &= agent.word.log != OLD);
            }
            Step::Restore {
                declares_gone,
                knows_era,
            } => restore(site, declares_gone, knows_era),
            Step::Hear { log, node } => {
                let word = site.reaches(log, node).then_some(site.agents[node].word);
                site.logs[log].heard[node] = word;
                site.logs[log].were_led[node] |=
                    word.is_some_and(|word| word.is_led && word.log != log);
            }
            Step::Grant { log, node } => grant(site, log, node),
            Step::TakeOver(log) => site.logs[log].life = Life::Running,
            Step::RollCall(log) => {
                let answering = (0..NODES).filter(|node| site.follows(*node, log));
                site.logs[log].primacy = answering.map(|node| site.agents[node].record).max();
            }
            Step::Promote { log, node } => promote(site, log, node),
            Step::Stop(log) => {
                if site
                    .agents
                    .iter()
                    .any(|agent| agent.word.log == log && agent.word.is_led)
                {
                    site.harm = Some(SERVERS_GO_ON);
                }
                end(site, log, Life::Out);
            }
            Step::Recover(log) => {
                let log = &mut site.logs[log];
                let eras = log.heard.iter().flatten().map(|word| word.era);
                log.era = eras.fold(log.era, u8::max) + 1;
                log.were_led = [false; NODES];
                site.has_recovered = true;
            }
        }
        site.lose_leaders();
    }
}

/// What a log that has ended knew no longer tells two states apart.
fn end(site: &mut Site, log: usize, life: Life) {
    site.logs[log] = Log {
        life,
        era: 0,
        gone: [false; NODES],
        were_led: [false; NODES],
        primacy: None,
        heard: [None; NODES],
    };
}

fn restore(site: &mut Site, declares_gone: bool, knows_era: bool) {
    let Some(number) = site.next_restore() else {
        return;
    };
    let asked = (0..NODES).filter(|node| knows_era && site.answers_survey(*node));
    let era = asked
        .map(|node| site.agents[node].word.era)
        .max()
        .unwrap_or(0)
        + 1;
    let gone = std::array::from_fn(|node| declares_gone && !site.answers_survey(node));
    site.is_word_false |= (0..NODES).any(|node| gone[node] && site.agents[node].is_alive);
    site.logs[number] = Log {
        life: Life::AwaitsAgents,
        era,
        gone,
        ..site.logs[number]
    };
}

fn grant(site: &mut Site, number: usize, node: usize) {
    let (log, before) = (site.logs[number], site.agents[node]);
    let is_living = site.is_in_living_cluster(node);
    if before.word.log != number && (before.word.is_led || is_living) {
        site.harm = Some(STAYS_WITH_LEADER);
    }
    let word = Word {
        log: number,
        era: log.era,
        is_led: log.life == Life::Running,
    };
    (site.agents[node].word, site.logs[number].heard[node]) = (word, Some(word));
    // An agent ignores the directives of an earlier epoch than it has seen.
    let Some(primacy) = log
        .primacy
        .filter(|primacy| primacy.epoch >= before.record.epoch)
    else {
        return;
    };
    let has_old_write = match primacy.primary == node {
        true => before.has_old_write || (number == OLD && site.network != Network::Whole),
        false if site.reaches(number, primacy.primary) => {
            site.agents[primacy.primary].has_old_write
        }
        false => before.has_old_write,
    };
    if before.has_old_write && !has_old_write && is_living && number != OLD {
        site.harm = Some(NOTHING_DESTROYED);
    }
    (site.agents[node].record, site.agents[node].has_old_write) = (primacy, has_old_write);
}

fn promote(site: &mut Site, number: usize, node: usize) {
    let log = &mut site.logs[number];
    let Some(Primacy { epoch, .. }) = log.primacy else {
        return;
    };
    let primacy = Primacy {
        epoch: (epoch.0, epoch.1 + 1).max((log.era, 1)),
        primary: node,
    };
    log.primacy = Some(primacy);
    site.promoted.push(primacy);
    site.promoted.sort();
    // An epoch that no agent has heard of has fenced nothing, so the promotion takes effect at
    // once.
    grant(site, number, node);
}
