"""Which tests run in which stage of CI. `tests/plugin.py` turns these lists into markers.

An entry is a directory, a file or a test function.
"""

from collections.abc import Iterable
from hashlib import sha256
from math import ceil
from typing import Final

PROCESS: Final = ("tests/integration/", "tests/compat/")
"""Tests that start real servers. They get the marker `process`, and also `slow` unless they have `quick`."""

COMPILED: Final = (
    "tests/project/test_build.py::test_all_listed_modules_are_compiled_or_none_is",
    "tests/project/test_replay.py",
    "tests/unit/commands/",
    "tests/unit/engine/",
    "tests/unit/keyspace/test_machine_integers.py",
    "tests/unit/lua/",
    "tests/unit/migration/",
    "tests/unit/rdb/",
    "tests/unit/resp/test_requests.py",
    "tests/unit/server/clients/test_login_check.py::"
    "test_a_refused_request_is_freed_without_the_garbage_collector",
    "tests/integration/monitoring/test_backups_at_risk.py::test_a_mount_that_goes_is_noticed_behind_a_link",
    "tests/integration/test_cold_data.py",
    "tests/integration/test_consistency.py",
    "tests/integration/test_disk_accidents.py",
    "tests/integration/test_disk_space.py",
    "tests/integration/test_failover.py",
)
"""Tests that CI runs on compiled modules and on a disk. They get the marker `compiled` unless they have
`interpreted`. The other slow tests with servers run on compiled modules too, but with their files in
memory."""

ON_SOURCES: Final = (
    "tests/unit/commands/test_imports_replicated.py",
    "tests/unit/commands/test_inspection_costs.py",
    "tests/unit/commands/test_old_indexes.py",
    "tests/unit/commands/test_ranking.py",
    "tests/unit/commands/test_search.py",
    "tests/unit/commands/test_search_costs.py",
    "tests/unit/commands/test_search_lengths.py",
    "tests/unit/engine/test_checked_keys.py",
    "tests/unit/engine/test_documentation.py",
    "tests/unit/engine/test_table.py",
    "tests/unit/lua/test_attacks.py",
    "tests/unit/lua/test_reuse.py",
)
"""Exceptions to `COMPILED`: their subject is mostly interpreted, or written in Lua. Their quick tests run on
compiled modules only in the stage `release`."""

WITH_WATCHDOG: Final = (
    "tests/integration/test_bad_entries.py",
    "tests/integration/test_blocked_output.py",
    "tests/integration/test_during_long_commands.py",
    "tests/integration/test_failover.py",
    "tests/integration/test_lifecycle.py",
    "tests/integration/test_poison.py",
    "tests/integration/test_stall.py",
    "tests/integration/test_upgrade.py",
    "tests/integration/test_way_back.py",
    "tests/integration/test_workers.py",
)
"""Tests in which forked nodes start their watchdog. Nodes in new interpreters always do."""

RELEASE: Final = {
    "benchmarks/tests/test_library.py": "tests/integration/test_library.py",
    "benchmarks/tests/test_standby.py": "benchmarks/tests/test_zones.py",
    "tests/compat/applications/languages/test_java_sample.py": "tests/integration/proxy/test_failures.py",
    "tests/integration/swapping/test_round_trip.py": "tests/integration/swapping/test_back_lengths.py",
    "tests/integration/test_cluster_command.py::test_the_readme_kills_a_node_under_the_proxy": (
        "tests/integration/proxy/test_failures.py"
    ),
    "tests/integration/test_dashboard.py::test_the_first_row_follows_a_cluster_from_health_to_its_end": (
        "tests/project/test_dashboard_tiles.py"
    ),
    "tests/integration/test_examples.py::test_the_counter_counts_exactly_over_the_death_of_any_program": (
        "tests/integration/test_library.py"
    ),
    "tests/integration/test_flow_control.py": "tests/unit/raft/test_flow_control.py",
    "tests/integration/test_kubernetes.py::test_a_stateful_set_grows_heals_shrinks_and_recovers": (
        "tests/integration/test_kubernetes.py::test_the_instructions_of_the_sharded_manifest_form_a_cluster"
    ),
    "tests/integration/test_library_examples.py::"
    "test_the_web_service_has_one_scheduler_and_outlives_its_node": (
        "tests/integration/test_library_examples.py::"
        "test_three_programs_share_their_state_and_end_with_their_input"
    ),
    "tests/integration/test_manual_procedures.py::test_a_disk_is_replaced_however_the_cluster_was_formed": (
        "tests/integration/test_repair.py"
    ),
    "tests/integration/test_manual_procedures.py::test_a_flushall_is_undone_on_three_hosts": (
        "tests/integration/test_point_in_time.py::test_an_accident_is_found_and_undone"
    ),
    "tests/integration/test_manual_procedures.py::test_celery_counts_on_when_the_tutorial_kills_the_leader": (
        "tests/compat/applications/test_celery.py"
    ),
    "tests/integration/test_manual_procedures.py::test_the_procedures_for_lost_groups": (
        "tests/integration/test_sharded_rescue.py"
    ),
    "tests/integration/test_manual_procedures.py::test_the_restore_of_a_sharded_cluster_to_a_time": (
        "tests/integration/test_point_in_time.py"
    ),
    "tests/integration/test_membership.py::test_a_cluster_grows_from_one_to_five_and_shrinks_under_load": (
        "tests/integration/test_command_line.py::test_a_node_is_added_promoted_made_the_leader_and_removed"
    ),
    "tests/integration/test_migration.py::test_a_dump_of_redis_goes_in_and_comes_out_with_the_same_digest": (
        "tests/integration/test_exact_import.py::test_a_busy_server_moves_in_and_out_without_a_difference"
    ),
    "tests/integration/test_point_in_time.py::test_seeded_points_have_the_rows_that_the_cluster_had_there": (
        "tests/integration/test_point_in_time.py::test_an_accident_is_found_and_undone"
    ),
    "tests/integration/test_sharding.py::test_the_launcher_forms_a_sharded_cluster_and_finds_it_again": (
        "tests/integration/test_sharded_data.py::test_the_launcher_repairs_restored_groups"
    ),
    "tests/integration/test_standby.py": "tests/integration/belonging/test_old_site.py",
    "tests/project/test_release.py::"
    "test_the_tests_of_cibuildwheel_pass_with_only_a_wheel_and_their_listed_sources": (
        "tests/project/test_release.py::"
        "test_the_wheel_of_the_sdist_has_the_package_and_the_manual_and_nothing_else"
    ),
}
"""Drills that are left to the stage `release`, each with the shorter tests of the same code that CI runs."""

SAMPLED: Final = {
    "benchmarks/tests/test_applications.py::test_each_row_has_its_effect": 4,
    "tests/compat/idioms/test_idioms.py::test_on_redis": 8,
    "tests/compat/idioms/test_idioms.py::test_on_respraft": 4,
    "tests/compat/test_redis_cluster.py::test_random_sequences_get_the_replies_of_redis_cluster": 6,
    "tests/integration/library/test_kit.py::test_the_first_careless_call_is_named": 8,
    "tests/integration/monitoring/test_empty_start.py::"
    "test_the_finding_outlasts_a_backup_and_a_restart_until_its_note_is_deleted": 2,
    "tests/integration/swapping/test_adopt.py::test_every_key_is_equal_on_three_trips_to_a_node_and_back": 2,
    "tests/integration/swapping/test_redis_image.py::"
    "test_each_form_of_a_command_has_the_defaults_of_the_image": 2,
    "tests/integration/test_access_routes.py::test_a_rule_with_the_name_of_a_command_holds_everywhere": 4,
    "tests/integration/test_bad_entries.py::test_a_read_does_not_end_node_after_node": 2,
    "tests/integration/test_bad_entries.py::"
    "test_an_acknowledged_write_that_fails_in_a_replay_is_not_dropped": 2,
    "tests/integration/test_bad_entries.py::test_the_cluster_serves_again_without_a_person": 3,
    "tests/integration/test_invalidations.py::"
    "test_reads_and_writes_in_any_order_invalidate_what_they_do_on_redis": 3,
    "tests/integration/test_learners.py::"
    "test_the_lag_outlasts_the_loss_of_either_site_and_restarts_with_a_wrong_clock": 2,
    "tests/integration/test_library_examples.py::"
    "test_a_machine_is_deterministic_and_the_same_on_all_nodes": 6,
    "tests/integration/test_library_examples.py::"
    "test_three_programs_share_their_state_and_end_with_their_input": 4,
    "tests/integration/test_own_node.py::test_a_tool_has_the_address_and_the_password_of_the_node": 2,
    "tests/integration/test_wire.py::test_random_pipelines_get_the_replies_of_redis": 4,
    "tests/project/test_alert_targets.py::test_each_situation_has_its_alerts": 4,
    "tests/simulation/restores/test_archiver.py::"
    "test_a_mount_that_returns_during_a_start_gets_the_entries_that_it_has_missed": 4,
    "tests/unit/commands/test_ranking.py::test_neighbours_are_the_nearest_and_no_cache_changes_a_byte": 3,
    "tests/unit/commands/test_search.py::test_queries_agree_with_a_filter_under_churn": 4,
    "tests/unit/commands/test_stream_options.py::test_random_sequences_get_the_replies_of_redis": 4,
    "tests/unit/engine/test_cold_rows.py::test_all_tries_of_a_cold_read_cost_in_proportion_to_its_rows": 3,
    "tests/unit/engine/test_state_machine.py::test_sets_in_a_batch_do_what_each_does_alone": 3,
    "tests/unit/engine/test_twins.py::test_twins_agree": 3,
    "tests/unit/keyspace/test_caches.py::"
    "test_evictions_flushes_and_undone_transactions_change_no_reply_and_no_row": 3,
    "tests/unit/lua/test_operands.py::test_a_slow_step_soon_reaches_the_limit": 3,
    "tests/unit/raft/test_random_runs.py::test_random_runs_keep_the_invariants": 4,
    "tests/unit/raft/test_slow_elections.py::"
    "test_nodes_elect_a_leader_if_a_round_trip_exceeds_the_timeout": 3,
    "tests/unit/raft/test_slow_elections.py::test_nodes_with_slow_disks_replace_their_leader": 3,
    "tests/unit/storage/test_damage.py::test_flipped_bits_in_each_byte_of_a_record": 2,
    "tests/unit/storage/test_damage.py::test_flipped_bits_in_the_manifest": 2,
}
"""Sweeps over seeds, sizes or many similar cases, each with a number: CI runs one in so many cases, and the
stage `release` the others. A case that is marked `quick` always runs."""


def left_to_release(names: Iterable[str]) -> set[str]:
    """Return those of these test ids that `RELEASE` or `SAMPLED` leaves out of CI.

    A hash of the id chooses the sample. So it is the same in each run, and follows no order of parameters.
    """
    left: set[str] = set()
    sweeps: dict[str, list[str]] = {}
    for name in names:
        function = name.partition("[")[0]
        if function in RELEASE or function.partition("::")[0] in RELEASE:
            left.add(name)
        elif function in SAMPLED:
            sweeps.setdefault(function, []).append(name)
    for function, cases in sweeps.items():
        cases.sort(key=lambda name: sha256(name.encode()).digest())
        left.update(cases[ceil(len(cases) / SAMPLED[function]) :])
    return left
