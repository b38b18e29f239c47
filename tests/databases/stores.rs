//! Servers and agents in the test's process, over loopback, with any kind of store.
//!
//! A scenario is written once, and the tables below run it on each store. The modules `agents`,
//! `redis`, `mysql` and `postgres` have the tests that fit only one store.

pub mod conformance;
pub mod deployment;
pub mod load;
pub mod memory;
pub mod operators;
pub mod scenarios;
mod timeouts;
pub mod transactions;
pub mod vouching;

/// Makes a test of each function, and passes it `$argument`. `$tier` is `#[ignore]` with its
/// reason, or `#[cfg(test)]`.
macro_rules! rows {
    (#[$tier:meta] $argument:expr => $($module:ident::$name:ident,)*) => {$(
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        #[$tier]
        async fn $name() {
            $module::$name($argument).await;
        }
    )*};
}
pub(crate) use rows;

/// Makes a module that runs every scenario on one store. Those that wait for a timeout have the
/// tier `$timed`.
macro_rules! scenarios {
    ($module:ident, $store:ty, $plan:expr, #[$tier:meta], #[$timed:meta]) => {
        mod $module {
            use super::*;
            rows! { #[$tier] Deployment::<$store>::of($plan).await =>
                scenarios::a_killed_primary_is_replaced,
                scenarios::a_switchover_under_load_fails_no_write,
            }
            rows! { #[$timed] Deployment::<$store>::of($plan.production_timing()).await =>
                scenarios::a_frozen_primary_is_replaced_and_acknowledges_nothing_when_it_wakes,
                scenarios::an_agent_that_is_back_within_its_grace_moves_nothing,
                scenarios::a_primary_whose_agent_stays_away_is_replaced,
                scenarios::without_servers_a_primary_serves_on_pledges,
                scenarios::a_restore_from_before_a_move_disturbs_no_writer,
            }
        }
    };
}

use deployment::{Deployment, Plan};
use testkit::mariadb::{dialect::Dialect, server::Mariadb};
use testkit::postgres::{config::Version, server::Postgres};
use testkit::redis::Redis;

scenarios!(in_memory, memory::Memory, Plan::default(), #[cfg(test)], #[ignore = "slow"]);
scenarios!(on_redis, Redis, Plan::default(), #[ignore = "needs redis-server"], #[ignore = "needs redis-server"]);
scenarios!(on_mariadb, Mariadb, Plan::default(), #[ignore = "needs mariadbd"], #[ignore = "needs mariadbd"]);
scenarios!(on_mysql, Mariadb, Plan::on(Dialect::MySql), #[ignore = "needs mysqld"], #[ignore = "needs mysqld"]);
scenarios!(on_postgres, Postgres, Plan::default(), #[ignore = "needs postgres"], #[ignore = "needs postgres"]);
scenarios!(on_postgres_18, Postgres, Plan::on_postgres(Version::V18), #[ignore = "needs postgresql-18"], #[ignore = "needs postgresql-18"]);

mod pledged_postgres {
    use super::*;
    rows! { #[ignore = "needs postgres"] Deployment::<Postgres>::with_production_timing().await => scenarios::without_servers_a_primary_outlasts_a_late_pledge, }
}
mod pledged_mariadb {
    use super::*;
    rows! { #[ignore = "needs mariadbd"] Deployment::<Mariadb>::with_production_timing().await => scenarios::without_servers_a_primary_outlasts_a_late_pledge, }
}
mod released_postgres {
    use super::*;
    rows! { #[ignore = "needs postgres"] Deployment::<Postgres>::start().await => scenarios::a_released_service_goes_on_without_tenure, }
}
mod released_redis {
    use super::*;
    rows! { #[ignore = "needs redis-server"] Deployment::<Redis>::start().await => scenarios::a_released_service_goes_on_without_tenure, }
}
mod released_mariadb {
    use super::*;
    rows! { #[ignore = "needs mariadbd"] Deployment::<Mariadb>::start().await => scenarios::a_released_service_goes_on_without_tenure, }
}
mod released_mysql {
    use super::*;
    rows! { #[ignore = "needs mysqld"] Deployment::of_store(Dialect::MySql).await => scenarios::a_released_service_goes_on_without_tenure, }
}

/// Makes a module that tests what the proxies serve on one store.
macro_rules! vouching {
    ($module:ident, $store:ty, $plan:expr, #[$tier:meta]) => {
        mod $module {
            use super::*;
            rows! { #[$tier] Deployment::<$store>::of($plan.production_timing()).await =>
                vouching::a_machine_that_is_rebuilt_at_the_address_is_not_served,
            }
            rows! { #[$tier] Deployment::<$store>::of($plan).await =>
                vouching::a_store_that_restarts_empty_is_not_served_in_any_role,
                vouching::without_agents_and_servers_a_primary_is_served_until_it_goes_away,
                vouching::the_agent_of_a_replica_vouches_for_a_primary_without_one,
            }
        }
    };
}

vouching!(vouching_on_redis, Redis, Plan::default(), #[ignore = "needs redis-server"]);
vouching!(vouching_on_mariadb, Mariadb, Plan::default(), #[ignore = "needs mariadbd"]);
vouching!(vouching_on_mysql, Mariadb, Plan::on(Dialect::MySql), #[ignore = "needs mysqld"]);
vouching!(vouching_on_postgres, Postgres, Plan::default(), #[ignore = "needs postgres"]);

mod vouching_by_the_log {
    use super::*;
    rows! { #[ignore = "needs redis-server"] Deployment::<Redis>::unattended(Plan::default().production_timing()).await =>
        vouching::agents_that_cannot_be_asked_vouch_through_the_log,
    }
}

/// Makes a module that runs the conformance suite of drivers.
macro_rules! conformance {
    ($module:ident, $store:ty, $plan:expr, #[$tier:meta]) => {
        mod $module {
            use super::{conformance::*, *};

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[$tier]
            async fn with_corrupted_requests() {
                let plan = $plan;
                a_driver_reaches_each_goal_whichever_request_is_corrupted::<$store>(plan).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[$tier]
            async fn from_states_made_by_hand() {
                let plan = $plan;
                a_driver_reaches_each_goal_from_a_state_made_by_hand::<$store>(plan).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            #[$tier]
            async fn with_a_store_that_hangs() {
                let plan = $plan;
                a_driver_reports_a_stall_whenever_its_store_begins_to_hang::<$store>(plan).await;
            }
        }
    };
}

conformance!(conformance_on_redis, Redis, Plan::default(), #[ignore = "needs redis-server"]);
conformance!(conformance_on_mariadb, Mariadb, Plan::default(), #[ignore = "needs mariadbd"]);
conformance!(conformance_on_mysql, Mariadb, Plan::on(Dialect::MySql), #[ignore = "needs mysqld"]);
conformance!(conformance_on_postgres, Postgres, Plan::default(), #[ignore = "needs postgres"]);
conformance!(conformance_on_postgres_18, Postgres, Plan::on_postgres(Version::V18), #[ignore = "needs postgresql-18"]);
