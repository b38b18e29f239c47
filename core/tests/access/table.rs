//! Every command from every identity, through `apply`. `commands.txt` has the outcomes.
//!
//! `UPDATE_EXPECT=1` writes the file again.

use super::*;
use crate::fixture::*;
use tenure_core::copies::{CopiesCommand as Copies, RebalanceStep};
use tenure_core::records::{
    Account, Cause, Completeness, FenceProof, Lifecycle, PinKind, Rejoin, Returned, Scope,
};
use tenure_core::values::{ClientId, Epoch, NodeId, Revision};

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/access/commands.txt");
const LEGEND: &str = "\
+ allowed   - rejected
Commands about a node or service name those of \"node\" and \"service\". The join token names \"server\" as its author.
";

fn none<T: Default>() -> T {
    T::default()
}

#[rustfmt::skip]
fn commands() -> Vec<Command> {
    let (git, expected, epoch) = (|| service("git"), Revision(1), Epoch(1));
    let (cause, fence, completeness) = (Cause::First, FenceProof::Nobody, Completeness::First);
    let account = Account { cause, fence, completeness, evidence: none(), considered: none(), timeline: none(), old_primary: tenure_core::values::Position::Unknown };
    let to = member(1, 1);
    vec![
        Command::OpenClient,
        Command::CloseClient { client: ClientId(1) },
        Command::SetSettings { expected, history_max: 9, clients_max: 9 },
        Command::RaiseFeatureLevel { from: 1, to: 1 },
        admit(9, 9),
        Command::BindServer { id: ServerId(3), directory_id: 1 },
        Command::RetireServer { id: ServerId(3) },
        add_node("x"),
        Command::UpdateNode { node: named("a"), expected, zone: None, labels: none(), weight: 1 },
        join(1, 1),
        set_lifecycle(1, expected, Lifecycle::Draining),
        set_lifecycle(1, expected, Lifecycle::Patching),
        remove_node(1, expected),
        add_service("x", bounded()),
        Command::UpdateService { name: git(), expected, policy: bounded() },
        Command::RemoveService { name: git(), expected },
        add_instance("git", 1, 1),
        Command::UpdateInstance { service: git(), node: id(1), expected, endpoint: endpoint(1), preference: 1 },
        Command::RemoveInstance { service: git(), node: id(1), expected },
        report("git", to, None, healthy()),
        set_primary("git", 1, 1),
        set_in_sync("git", 1, expected, &[1]),
        Command::SetPin { node: id(1), expected: None, kind: PinKind::Up, until: None, reason: none() },
        Command::RemovePin { node: id(1), expected },
        Command::SetAutomation { expected, automation: none() },
        Command::SetPause { scope: Scope::Node(NodeId(1)), expected: None, until: None, reason: none() },
        Command::RemovePause { scope: Scope::Cluster, expected },
        Command::Promote {
            service: git(), to, succeeds: epoch, expected, members: none(), account, reason: none(),
        },
        Command::SetMembers { service: git(), epoch, expected, members: none() },
        Command::OrderToLeave { service: git() },
        Command::ReleaseInstance { service: git(), node: id(1) },
        Command::VoidProposals { service: git(), expected },
        Command::CompleteReceipt { service: git(), epoch, timeline: none() },
        Command::NoteSetAside { service: git(), node: NodeId(1), returned: Returned { epoch, rejoin: Rejoin::Behind, tail: none() } },
        Command::NoteProxies { node: NodeId(1), proxies: vec![] },
        Command::NoteReturn { service: git(), returned: Returned { epoch, rejoin: Rejoin::Behind, tail: none() } },
        Command::NoteDelivered { hook: "chat".parse().expect("a name"), upto: expected },
        Command::Review { service: git(), epoch },
        Command::TakeOver { era: none() },
        Command::ConfirmRecovery { era: none(), assurances: none(), back: none() },
        Command::ShareTables { expected, tables: none() },
        Command::DismissNode { member: to },
        Command::NoteBackup { at: none() },
        Command::BeginEra { succeeds: none(), above: none(), primaries: tenure_core::records::PrimariesKnownTo::Log },
        Command::Adopt { service: git(), expected, membership_record: none() },
        Command::ReturnNode { member: to, name: "a".parse().expect("a name") },
        Command::Batch(Vec::new()),
    ]
}

/// Each command with its name.
#[rustfmt::skip]
fn all() -> Vec<(String, Command)> {
    let (member, of, expected) = (member(1, 1), || who("node/1"), Revision(1));
    let copies = [
        Copies::Place(none()), Copies::Report(none()), Copies::Remove(none()), Copies::Verify(none()),
        Copies::Accept(none()), Copies::Assign(none()), Copies::Drop(none()), Copies::Dropped(none()),
        Copies::Lose { member }, Copies::Regain { member }, Copies::Renew { member, directory: 1 },
        Copies::Empty { node: NodeId(1), accept_loss: true }, Copies::Rebalance(RebalanceStep::Start),
    ];
    let invite = invite(99, AccessRole::Admin, "x", &[]);
    let access = [
        ca(1), Access::RetireCas { keep: hash(0), force: true },
        Access::BindServer { id: ServerId(3), key: key(9) }, redeem(1, 1, None),
        Access::Invite(invite.clone()), Access::Withdraw(hash(1)), revoke("node/1"),
        Access::Renew { of: of(), expected, key: key(9) }, Access::Confirm { of: of(), key: hash(9) },
        Access::Readmit { of: of(), predecessor: key(8).key, key: key(9) },
        Access::Sponsor { by: of(), name: "a".parse().expect("a name"), services: invite.rights.services.clone(), key: key(9) },
        Access::Expire { of: of(), until: none() },
        Access::SetRights { of: of(), expected, rights: invite.rights },
        Access::KeyProxy { of: NodeId(1), key: key(9) },
    ];
    let name = |text: String| text.split([' ', '(']).next().unwrap_or_default().to_owned();
    let copies = copies.map(|what| (name(format!("Copies.{what:?}")), Command::Copies { service: service("git"), what }));
    let access = access.map(|what| (name(format!("Access.{what:?}")), Command::Access(Box::new(what))));
    commands().into_iter().map(|command| (name(format!("{command:?}")), command)).chain(copies).chain(access).collect()
}

const CALLERS: [(&str, &str); 13] = [
    ("reader", "user/reader"),
    ("service", "user/shop"),
    ("another service", "user/wiki"),
    ("operator", "user/operator"),
    ("admin", "user/admin"),
    ("node", "node/1"),
    ("another node", "node/2"),
    ("server", ROOT),
    ("revoked admin", "user/revoked"),
    ("ended admin", "user/ended"),
    ("removed node", "node/6"),
    ("removed server", "server/3"),
    ("unknown", "user/unknown"),
];

fn world() -> Secure {
    let mut world = Secure::new();
    let joining = [
        (AccessRole::Reader, "reader", "git"),
        (AccessRole::Service, "shop", "git"),
        (AccessRole::Service, "wiki", "web"),
        (AccessRole::Operator, "operator", "web"),
        (AccessRole::Admin, "admin", "web"),
        (AccessRole::Admin, "revoked", "web"),
        (AccessRole::Node, "a", "git"),
        (AccessRole::Node, "b", "web"),
        (AccessRole::Node, "gone", "git"),
    ];
    for (number, (role, name, service)) in (1..).zip(joining) {
        world.enrol(invite(number, role, name, &[service]));
    }
    world.enrol(JoinTokenRecord {
        lasts: Some(Millis(0)),
        ..invite(20, AccessRole::Admin, "ended", &[])
    });
    world.lead(revoke("user/revoked")).expect("revoked");
    world
        .lead(Access::BindServer {
            id: ServerId(3),
            key: key(21),
        })
        .expect("bound");
    world.0.must(Command::RetireServer { id: ServerId(3) });
    world.0.must(remove_node(6, world.0.at_node(6)));
    world
}

#[test]
fn every_command_from_every_identity() {
    let world = world();
    let is_denied = |by, command| {
        world
            .clone()
            .send(Some(by), None, command)
            .is_err_and(|reject| reject.code == RejectCode::NotAllowed)
    };
    let mut table = format!("{LEGEND}\n");
    table.extend(
        CALLERS
            .iter()
            .enumerate()
            .map(|(at, (name, _))| format!("{}{name}\n", "| ".repeat(at))),
    );
    for (name, command) in all() {
        for (_, by) in CALLERS {
            let alone = is_denied(by, command.clone());
            assert!(
                !alone || is_denied(by, Command::Batch(vec![command.clone()])),
                "{by} hides {name} in a batch"
            );
            table += if alone { "- " } else { "+ " };
        }
        table += &format!("{name}\n");
    }
    expect_test::expect_file![FILE].assert_eq(&table);
}

/// The compiler makes `rules.rs` name every command. So this test reads the list of commands from
/// that file.
#[test]
fn every_command_with_a_rule_has_a_row() {
    let names: Vec<String> = all().into_iter().map(|(name, _)| name).collect();
    let words = include_str!("../../src/state/authorization.rs").split([' ', '(', '\n']);
    for (kind, name) in words.filter_map(|word| word.split_once("Command::")) {
        let name = format!("{kind}.{name}");
        let name = name.trim_start_matches('.');
        assert!(
            names
                .iter()
                .any(|listed| listed == name || listed.starts_with(&format!("{name}."))),
            "{name}"
        );
    }
}
