//! What the leader reports. It reads the controller's memory, and no decision reads it.

mod explanation;
mod forecast;
mod instances;
mod nodes;
mod outage;
mod paths;
mod primary;
mod proxies;
mod queries;
mod summary;

pub use explanation::Explanation;
pub use forecast::{Forecast, ServiceForecast};
pub use primary::ServiceHealth;
