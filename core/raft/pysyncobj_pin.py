"""Refuses to run with any PySyncObj other than the audited one.

`RaftNode` overrides private methods of PySyncObj. If an override were no longer called, a fixed
hazard would silently return. The source of the relevant modules is therefore hashed at import and
compared with the audited hash. If only bytecode is installed, the version decides.
"""

from __future__ import annotations

import hashlib
import inspect

import pysyncobj.config
import pysyncobj.fast_queue
import pysyncobj.journal
import pysyncobj.node
import pysyncobj.serializer
import pysyncobj.syncobj
import pysyncobj.transport
import pysyncobj.version

from quorate.core.errors import InvariantBroken

AUDITED_VERSION = "0.3.17"
AUDITED_SHA256 = "e00862b71c004f5b3b74a1a9d2a258140311f0b169b4e513f025bbdf92ab7cdb"

_MODULES = (
    pysyncobj.config,
    pysyncobj.fast_queue,
    pysyncobj.journal,
    pysyncobj.node,
    pysyncobj.serializer,
    pysyncobj.syncobj,
    pysyncobj.transport,
)


def source_sha256() -> str | None:
    """Return the hex hash of the installed PySyncObj's source, or None if it is unavailable."""
    digest = hashlib.sha256()
    for module in _MODULES:
        digest.update(module.__name__.encode())
        try:
            digest.update(inspect.getsource(module).encode())
        except (OSError, TypeError):  # compiled, or frozen into a program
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
