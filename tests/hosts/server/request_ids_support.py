"""Code that is shared by `test_request_ids.py` and related tests."""

from quorate import Agent, durable, receive


class Till(Agent):
    """Adds up what it is paid."""

    kind = "Till"

    async def pay(self, cents: int) -> int:
        total = await self.state.get("total", default=0) + cents
        await self.state.put("total", total)
        return total

    @durable
    async def wait(self) -> None:
        await receive("never")


WAIT = {"agent": "till", "method": "wait"}
CHANGES: dict[str, tuple[str, object]] = {
    "put_v1_kv_key": ("kv/k", 1),
    "delete_v1_kv_key": ("kv/k", None),
    "put_v1_stores_store_keys_key": ("stores/carts/keys/k?consistency=strong", 1),
    "post_v1_stores_store_promote": ("stores/carts/promote", {"key": "k"}),
    "delete_v1_stores_store_keys_key": ("stores/carts/keys/k?consistency=strong", None),
    "post_v1_leases": ("leases", {"ttl": 60}),
    "post_v1_leases_lease_keepalive": ("leases/{lease}/keepalive", None),
    "post_v1_kv_txn": ("kv:txn", {"then": [{"op": "put", "key": "t", "value": 1, "ttl": 600}]}),
    "post_v1_ttl_key": ("ttl/t", {"ttl": 900}),
    "post_v1_locks_name": ("locks/l", {"lease": "{lease}"}),
    "delete_v1_locks_name": ("locks/l?lease={lease}", None),
    "post_v1_elections_name": ("elections/e", {"lease": "{lease}"}),
    "delete_v1_elections_name": ("elections/e?lease={lease}", None),
    "put_v1_names_name": ("names/svc", {"value": 1, "lease": "0"}),
    "delete_v1_names_name": ("names/svc", None),
    "delete_v1_leases_lease": ("leases/{lease}", None),
    "post_v1_agents": ("agents", {"class": "Till", "name": "till"}),
    "post_v1_agents_name_call": ("agents/till/call", {"method": "pay", "args": [250]}),
    "put_v1_agents_name_meta": ("agents/till/meta", {"city": "Bern"}),
    "post_v1_dead_letters_id_retry": ("dead-letters/{letter}/retry", None),
    "delete_v1_dead_letters_id": ("dead-letters/{letter}", None),
    "post_v1_runs": ("runs", WAIT),
    "post_v1_runs_id_send": ("runs/post_v1_runs/send", {"name": "note"}),
    "post_v1_runs_id_cancel": ("runs/post_v1_runs/cancel", None),
    "post_v1_runs_id_retry": ("runs/post_v1_runs/retry", None),
    "delete_v1_runs_id": ("runs/nothing", None),
    "put_v1_run_retention": ("run-retention", {"seconds": 3600}),
    "put_v1_schedules_name": ("schedules/daily", {**WAIT, "every": 86_400}),
    "post_v1_schedules_name_pause": ("schedules/daily/pause", None),
    "post_v1_schedules_name_resume": ("schedules/daily/resume", None),
    "delete_v1_schedules_name": ("schedules/daily", None),
    "post_v1_queues_name_jobs": ("queues/other/jobs", {"value": 1}),
    "post_v1_queues_name_jobs_batch": ("queues/other/jobs:batch", {"values": [1, 2]}),
    "put_v1_queues_name": ("queues/other", {"key_limit": 2}),
    "delete_v1_queues_name": ("queues/other", None),
    "post_v1_queues_name_jobs_purge": ("queues/other/jobs:purge", {}),
    "post_v1_queues_name_jobs_retry": ("queues/other/jobs:retry", None),
    "post_v1_queues_name_jobs_id_extend": ("queues/q/jobs/extend/extend", None),
    "post_v1_queues_name_jobs_id_done": ("queues/q/jobs/done/done", None),
    "post_v1_queues_name_jobs_id_fail": ("queues/q/jobs/fail/fail", None),
    "post_v1_queues_name_jobs_id_retry": ("queues/q/jobs/fail/retry", None),
    "post_v1_queues_name_jobs_id_cancel": ("queues/q/jobs/fail/cancel", None),
    "post_v1_queues_name_jobs_id_release": ("queues/q/jobs/release/release", None),
    "put_v1_topics_name": ("topics/news", {"ttl": 60}),
    "post_v1_topics_name_messages": ("topics/news/messages?consistency=strong", {"subject": "s"}),
    "post_v1_topics_name_dead_letters_id_retry": (
        f"topics/news/dead-letters/{'0' * 16}-{'0' * 16}/retry",
        None,
    ),
    "delete_v1_topics_name_dead_letters_id": (
        f"topics/news/dead-letters/{'0' * 16}-{'0' * 16}",
        None,
    ),
    "delete_v1_topics_name_listeners_listener": ("topics/news/listeners/nobody", None),
    "delete_v1_topics_name_messages": ("topics/news/messages", None),
    "delete_v1_topics_name": ("topics/news", None),
    "delete_v1_limits_name": ("limits/api", None),
    "delete_v1_breakers_name": ("breakers/api", None),
    "put_v1_hosts_id_labels": ("hosts/b/labels", {"disk": "fast"}),
    "put_v1_hosts_id_capacity": ("hosts/b/capacity", {"slots": 100}),
    "post_v1_hosts_id_reset": ("hosts/b/reset", None),
    "post_v1_agents_name_restart": ("agents/till/restart", None),
    "post_v1_agents_name_move": ("agents/till/move", {"to": "b"}),
    "delete_v1_agents_name": ("agents/till", None),
    "post_v1_agents_stop_matching": ("agents:stop-matching", {"text": "nobody*"}),
    "post_v1_hosts_id_drain": ("hosts/a/drain", {}),
    "post_v1_members": ("members", {"id": "c", "address": "127.0.0.1:1", "role": "learner"}),
    "post_v1_members_member_promote": ("members/b/promote", None),
    "put_v1_members_member_address": ("members/c/address", {"address": "127.0.0.1:2"}),
    "delete_v1_members_member": ("members/c", None),
    "post_v1_members_member_replace": ("members/d/replace", {"id": "b", "address": "127.0.0.1:1"}),
    "put_v1_members_voters": ("members:voters", {"count": 3}),
    "post_v1_leader_transfer": ("leader:transfer", {}),
    "post_v1_upgrade_finalize": ("upgrade:finalize", None),
    "post_v1_disk_compact": ("disk:compact", None),
    "put_v1_disk_history_limit": ("disk/history-limit", {"bytes": 1 << 30}),
    "post_v1_snapshots": ("snapshots", None),
    "post_v1_stores_store_drop": ("stores/carts/drop", None),
    "post_v1_cluster_resume": ("cluster:resume", None),
    "post_v1_backup": ("backup", None),
}
"""Operation -> a request that may come twice; in the order in which they are sent."""
