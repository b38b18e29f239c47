//! Chains of conditional writes: each step expects the version of the previous step.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tenure_client::{Client, Consistency, Error};
use tenure_core::records::NodeRef;
use tenure_core::state::RejectCode;

use super::Shared;
use crate::cluster::registers::Register;

/// The state of a chain, as its only writer knows it.
#[derive(Debug)]
pub struct Account {
    /// The register that the chain writes to.
    pub register: Register,
    /// Version and value of the last step known.
    pub current: (u64, u64),
    /// The values of steps that expect the current version and have an unknown outcome.
    pub open: BTreeSet<u64>,
    /// Refused steps that expect the current version, with their error messages.
    pub denied: BTreeMap<u64, String>,
    /// Steps that were acknowledged, or seen after their outcome had been unknown.
    pub steps: u64,
}

impl Account {
    /// Updates the writer's view of the chain from a linearizable read.
    ///
    /// # Errors
    /// When the read contradicts the answers that the writer got.
    pub fn take(&mut self, version: u64, value: u64) -> Result<(), String> {
        let (known, expected) = self.current;
        if (version, value) == self.current {
            return Ok(());
        }
        if version > known && self.open.remove(&value) {
            self.step(version, value);
            return Ok(());
        }
        let denied = self.denied.get(&value);
        let denied = denied.map_or_else(String::new, |words| {
            format!("; the client had been told that it did not happen: {words}")
        });
        Err(format!(
            "chain of node {}: version {known} had value {expected}, steps {:?} were open, and version {version} with \
             value {value} is there{denied}",
            self.register.node, self.open
        ))
    }

    /// Records a step. The other open steps expected the previous version, so they can no longer
    /// succeed.
    fn step(&mut self, version: u64, value: u64) {
        self.current = (version, value);
        self.open.clear();
        self.denied.clear();
        self.steps += 1;
    }
}

pub(super) async fn run(shared: Arc<Shared>, client: Client, register: Register) -> Account {
    let mut account = Account {
        current: register.initial,
        register,
        open: BTreeSet::new(),
        denied: BTreeMap::new(),
        steps: 0,
    };
    let mut value = 0;
    while shared.goes_on() {
        value += 1;
        step(&shared, &client, &mut account, value).await;
        shared.pause().await;
    }
    account
}

async fn step(shared: &Shared, client: &Client, account: &mut Account, value: u64) {
    let (version, _) = account.current;
    let command = account.register.command(Some(version), value);
    let ended = client.admin().execute(command).await;
    let unknown = shared.count(&ended);
    match ended {
        Ok(done) => account.step(done.revision.0, value),
        Err(_) if unknown => {
            account.open.insert(value);
            look(shared, client, account).await;
        }
        // The chain has one writer, so only that writer's earlier step can have changed the
        // version.
        Err(Error::Rejected(reject)) if reject.code == RejectCode::Changed => {
            if account.open.is_empty() {
                shared.violated(format!("chain of node {}: {reject}", account.register.node));
            }
            look(shared, client, account).await;
        }
        Err(Error::Rejected(reject)) => {
            shared.violated(format!("chain of node {}: {reject}", account.register.node));
        }
        Err(error) => drop(account.denied.insert(value, format!("{error:?}"))),
    }
}

/// Reads the register. An unanswered read changes nothing; the next step shows the state.
async fn look(shared: &Shared, client: &Client, account: &mut Account) {
    let node = NodeRef::Id(account.register.node);
    let service = account.register.service.clone();
    let read = client
        .discovery()
        .instance(&service, &node, Consistency::Linearizable)
        .await;
    let Ok((_, instance)) = read else {
        return;
    };
    let value = instance.report.position.offset().unwrap_or(0);
    if let Err(why) = account.take(instance.modified.0, value) {
        shared.violated(why);
    }
}
