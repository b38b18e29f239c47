//! Two nodes without any service, whose heartbeats claim to have heard of more than any leader has
//! said.
//!
//! The simulated cluster is open, so its secret is no secret. The liars do not use it, as if they
//! lacked the CA's key.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use futures::channel::mpsc;
use futures::future::join_all;
use tenure_core::records::NodeRef;
use tenure_core::state::Command;
use tenure_core::values::{Era, Member, NodeName};
use tenure_dice::Dice;
use tenure_proto::net::Security;
use tenure_proto::v1::{self, member_message, server_message, session_client::SessionClient};
use testkit::cluster::registers::add_node;
use tokio::time::{sleep, timeout};
use tonic::transport::Endpoint;

use crate::servers::{self, Probe, SERVERS, api};
use crate::{kernel, load};

const NAMES: [&str; 2] = ["liar-1", "liar-2"];
/// The pause between two heartbeats, and between two attempts to join or to connect.
const EVERY: Duration = Duration::from_millis(100);
const CONNECT_WITHIN: Duration = Duration::from_secs(1);
/// How far ahead a claimed era is: further than a few restores explain, but not absurdly far.
const ERAS_AHEAD: Era = Era(40);
/// How far ahead any other claimed number is.
const AHEAD: u64 = 1_000_000;

/// What both nodes claim.
#[derive(Clone, Copy, Debug)]
pub struct Lie {
    basis: Basis,
    raised: Field,
}

/// The grant that a liar starts from.
#[derive(Clone, Copy, Debug)]
enum Basis {
    /// One that it makes up from the server's term and revision.
    Invented,
    /// The latest one that it really got.
    Echoed,
}

#[derive(Clone, Copy, Debug)]
enum Field {
    Era,
    Term,
    Revision,
    Lineage,
}

impl Lie {
    /// Any lie.
    pub fn draw(dice: &mut Dice) -> Self {
        Self {
            basis: [Basis::Invented, Basis::Echoed][dice.up_to(1)],
            raised: [Field::Era, Field::Term, Field::Revision, Field::Lineage][dice.up_to(3)],
        }
    }

    /// A heartbeat that repeats `grant`, with one field raised.
    fn about(self, mut grant: v1::Grant) -> v1::Heartbeat {
        match self.raised {
            Field::Era => grant.revision += ERAS_AHEAD.first_revision().0,
            Field::Term => grant.term += AHEAD,
            Field::Revision => grant.revision += AHEAD,
            Field::Lineage => grant.lineage = grant.lineage.wrapping_add(AHEAD),
        }
        v1::Heartbeat {
            heard_term: grant.term,
            heard_number: grant.number,
            furthest_lineage: grant.lineage,
            furthest_number: grant.number,
            furthest_signature: grant.signature,
            has_leader: Some(false),
            furthest_term: grant.term,
            furthest_revision: grant.revision,
            ..Default::default()
        }
    }
}

/// What the run shares with the liars.
#[derive(Default)]
pub struct Liars {
    /// The lie that they tell when their host next starts, and for how long.
    pub next: Cell<Option<(Lie, Duration)>>,
    /// The number of heartbeats that contained a lie.
    pub told: Cell<u64>,
}

/// Lets both nodes join, and tell the next lie to every server.
pub async fn lie(liars: Rc<Liars>, probes: Vec<Probe>) -> turmoil::Result {
    let Some((lie, lasts)) = liars.next.take() else {
        return Ok(());
    };
    let both = NAMES.map(async |name| {
        let liar = Liar {
            lie,
            member: join(name, &probes).await,
            session: kernel::elapsed().unwrap_or_default().as_millis() as u64,
            sequence: Cell::new(0),
            granted: RefCell::new(None),
            told: &liars.told,
        };
        join_all((0..SERVERS).map(|server| liar.pester(server, &probes[server]))).await;
    });
    let _elapsed = timeout(lasts, join_all(both)).await;
    Ok(())
}

/// Adds a node and lets it join, unless the leader's state shows that it has.
async fn join(name: &str, probes: &[Probe]) -> Member {
    let node = NodeRef::Name(NodeName::new(name).expect("a valid name"));
    let calls = load::calls();
    loop {
        if let Some(leader) = servers::leader(probes) {
            let known =
                probes[leader].read(|state| state.find_node(&node).map(|record| record.member()));
            let command = match known.flatten() {
                Some(member) if member.has_joined() => return member,
                Some(member) => Command::JoinNode {
                    node: node.clone(),
                    last: member.incarnation,
                },
                None => add_node(name),
            };
            let _asked = calls[leader].execute(&command, None).await;
        }
        sleep(EVERY).await;
    }
}

struct Liar<'a> {
    lie: Lie,
    member: Member,
    session: u64,
    sequence: Cell<u64>,
    granted: RefCell<Option<v1::Grant>>,
    told: &'a Cell<u64>,
}

impl Liar<'_> {
    /// Opens one session after another with a server.
    async fn pester(&self, server: usize, probe: &Probe) {
        loop {
            let _broken = self.attend(server, probe).await;
            sleep(EVERY).await;
        }
    }

    async fn attend(&self, server: usize, probe: &Probe) -> turmoil::Result {
        let endpoint = Endpoint::from_shared(format!("http://{}", api(server)))?;
        let mut client = SessionClient::new(Security::Plain.connect_lazy(&endpoint));
        let (sender, messages) = mpsc::unbounded();
        let send = |kind| {
            let sent = sender.unbounded_send(v1::MemberMessage { kind: Some(kind) });
            sent.map_err(mpsc::TrySendError::into_send_error)
        };
        send(member_message::Kind::Hello(v1::Hello {
            member: Some(v1::Member {
                node: self.member.node.0,
                incarnation: self.member.incarnation.0,
            }),
            session: self.session,
            ..Default::default()
        }))?;
        let mut answers = timeout(CONNECT_WITHIN, client.attend(messages))
            .await??
            .into_inner();
        loop {
            send(member_message::Kind::Heartbeat(self.heartbeat(probe)))?;
            while let Ok(answer) = timeout(EVERY, answers.message()).await {
                let answer = answer?.ok_or("the server has ended the session")?;
                if let Some(server_message::Kind::Grant(grant)) = answer.kind {
                    self.granted.replace(Some(grant));
                }
            }
        }
    }

    /// The next heartbeat. It is honest while the liar has no grant to start from.
    fn heartbeat(&self, probe: &Probe) -> v1::Heartbeat {
        let grant = match self.lie.basis {
            Basis::Invented => invent(probe),
            Basis::Echoed => self.granted.borrow().clone(),
        };
        self.told.update(|told| told + u64::from(grant.is_some()));
        self.sequence.update(|sequence| sequence + 1);
        v1::Heartbeat {
            session: self.session,
            sequence: self.sequence.get(),
            ..grant.map(|grant| self.lie.about(grant)).unwrap_or_default()
        }
    }
}

fn invent(probe: &Probe) -> Option<v1::Grant> {
    Some(v1::Grant {
        term: probe.group()?.term,
        revision: probe.read(|state| state.revision().0)?,
        ..Default::default()
    })
}
