//! How `tenure adopt` finds a Redis or Valkey.

use tenure_agent::driver::machine::{AgentAccount, MachinePart};

pub(crate) const MACHINE: MachinePart = MachinePart {
    products: &["Redis", "Valkey"],
    programs: &["redis-server", "valkey-server"],
    users: &["redis", "valkey"],
    account: AgentAccount::Existing {
        passwords: super::passwords::for_port,
    },
    without_proxy: Some("send WAIT after their writes"),
    durable_settings: "`appendonly yes` and `appendfsync always`",
    policy: &[],
    helper: None,
};
