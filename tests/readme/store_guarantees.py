"""The guarantees of each consistency level, as data for the manual and the tests.

Each guarantee names the tests that fail if it is violated. A test checks that those tests exist and
that `docs/reference/stores.md` shows exactly these tables.
"""

from typing import NamedTuple


class Level(NamedTuple):
    """One level of an update, and the reads that go with it."""

    name: str
    acknowledged_when: str
    in_a_minority: str
    reads: str
    checked_by: tuple[str, ...]
    """pytest IDs of test functions, relative to `tests/`."""


class Mixed(NamedTuple):
    """The result of mixing levels on one key."""

    when: str
    result: str
    checked_by: tuple[str, ...]


LEVELS: tuple[Level, ...] = (
    Level(
        "`strong`",
        "Committed by Raft on the disks of a majority, and applied",
        "Fails quickly with no effect, or raises `OutcomeUnknown`",
        "`latest`, `linearizable`: every strong write that any host acknowledged before the read "
        "began; `latest` also [sees weaker writes](#mixing-levels)",
        (
            "consistency/store/test_api.py::test_a_strong_update_has_a_term_and_an_index_and_is_read_linearizably",
            "consistency/store/test_cut_off.py::test_each_level_in_a_minority_and_after_the_heal",
            "consistency/store/test_documented_levels.py::test_the_manual_describes_each_level",
            "chaos/demo/test_level_checker.py::test_each_broken_promise_is_found",
        ),
    ),
    Level(
        "`session`",
        "On this host's disk; the session's token records the update",
        "Works",
        "`session`: read your writes, monotonic reads, monotonic writes, and writes follow reads, "
        "on any host",
        (
            "consistency/store/test_sessions.py::test_a_session_reads_its_writes_on_every_host",
            "consistency/store/test_sessions.py::test_a_lagging_host_waits_forwards_or_refuses_and_never_goes_back",
            "consistency/store/test_sessions.py::test_a_session_outlives_its_host",
            "consistency/store/test_sessions.py::test_readers_see_the_causal_dependencies_of_a_write",
            "consistency/store/test_sessions.py::test_a_session_without_its_past_would_be_found",
            "consistency/store/test_documented_levels.py::test_the_manual_describes_each_level",
        ),
    ),
    Level(
        "`eventual`",
        "On this host's disk; replicated to the other owners afterwards",
        "Works; replicates after the partition heals, and overwritten values are reported",
        "`local`: what this host has; `bounded(ms=, versions=)`: no staler than the bound, "
        "[among the reachable hosts](#bounded-reads)",
        (
            "consistency/store/test_api.py::test_an_eventual_update_is_durable_here_and_comes_everywhere",
            "consistency/store/test_lifecycle.py::test_a_killed_host_keeps_what_it_acknowledged",
            "consistency/replica/test_power_loss.py::test_every_acknowledged_update_is_in_the_log",
            "consistency/replica/test_power_loss.py::test_an_acknowledgement_before_the_sync_is_caught",
            "consistency/store/test_api.py::test_bounded_reads_hold_what_was_acknowledged_before",
            "consistency/store/test_cut_off.py::test_a_severed_bound_is_refused_though_links_are_up",
            "hosts/node/partition/test_reports.py::test_the_report_names_what_was_changed_on_both_sides",
            "consistency/store/test_documented_levels.py::test_the_manual_describes_each_level",
        ),
    ),
    Level(
        "`crdt`",
        "On this host's disk; merged on the other owners afterwards",
        "Works; updates from both sides are merged",
        "`local`, `session` or `bounded`: the merged value; the same updates give the same bytes",
        (
            "consistency/store/test_crdt_handles.py::test_counters_and_flags_converge",
            "consistency/crdt/test_laws.py::test_every_crdt_type_satisfies_the_merge_laws",
            "consistency/store/test_cut_off.py::test_each_level_in_a_minority_and_after_the_heal",
            "consistency/store/test_documented_levels.py::test_the_manual_describes_each_level",
        ),
    ),
)

MIXED: tuple[Mixed, ...] = (
    Mixed(
        "Plain writes and deletes of any levels",
        "The write with the latest timestamp, by hybrid logical clock; a strong write wins a tie",
        (
            "combined/levels/test_store_model.py::test_a_strong_store_behaves_like_a_dict",
            "combined/levels/test_adoption.py::test_adoption_does_not_destroy_a_later_write",
            "combined/levels/test_adoption.py::test_a_degraded_write_is_read_on_every_host_after_the_outage",
            "consistency/store/test_api.py::test_mixed_levels_on_one_key",
            "consistency/store/test_visible_state.py::test_the_newer_plane_is_shown_and_strong_wins_ties",
            "consistency/store/test_visible_state.py::test_a_strong_delete_hides_what_is_older_and_not_what_is_newer",
        ),
    ),
    Mixed(
        "A strong write concurrent with a CRDT update",
        "The strong value, regardless of timestamps; the CRDT is on the conflict feed",
        (
            "consistency/store/test_mixed.py::test_a_crdt_and_a_strong_write_end_with_one_type_and_a_conflict",
        ),
    ),
    Mixed(
        "A plain write to a CRDT key, or the reverse",
        "The old value; the write raises `WrongType`",
        ("consistency/store/test_api.py::test_a_type_is_never_changed",),
    ),
)

LEVELS_HEAD = ("Level", "Acknowledged when", "In a minority", "Read guarantee")
MIXED_HEAD = ("Writes to one key", "The key's value")


def levels_table() -> str:
    """The table of the levels in Markdown."""
    return _table(LEVELS_HEAD, [row[:-1] for row in LEVELS])


def mixed_table() -> str:
    """The table of mixed levels in Markdown."""
    return _table(MIXED_HEAD, [row[:-1] for row in MIXED])


def _table(head: tuple[str, ...], rows: list[tuple[str, ...]]) -> str:
    lines = [head, ("---",) * len(head), *rows]
    return "\n".join(f"| {' | '.join(cells)} |" for cells in lines)
