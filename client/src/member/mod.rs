//! Makes a process a member of the cluster: [`join()`] joins its node, and a [`Registrar`]
//! registers its instances. The agent and [`StorageNode`](crate::StorageNode) both use this module.

mod join;
mod register;

pub use join::{JoinError, Joined, NodeSpec, join, update_node};
pub(crate) use join::{is_denied, join_alone};
pub use register::{InstanceSpec, Registrar, RegistrationProblem};
