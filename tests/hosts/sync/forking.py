"""A program that forks inside a lock, and whose two halves never close anything."""

import os
import sys

import quorate
import quorate.sync

host = quorate.sync.Host.open("a", admin="127.0.0.1:0", timeout_s=60)
cluster = quorate.sync.connect(sys.argv[1], timeout=60, ttl=600, silence=60)
host.ready(60)
keys, lease = cluster.kv.namespace("forks"), cluster.leases.grant(600)
changes = keys.watch()
with cluster.lock("the parent's") as lock:
    if os.fork() == 0:
        for call in (lease.revoke, changes.next, host.ready):
            try:
                call()
            except quorate.UsageError as error:
                print("forked" in str(error), end=" ")
        cluster.lock("the child's").acquire()
        keys.put("holds", not lock.lost)
        sys.exit()
    assert os.wait()[1] == 0
    if os.fork() == 0:
        sys.exit()  # without ever using the loop, or what it has started
    assert os.wait()[1] == 0
    print(changes.next(60).value, len(lock.holders()))
cluster.lock("the parent's").acquire()
