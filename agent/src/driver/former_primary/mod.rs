//! What must happen at a former primary, so that no client stays there.
//!
//! | Type | Runs in the agent of | Decides |
//! |---|---|---|
//! | [`Deposal`] | the successor | when to fence the former primary over the network |
//! | [`OldClients`] | the former primary | when to disconnect its clients |
//!
//! Both are pure. [`Deposer`] carries out a deposal in the background, through a driver's
//! [`FormerPrimary`].

mod deposal;
mod deposer;
mod old_clients;

pub use deposal::{Deposal, DeposalAction, DeposalLook, FormerState};
pub use deposer::{Deposer, FormerPrimary};
pub use old_clients::{OldClients, OldClientsAction};
