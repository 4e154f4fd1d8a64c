"""Hosts, the processes that form a cluster, and everything that is built on them.

Start with `host.py`, which has the public `Host` class and its lifecycle. `runtime/runtime.py`
builds a host's components and routes events between them. `agents/`, `queues/` and `topics/` build
on `model/` (the types of agents) and `user_code/` (calls into the program). `api/` declares every
operation once. `admin/` serves them over HTTP and to clients, and `cli/` is the command line, which
uses HTTP. `docs/reference/hosts.md` explains how to run a host.
"""
