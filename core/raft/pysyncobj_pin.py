"""Imports PySyncObj without its side effects, and refuses any release but the audited one.

`RaftNode` overrides private methods of PySyncObj. If an override were no longer called, a fixed
hazard would silently return. The source of the relevant modules is therefore hashed at import and
compared with the audited hash. If only bytecode is installed, the version decides.
"""

import hashlib
import inspect
import pickle  # tidy-ok: only to undo PySyncObj's changes to it
import sys
from importlib import import_module
from types import ModuleType

from quorate.core.errors import InvariantBroken

# Importing PySyncObj changes the standard library for the whole process. This module of it replaces
# `socket.inet_ntop` with a function that works only on Windows, so an empty one takes its place.
sys.modules.setdefault("pysyncobj.win_inet_pton", ModuleType("pysyncobj.win_inet_pton"))
# It also replaces two opcodes of the pure-Python unpickler, which libraries such as joblib extend.
_opcodes = dict(pickle._Unpickler.dispatch)  # pyright: ignore[reportPrivateUsage]
try:
    import pysyncobj.version
    from pysyncobj.config import FAIL_REASON, SyncObjConf
    from pysyncobj.journal import Journal
    from pysyncobj.node import Node
    from pysyncobj.syncobj import SyncObj
    from pysyncobj.transport import Transport

    import_module("pysyncobj.pickle")  # makes that change, and its importers' imports may be lazy
finally:
    pickle._Unpickler.dispatch.update(_opcodes)  # pyright: ignore[reportPrivateUsage]

__all__ = ["FAIL_REASON", "Journal", "Node", "SyncObj", "SyncObjConf", "Transport"]

AUDITED_VERSION = "0.3.17"
AUDITED_SHA256 = "e00862b71c004f5b3b74a1a9d2a258140311f0b169b4e513f025bbdf92ab7cdb"

_MODULES = ("config", "fast_queue", "journal", "node", "serializer", "syncobj", "transport")


def source_sha256() -> str | None:
    """Return the hex hash of the installed PySyncObj's source, or None if it is unavailable."""
    digest = hashlib.sha256()
    for module in (import_module(f"pysyncobj.{name}") for name in _MODULES):
        digest.update(module.__name__.encode())
        try:
            digest.update(inspect.getsource(module).encode())
        except OSError, TypeError:  # compiled, or frozen into a program
            return None
    return digest.hexdigest()


def require_audited_engine() -> None:
    """Raise `InvariantBroken` unless the installed PySyncObj is the audited one, byte for byte."""
    checksum = source_sha256()
    if pysyncobj.version.VERSION != AUDITED_VERSION or checksum not in (AUDITED_SHA256, None):
        source = "without its source" if checksum is None else f"sha256 {checksum[:16]}..."
        raise InvariantBroken(
            f"PySyncObj {pysyncobj.version.VERSION} ({source}) is not the audited "
            f"engine {AUDITED_VERSION} (sha256 {AUDITED_SHA256[:16]}...); install "
            f"pysyncobj=={AUDITED_VERSION} from the lock file, or audit the new one and run "
            "tests/core/raft/contracts before changing core/raft/pysyncobj_pin.py"
        )


require_audited_engine()
