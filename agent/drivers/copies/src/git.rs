//! Repositories: their refs, the calls of `git`, and the checks of their objects.

mod foreign;
mod objects;
mod program;
mod protocol;
mod receive;
mod refs;
mod salvage;

pub(crate) use foreign::ForeignRepository;
pub(crate) use objects::check_objects;
pub(crate) use program::*;
pub use protocol::ProtocolVersion;
pub(crate) use protocol::{Encoding, Exchange, GitService};
pub(crate) use receive::{
    HOOKS_ATTRIBUTE, HookRun, OperatorHooks, ReceivePack, install_hooks, is_executable,
};
pub(crate) use refs::{BRANCHES, HEAD, Push, Refs, ZERO};
pub use refs::{LoggedPush, RefChange};
pub(crate) use salvage::Salvage;
