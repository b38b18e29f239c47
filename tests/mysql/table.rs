//! The tests for both stores: each row runs with MariaDB and with MySQL.
//!
//! The gate tries all rows with MariaDB, and with MySQL those of `in_gate`. `cargo xtask trials --only-mysql` tries all
//! with both. The other modules have rows for MariaDB alone: they use statements that MySQL does not have, or look at
//! how `mariadb-backup` copies.

use testkit::mariadb::dialect::{Dialect, mysql_folder};

use super::{
    adopt, alone, hands, interrupted, kills, operators, replicas, returns, secured, setup,
    switching, terms,
};

/// Whether MySQL is installed. Without MySQL, `cargo xtask test` skips its rows and reports that.
#[expect(clippy::print_stdout, reason = "a skipped check must be visible")]
fn has_mysql() -> bool {
    let is_there = mysql_folder().is_some();
    if !is_there {
        println!("SKIPPED: MySQL is missing; `cargo xtask test` unpacks it");
    }
    is_there
}

macro_rules! table {
    (in_gate { $($quick:ident::$gate:ident,)* } beyond { $($slow:ident::$more:ident,)* }) => {
        mod on_mariadb {
            use super::*;
            $(
                #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                async fn $gate() { $quick::$gate(Dialect::MariaDb).await; }
            )*
            $(
                #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                async fn $more() { $slow::$more(Dialect::MariaDb).await; }
            )*
        }
        mod on_mysql {
            use super::*;
            $(
                #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                async fn $gate() {
                    if has_mysql() { $quick::$gate(Dialect::MySql).await; }
                }
            )*
        }
        mod on_mysql_beyond_the_gate {
            use super::*;
            $(
                #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
                async fn $more() {
                    if has_mysql() { $slow::$more(Dialect::MySql).await; }
                }
            )*
        }
    };
}

table! {
    in_gate {
        hands::settings_tables_and_accounts_are_restored,
        kills::a_killed_primary_is_replaced_and_nothing_committed_is_lost,
        returns::an_old_primary_that_packs_its_transactions_saves_them_as_well,
        alone::a_primary_stopped_while_its_replicas_are_away_confirms_nothing,
    }
    beyond {
        secured::everything_works_where_tls_is_required,
        operators::dropped_accounts_stop_no_replica,
        operators::ordinary_acts_lose_nothing_and_move_nothing_without_need,
        hands::scheduled_events_move_with_the_primary,
        terms::a_primary_that_lacks_one_acknowledgement_keeps_its_role,
        setup::three_empty_servers_become_a_primary_and_two_replicas_that_acknowledge,
        adopt::a_set_of_replicas_that_serves_is_adopted_and_its_writers_notice_nothing,
        kills::a_frozen_primary_is_replaced_and_commits_nothing_after_the_thaw,
        kills::an_agent_that_is_killed_costs_nothing_when_it_is_back_within_its_grace,
        kills::a_primary_whose_agent_is_gone_for_good_is_replaced_after_its_grace,
        alone::two_replicas_are_copied_from_a_primary_whose_commits_wait_for_them,
        returns::an_old_primary_with_transactions_of_its_own_saves_them_and_is_in_sync_again,
        interrupted::a_log_that_was_cut_halfway_gets_its_position_back,
        switching::a_switchover_under_load_fails_no_commit,
        switching::a_long_transaction_in_the_way_is_ended,
        switching::a_read_lock_in_the_way_is_ended,
        switching::a_switchover_is_cancelled_if_the_candidate_does_not_catch_up,
        replicas::a_replica_whose_replication_has_broken_is_left_out_and_says_why,
        replicas::a_replica_that_is_far_behind_is_passed_over_or_waited_for,
    }
}
