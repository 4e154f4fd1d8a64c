"""The names and descriptions of the models, in a module that is cheap to import for `--help`."""

MODELS: dict[str, str] = {
    "register": "read, write and cas per key: linearizable",
    "append": "lists, transactions of append and r: strictly serializable",
    "kv": "get, put, delete, cas and txn: linearizable",
    "session": "read your writes, monotonic reads and writes, writes follow reads",
    "staleness": "reads not older than a bound",
    "set": "add and read: nothing lost, nothing twice",
    "counter": "increment, decrement and read: every value is a possible sum",
    "crdt": "updates and final reads of every replica: converged, nothing lost",
    "locks": "acquire, release and effect: fencing tokens grow",
}
