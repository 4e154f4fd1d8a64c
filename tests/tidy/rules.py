"""The coding rules. Each is a function from a source to findings, configured by the tables above
it.

To change a rule, change its table and give the reason there. To exempt one line, end it with `#
tidy-ok: the reason`.
"""

import ast
import re
from collections.abc import Iterator

import quorate
from tests.tidy.bans import absolute_imports, bans, no_matching_of_error_text
from tests.tidy.limits import limits_name_their_unit
from tests.tidy.source import LAYERS, Finding, Source

# --- layers: imports only go down -----------------------------------------------------------------

FLOORS = {
    "": ("core", "consistency", "hosts", "quorate", "chaos", "bench", "__main__"),
    "core": (
        *("structures errors version", "system overload_errors", "values", "calls telemetry"),
        *("machine storage wire", "group raft", "coordination"),
    ),
    "consistency": (
        *("versions", "check crdt", "merkle", "ring", "replica", "catalog guarantees"),
        *("cache events strong_plane", "store"),
    ),
    "hosts": (
        *("settings user_code", "workers", "agents", "runs", "queues topics", "api", "node"),
        *("operations testing", "client cli", "server sync", "adapters", "ai"),
    ),
    "chaos": (
        *("faults patches process", "report workloads", "live", "demo virtual"),
        *("application experiment", "__init__ pytest_plugin selftest", "cli"),
    ),
    "hosts/agents": (
        *("model", "directory state", "activation", "messaging placement"),
        *("migration partition reminders", "health ownership"),
    ),
    "hosts/node": (
        *("datadir engine", "stores", "partition", "logs", "bootstrap disk_space stalls"),
        *("runtime", "backup membership", "health shutdown", "host", "run_main"),
    ),
}
"""The packages and modules in each folder, from the lowest floor to the highest."""

ADAPTERS = "hosts/adapters/"


def floor_of(folder: str, name: str) -> int | None:
    floors = enumerate(FLOORS[folder])
    return next((number for number, names in floors if name in names.split()), None)


def layers(source: Source) -> list[Finding]:
    """A module imports only from its own package and from lower floors."""
    path = source.path.removesuffix(".py").replace("quorate/__main__", "__main__")
    own = path.split("/")
    if floor_of("", own[0]) is None or path.startswith(ADAPTERS):
        return []
    findings: list[Finding] = []
    for line, other in _our_imports(source):
        for depth, (mine, theirs) in enumerate(zip(own, other, strict=False)):
            folder = "/".join(own[:depth])
            if mine == theirs or folder not in FLOORS:
                continue
            high, low = floor_of(folder, mine), floor_of(folder, theirs)
            if high is None or low is None or low >= high:
                text = f"{mine} must not import {theirs}: imports go down the floors of {folder}/"
                findings += source.find(line, text)
            break
    return findings


def adapters_use_the_public_api(source: Source) -> list[Finding]:
    """An adapter imports only what `quorate` and `quorate.sync` export, and its own modules."""
    if not source.path.startswith(ADAPTERS):
        return []
    public = {"quorate": {*quorate.__all__, "sync", "__version__"}, "quorate.sync": None}
    text = "an adapter uses only names that quorate or quorate.sync export"
    findings: list[Finding] = []
    for wanted in source.imports:
        module = wanted.module
        if module.split(".")[0] != "quorate" or module.startswith("quorate.hosts.adapters"):
            continue
        names = public.get(module, set[str]())
        if module not in public or (names is not None and not names.issuperset(wanted.names)):
            findings += source.find(wanted.line, text)
    for node in source.nodes:
        if isinstance(node, ast.Attribute) and dotted(node.value) == "quorate":
            findings += source.find(node.lineno, text) if node.attr in LAYERS else []
    return findings


def _our_imports(source: Source) -> Iterator[tuple[int, list[str]]]:
    """Yield the line and the path of everything that a source imports from our own code."""
    for wanted in source.imports:
        for name in wanted.names or ("",):
            top, *path = f"{wanted.module}.{name}".rstrip(".").split(".")
            if top == "quorate":
                yield wanted.line, path if path and floor_of("", path[0]) is not None else [top]


# --- purity: decision logic does no I/O -----------------------------------------------------------

IMPURE = {
    "asyncio": "return the effect and let the shell do it; plan calls on the Scheduler",
    "socket": "return the message; core/wire sends it",
    "ssl": "core/wire owns it",
    "select": "core/wire owns it",
    "lmdb": "use the storage engine that was handed in",
    "threading": "one thread owns the host; core/storage has the only other one",
    "concurrent": "one thread owns the host; core/storage has the only other one",
    "multiprocessing": "processes are started by chaos/demo and tests/live only",
    "subprocess": "processes are started by chaos/demo and tests/live only",
    "time": "take a core.system.clock.Clock",
    "random": "take a random.Random that was seeded outside",
    "secrets": "take the bytes as an argument",
    "uuid": "take the id as an argument",
    "aiohttp": "hosts/server owns it",
}

_CALLERS = "futures, deadlines and cancellation of callers"
_SOCKETS = "connections"
_DISK = "files, LMDB and the commit thread"
SHELLS: dict[str, str] = {
    "core/system/clock.py": "the one place that reads the clocks and seeds a generator",
    "core/system/platform.py": "what differs between operating systems",
    "core/system/tasks.py": "futures that outlive a cancelled caller",
    "core/system/fence.py": "writes and releases wait for each other, also across threads",
    "core/system/time_slicing.py": "yields to the event loop",
    "core/group/batching.py": _CALLERS,
    "core/calls/caller.py": "numbers the attempts of each event loop",
    "core/group/task_set.py": "creates and cancels background tasks",
    "core/group/command_versions.py": "waits for the switch that an operator has asked for",
    "core/system/forks.py": "descriptors, and the epoll of the loop",
    "core/values/codec.py": "names uuid.UUID among the values it carries",
    "core/calls/background_calls.py": "waits before it sends a refused call again",
    "core/calls/local_pages.py": "reads its rows in a later iteration, unless it is awaited",
    "core/calls/retry.py": "waits between attempts, and seeds the jitter of a program's own",
    "chaos/selftest/seeds.py": "runs seeds on all cores and times them",
    "chaos/virtual/stdlib_patches.py": "redirects the clocks and randomness of programs under test",
    "chaos/selftest/subjects/agents/actors.py": "agents, which may sleep in their turns",
    "chaos/selftest/controls/virtual/__main__.py": "the command: begins anew with fixed hashes",
    "chaos/selftest/controls/virtual/run.py": "seeds `random`, which the unpatched engine uses",
    **{
        f"core/group/{name}.py": _CALLERS
        for name in (
            *("signals", "disk_full_results", "group", "large_values", "loop_guard"),
            *("reads", "rpc", "submitter", "subscriptions", "watch"),
        )
    },
    **{
        f"core/coordination/{name}.py": _CALLERS
        for name in (
            *("background_release", "barriers", "cancel_scope", "claims", "id_sequences"),
            *("guard_and_barrier_rows", "key_pages", "leases", "mirror", "name_keeper"),
        )
    },
    "core/group/history_reader.py": _CALLERS,
    "core/coordination/shared_updates.py": _CALLERS,
    **{
        f"core/coordination/guards/{name}.py": _CALLERS
        for name in ("breaker", "circuit", "guard_state", "guards", "limit", "local_quota")
    },
    "consistency/strong_plane.py": _CALLERS,
    "consistency/store/context.py": _CALLERS,
    "consistency/store/listing.py": _CALLERS,
    "consistency/store/owner_choice.py": _CALLERS,
    "consistency/store/owner_timeouts.py": _CALLERS,
    "consistency/store/purge.py": _CALLERS,
    "consistency/store/strong_reads.py": _CALLERS,
    "consistency/store/tombstones.py": _CALLERS,
    "consistency/store/waits.py": _CALLERS,
    **{
        f"core/wire/{name}.py": _SOCKETS
        for name in (
            *("accept", "certificates", "outbound", "link", "mesh", "port_allocator", "inbound"),
            *("mesh_state", "tls", "dialler"),
        )
    },
    **{
        f"core/storage/{name}.py": _DISK
        for name in (
            *("committer", "copier", "faults", "folder", "io_thread", "redo_files", "worker"),
            *("lmdb_engine", "lmdb_errors", "lmdb_open", "lmdb_reader", "lmdb_writer"),
            *("snapshot_files", "verification"),
        )
    },
    **{
        f"consistency/events/{name}.py": _CALLERS for name in ("notifier", "local_writer", "strong")
    },
    **{
        f"consistency/cache/{name}.py": _CALLERS
        for name in ("cache", "caches", "dependencies", "cache_commands", "cache_watcher")
    },
}
"""Modules under `PURE` must be pure, unless they are listed here with a reason."""

DECIDERS: tuple[str, ...] = (
    "hosts/server/openapi.py",
    *(f"hosts/operations/{name}.py" for name in ("json_values", "problems")),
    *(
        f"hosts/operations/{name}.py"
        for name in ("fields", "operation", "pagination", "schemas", "table")
    ),
    *(f"hosts/cli/{name}.py" for name in ("parser", "api_urls")),
    *(f"hosts/operations/formatting/{name}.py" for name in ("tables", "store_tables")),
    *(f"chaos/demo/{name}.py" for name in ("write_ledger", "level_checker", "agent_checker")),
    "chaos/process/json_lines.py",
    "hosts/api/health.py",
    "hosts/node/health/overview.py",
    "hosts/settings/config.py",
    "hosts/api/partition_view.py",
    "hosts/node/partition/reconciliation.py",
    "hosts/agents/ownership/stop_reasons.py",
    *(f"hosts/agents/reminders/{name}.py" for name in ("due_times", "retries", "due_queue")),
    *(
        f"hosts/agents/placement/{name}.py"
        for name in ("selection", "counts", "requirements", "rebalance_plan", "host_views")
    ),
    *(
        f"hosts/agents/state/{name}.py"
        for name in (
            *("apply", "buffer", "keys", "local_commit", "markers", "memory"),
            *("options", "marker_scan", "progress", "receipts", "failover_report"),
        )
    ),
)
"""The modules of `hosts` that must be pure. The others may do I/O."""


ON_VIRTUAL_LOOPS = (
    *("chaos/virtual/", "chaos/application/cluster_fixture.py"),
    *(f"chaos/selftest/{name}/" for name in ("subjects", "programs", "controls/virtual")),
    *(f"chaos/selftest/{name}.py" for name in ("catalogue", "endurance", "seeds")),
)
"""Their coroutines run in virtual time, so asyncio does not count as I/O there."""

PURE = ("core/", "consistency/", "chaos/workloads/coordination_checker.py", *ON_VIRTUAL_LOOPS)


def decides(path: str) -> bool:
    """Whether the module at `path` must be pure."""
    if path in DECIDERS:
        return True
    return path.startswith(PURE) and path not in SHELLS


def purity(source: Source) -> list[Finding]:
    """A pure module imports nothing that waits, does I/O or is random. Types are allowed."""
    if not decides(source.path):
        return []
    findings: list[Finding] = []
    for wanted in source.imports:
        top = wanted.module.split(".")[0]
        if wanted.typing_only or (top == "random" and wanted.names in ((), ("Random",))):
            continue
        if top == "asyncio" and source.path.startswith(ON_VIRTUAL_LOOPS):
            continue
        if top in IMPURE:
            text = f"a deciding module must not import {top}: {IMPURE[top]}"
            findings += source.find(wanted.line, text)
    for node in source.nodes:
        name = dotted(node) if isinstance(node, ast.Attribute) else ""
        if name.startswith("random.") and not name.startswith("random.Random"):
            text = f"{name} rolls the global dice: {IMPURE['random']}"
            findings += source.find(node.lineno, text)
    return findings


def dotted(node: ast.expr) -> str:
    """`a.b.c` of a chain of names; "" for anything else."""
    if isinstance(node, ast.Name):
        return node.id
    if isinstance(node, ast.Attribute):
        inner = dotted(node.value)
        return f"{inner}.{node.attr}" if inner else ""
    return ""


# --- one home per dependency ----------------------------------------------------------------------

HOMES: dict[str, tuple[str, ...]] = {
    "pysyncobj": (
        *(
            "core/raft/pysyncobj_pin.py",
            "chaos/selftest/controls/virtual/",
            "chaos/selftest/controls/live/",
            "bench/",
        ),
        "tests/core/raft/contracts/",
    ),
    "lmdb": ("core/storage/", "bench/", "tests/core/storage/"),
    **dict.fromkeys(
        ("fcntl", "resource", "ctypes"),
        ("core/system/platform.py", "chaos/", "bench/", "examples/", "tests/"),
    ),
    "cbor2": (
        "core/values/codec.py",
        "tests/core/values/test_codec.py",
        "tests/core/values/test_value_checks.py",
    ),
    "msgspec": (
        "core/values/typed/",
        "hosts/client/",
        "hosts/operations/",
        "bench/peers/",
        "tests/hosts/operations/",
    ),
    "aiohttp": (
        *("hosts/server/", "chaos/live/toxiproxy/", "chaos/report/", "bench/peers/"),
        *(
            "tests/hosts/server/",
            "tests/hosts/cli/",
            "tests/live/",
            "tests/chaos/report/",
            "hosts/ai/fake_provider.py",
        ),
        *("hosts/client/dial.py", "tests/hosts/client/"),
    ),
    "pydantic_ai": ("hosts/ai/", "tests/"),
    "opentelemetry": ("core/telemetry/otel.py", "tests/"),
    "matplotlib": ("bench/plots/",),
    "prometheus_client": ("hosts/server/", "tests/"),
    "psutil": ("hosts/agents/placement/", "bench/", "tests/"),
    "rich": ("hosts/cli/", "chaos/demo/", "bench/", "chaos/"),
    "uvloop": ("hosts/", "bench/", "tests/"),
    "cryptography": ("core/wire/", "hosts/cli/", "tests/core/wire/", "tests/live/"),
}


def homes(source: Source) -> list[Finding]:
    """Each outside dependency is imported in its home only, so it can be replaced there."""
    findings: list[Finding] = []
    for wanted in source.imports:
        top = wanted.module.split(".")[0]
        if top in HOMES and not source.path.startswith(HOMES[top]):
            text = f"{top} is imported only in {', '.join(HOMES[top])}"
            findings += source.find(wanted.line, text)
    return findings


# --- shape ----------------------------------------------------------------------------------------

LINES_MAX = 800
LONG: dict[str, str] = {}
"""Files past the limit, each with the reason it is not split."""


def length(source: Source) -> list[Finding]:
    """A file has one job. Docstrings do not count, since they hold the API reference."""
    if len(source.lines) <= LINES_MAX or source.path in LONG:
        return []
    documented = (ast.ClassDef, ast.FunctionDef, ast.AsyncFunctionDef)
    count = len(source.lines) - sum(
        node.body[0].end_lineno - node.body[0].lineno + 1
        for node in ast.walk(source.tree)
        if isinstance(node, documented) and ast.get_docstring(node)
    )
    if count <= LINES_MAX:
        return []
    text = f"{count} lines, {LINES_MAX} at most: split it by meaning"
    return [Finding(source.path, len(source.lines), text)]


def has_module_docstring(source: Source) -> list[Finding]:
    """Every module has a docstring."""
    if (ast.get_docstring(source.tree) or "").strip():
        return []
    return [Finding(source.path, 1, "open the file with a docstring: what lives here")]


_PLACES = ("work", "root", "home", "tmp", "Users")
_HOSTS = ("pypi" + ".org", "pythonhosted" + ".org", "debian" + ".org", "proxy.golang" + ".org")
PLACES = re.compile(
    r"(?<![\w.$}*/-])/(?:" + "|".join(_PLACES) + r")/\w|" + "|".join(map(re.escape, _HOSTS))
)


def no_machine_paths(source: Source) -> list[Finding]:
    """Nothing in the repository knows on which machine it was written."""
    findings: list[Finding] = []
    for number, line in enumerate(source.lines, 1):
        found = PLACES.search(line)
        if found:
            findings += source.find(number, f"a place of one machine: {found.group()!r}")
    return findings


# --- time -----------------------------------------------------------------------------------------

SLEEPERS = ("tests/live/", "tests/chaos/virtual/")  # the latter in virtual time


def no_sleeps(source: Source) -> list[Finding]:
    """Tests wait for what happens, never for time, except in tests/live; nobody blocks the loop."""
    if source.path.startswith(SLEEPERS):
        return []
    findings: list[Finding] = []
    for node in source.nodes:
        if not isinstance(node, ast.Call):
            continue
        called = dotted(node.func)
        zero = (
            bool(node.args) and isinstance(node.args[0], ast.Constant) and node.args[0].value == 0
        )
        if called == "time.sleep":
            findings += source.find(node.lineno, "time.sleep blocks: plan it on the Scheduler")
        elif called == "asyncio.sleep" and source.path.startswith("tests/") and not zero:
            findings += source.find(node.lineno, "a test that sleeps: wait for the event itself")
    return findings


# --- types ----------------------------------------------------------------------------------------


def self_keeps_its_type(source: Source) -> list[Finding]:
    """`me: Any = self` hides from the type checker what a part is given."""
    found = [
        node.lineno
        for node in source.nodes
        if isinstance(node, ast.AnnAssign)
        and isinstance(node.value, ast.Name)
        and node.value.id == "self"
        and ast.unparse(node.annotation).endswith("Any")
    ]
    if source.layer not in LAYERS:
        return []
    text = "hand over `self` as it is, to who takes a protocol or the functions that it uses"
    return [finding for line in found for finding in source.find(line, text)]


TASK_CREATORS = (
    *("core/system/tasks.py", "hosts/runs/replay/", "hosts/runs/executor.py"),
    *("hosts/user_code/call_user_code.py", "hosts/testing/"),
    "hosts/adapters/celery/",  # it has a loop of its own
)
"""Code that is written for eager tasks too."""


def tasks_start_lazily(source: Source) -> list[Finding]:
    """An application's eager task factory must not change the order in which our code runs."""
    if source.layer not in ("core", "consistency", "hosts") or source.path.startswith(
        TASK_CREATORS
    ):
        return []
    lines = [
        node.lineno
        for node in source.nodes
        if isinstance(node, ast.Call)
        and isinstance(node.func, ast.Attribute)
        and node.func.attr == "create_task"
        and len(node.args) == 1  # `LoopGuard.create_task` takes two, and calls `start_task`
    ]
    return [finding for line in lines for finding in source.find(line, "use start_task")]


PYTHON_RULES = (
    layers,
    adapters_use_the_public_api,
    purity,
    homes,
    bans,
    no_matching_of_error_text,
    absolute_imports,
    length,
    has_module_docstring,
    no_sleeps,
    limits_name_their_unit,
    self_keeps_its_type,
    tasks_start_lazily,
)
TEXT_RULES = (no_machine_paths,)
