//! What the drivers of Redis and MySQL share. Each driver adds its own commands.

mod exit;
mod memory;
mod names;
mod place;
mod probe;
mod room;
mod saving;
mod secret;
mod settings;
mod sight;
mod supervisor;
mod trouble;
mod upkeep;

pub(super) use exit::Canary;
pub(super) use memory::{Keeper, Remembered};
pub(super) use names::by_address;
pub(super) use place::{Place, host_and_port, unconnected};
pub(super) use probe::{Outcome, Wait, Writer};
pub(super) use room::{Needed, Room};
pub(super) use saving::Saving;
pub(super) use secret::{Login, Secret};
pub(super) use settings::{OnDiverged, ProcessSettings};
pub(super) use sight::{Sight, warn};
pub(super) use supervisor::{FenceFailure, Supervisor};
pub(super) use trouble::{Denial, Trouble};
pub(super) use upkeep::{Fact, Upkeep};
