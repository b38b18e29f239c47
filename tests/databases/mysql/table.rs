//! The tests for both MariaDB and MySQL. The other tests of this module run on MariaDB alone: they
//! use statements that MySQL does not have, or look at how `mariadb-backup` copies.

use testkit::mariadb::dialect::Dialect;

use super::{
    adopt, alone, differences, hands, interrupted, missing_tables, operators, purged, recoveries,
    releases, replicas, restarts, restraint, returns, sameness, secured, settings, setup,
    switching, transactions,
};
use crate::stores::rows;

macro_rules! table {
    ($module:ident, $dialect:expr,  #[$tier:meta]) => {
        mod $module {
            use super::*;
            rows! { #[$tier] $dialect =>
                hands::settings_tables_and_accounts_are_restored,
                returns::an_old_primary_that_packs_its_transactions_saves_them_as_well,
                alone::a_primary_stopped_while_its_replicas_are_away_confirms_nothing,
                differences::a_primary_whose_gtids_are_reset_is_replaced_and_copied,
                differences::broken_links_cause_no_copy,
                differences::the_servers_defaults_for_sessions_do_not_reach_the_agent,
                differences::a_failover_waits_for_no_backup_and_no_long_statement,
                restraint::reading_sends_no_write,
                differences::an_errant_transaction_that_no_log_has_is_never_erased,
                differences::an_errant_deletion_of_the_agents_rows_stops_no_replica,
                differences::an_errant_insertion_of_the_agents_rows_stops_no_replica,
                secured::everything_works_where_tls_is_required,
                operators::dropped_accounts_stop_no_replica,
                operators::ordinary_acts_lose_nothing_and_move_nothing_without_need,
                adopt::a_server_that_would_restart_writable_is_refused_with_the_command_that_helps,
                restarts::a_later_change_of_the_option_files_is_noticed,
                hands::scheduled_events_move_with_the_primary,
                settings::a_primary_that_lacks_one_acknowledgement_keeps_its_role,
                setup::three_empty_servers_become_a_primary_and_two_replicas_that_acknowledge,
                adopt::a_set_of_replicas_that_serves_is_adopted_and_its_writers_notice_nothing,
                alone::two_replicas_are_copied_from_a_primary_whose_commits_wait_for_them,
                returns::an_old_primary_with_transactions_of_its_own_saves_them_and_is_in_sync_again,
                missing_tables::empty_servers_get_the_data_that_are_older_than_the_binary_log,
                missing_tables::a_replica_that_lacks_a_table_is_not_in_sync_until_it_has_it,
                interrupted::a_log_that_was_cut_halfway_gets_its_position_back,
                purged::a_copy_loses_its_rate_limit_once_commits_wait_for_it,
                releases::a_released_replica_survives_the_loss_of_its_connection,
                releases::a_replica_whose_release_was_interrupted_can_leave_after_the_other,
                releases::released_replicas_acknowledge_if_their_primary_waits,
                recoveries::half_a_transaction_does_not_hold_up_a_promotion,
                recoveries::a_replica_that_cannot_open_its_relay_log_gets_a_new_one,
                recoveries::after_a_kill_of_all_a_primary_that_syncs_each_commit_goes_on,
                recoveries::after_a_kill_of_all_the_best_survivor_replaces_a_primary_that_does_not_sync,
                recoveries::after_an_orderly_restart_of_all_the_primary_goes_on,
                recoveries::a_synchronous_pair_survives_the_loss_of_either_machine,
                settings::the_acknowledgements_rise_and_fall_while_the_primary_serves,
                replicas::two_replicas_with_errant_transactions_are_rebuilt_one_at_a_time,
                adopt::an_adoption_keeps_the_wait_for_replicas_and_fails_no_commit,
                recoveries::a_replica_that_looks_healthy_is_rebuilt_on_an_order,
                switching::a_long_transaction_in_the_way_is_ended,
                switching::a_read_lock_in_the_way_is_ended,
                switching::a_switchover_is_cancelled_if_the_candidate_does_not_catch_up,
                switching::a_former_primary_disconnects_its_applications_twice,
                replicas::a_replica_whose_replication_has_broken_is_left_out_and_says_why,
                replicas::a_replica_that_is_far_behind_is_passed_over_or_waited_for,
                replicas::a_delayed_replica_follows_each_primary_and_acknowledges_nothing,
                replicas::a_replica_that_applies_too_late_gets_no_reads,
                adopt::errant_transactions_are_refused_with_statements_that_help,
                sameness::each_way_to_differ_is_found_in_the_background,
                sameness::a_replica_that_differs_takes_over_only_as_a_last_resort,
                sameness::equal_replicas_are_never_accused_under_load,
                transactions::a_switchover_breaks_no_transaction_of_a_pool,
                transactions::a_switchover_breaks_no_transaction_of_a_pool_with_tls,
                transactions::what_only_reads_cancels_no_switchover,
                transactions::a_write_that_does_not_end_cancels_the_switchover_and_is_named,
                transactions::a_write_that_waits_for_a_late_transaction_cancels_no_switchover,
                transactions::the_programs_of_a_pooler_are_run_around_a_switchover,
            }
        }
    };
}

table!(on_mariadb, Dialect::MariaDb, #[ignore = "needs mariadbd"]);
table!(on_mysql, Dialect::MySql, #[ignore = "needs mysqld"]);
