"""The class and the attributes of an exception survive calls, steps and replays."""

import copy
import enum
import errno
import json
import subprocess
import sys
import threading
import types
from dataclasses import dataclass

import pydantic
import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.values import codec
from quorate.hosts.agents.model.envelope import error_of, error_parts
from quorate.hosts.user_code import remote_errors
from quorate.hosts.user_code.failures import as_agent_error
from tests.hosts.runs.hosts import pause
from tests.scenarios import FAST, run_scenario

pytestmark = pytest.mark.slow


class Reason(enum.Enum):
    FUNDS = "funds"


class Declined(ConnectionError):
    def __new__(cls, reason, *, amount):
        return super().__new__(cls)

    def __init__(self, reason: Reason, *, amount):
        super().__init__(errno.EPIPE, "declined")
        self.reason, self._amount, self.outcome = reason, amount, "declined"
        self.lock, self.dump = threading.Lock(), "x" * 100_000

    @property
    def amount(self):
        return self._amount


@dataclass(frozen=True, slots=True)
class Frozen(Exception):
    place: tuple[int, int]


class Quota(quorate.Refused):
    def __init__(self, used, limit):
        super().__init__(f"{used} of {limit}")
        self.used = used


class Order(pydantic.BaseModel):
    count: int


def sent(error):
    return error_of(codec.loads(codec.dumps(error_parts(as_agent_error(error)))))


def relayed(error):
    """After two hops and a copy."""
    return copy.copy(sent(sent(error)))


def raised(function, *args):
    with pytest.raises(Exception) as caught:
        function(*args)
    return caught.value


@pytest.mark.parametrize("path", [as_agent_error, sent, relayed])
@pytest.mark.parametrize(
    ("error", "names"),
    [
        (Declined(Reason.FUNDS, amount=5), "reason amount errno strerror outcome args"),
        (Frozen((1, 2)), "place"),
        (KeyError("sku", 3), "args"),
        (FileNotFoundError(errno.ENOENT, "missing", "a.txt"), "errno strerror filename filename2"),
        (raised(b"a\xff".decode), "encoding object start end reason"),
        (raised(json.loads, "[1,"), "msg pos lineno"),
        (raised(compile, "a b", "f.py", "exec"), "msg filename lineno"),
        (subprocess.CalledProcessError(2, ["ls"], b"out"), "returncode cmd stdout"),
        (Quota(3, 2), "used outcome"),
        (quorate.BreakerOpen("open", retry_after=2.5), "retry_after outcome"),
    ],
    ids=lambda one: type(one).__name__,
)
def test_a_remote_error_keeps_its_class_and_attributes(path, error, names):
    found = path(error)
    assert isinstance(found, type(error))
    for name in names.split():
        assert getattr(found, name) == getattr(error, name), name
    if isinstance(error, quorate.QuorateError):
        assert str(found) == str(error) and not isinstance(found, quorate.AgentError)
    else:
        assert isinstance(found, quorate.AgentError) and found.type.endswith(type(error).__name__)
        assert (found.text, str(found)) == (str(error), f"{found.type}: {error}")


def test_only_what_cannot_travel_is_dropped():
    error = Declined(Reason.FUNDS, amount=5)
    error.add_note("order 7")
    found = sent(error)
    assert not hasattr(found, "lock") and not hasattr(found, "dump")
    assert found.__notes__ == ["order 7"]
    found.order = 7
    assert sent(found).order == 7
    vars(error).update({f"part{n}": "x" * 30_000 for n in range(9)})
    assert len(codec.dumps(error_parts(as_agent_error(error)))) < 70_000 and sent(error).amount == 5
    assert sent(ValueError(threading.Lock())).args[0].startswith("ValueError: <unlocked")


def test_a_validation_error_keeps_its_errors():
    error = raised(Order.model_validate, {"count": "many"})
    found = relayed(error)
    assert isinstance(found, pydantic.ValidationError) and found.title == "Order"
    assert found.errors(include_url=False) == error.errors(include_url=False)


def test_classes_that_no_module_exports():
    subclasses = []

    class Base(LookupError):
        def __init_subclass__(cls, *, code):
            subclasses.append(code)

    def define():
        class Missing(Base, code=404): ...

        return Missing

    first, second = define(), define()
    assert isinstance(sent(first()), first) and isinstance(sent(second()), second)
    assert subclasses == [404, 404]


def test_an_unknown_class_gives_its_bases_and_imports_nothing(monkeypatch):
    lazy = types.ModuleType("lazy")
    lazy.__getattr__ = lambda name: pytest.fail(f"lazy.{name} was loaded")
    parts = error_parts(as_agent_error(Declined(Reason.FUNDS, amount=5)))
    names = ["lazy.Error", "this.Error", "quorate.core.errors.Fenced", "StopIteration", 7]
    parts[3]["classes"][:1] = names
    with monkeypatch.context() as patch:
        patch.setitem(sys.modules, "lazy", lazy)
        found = error_of(parts)
    assert isinstance(found, ConnectionError) and found.reason == "funds"
    assert not isinstance(found, Declined | quorate.Fenced | StopIteration)
    assert "this" not in sys.modules
    assert error_parts(found)[3]["classes"][0] == "lazy.Error"  # the next receiver may have it


@pytest.mark.parametrize("bad", [None, 7, "x", b"\xff", [b"\xff"], [b"\x01"], [[1]], {"a": 1}])
@pytest.mark.parametrize("field", ["classes", "attributes", "members"])
def test_malformed_details_leave_an_agent_error(field, bad):
    parts = error_parts(as_agent_error(ExceptionGroup("all", [KeyError(1)])))
    parts[3][field] = bad
    assert error_of(parts).text == "all (1 sub-exception)"


def test_a_relayed_exception_group_keeps_its_members():
    inner = ExceptionGroup("inner", [quorate.Timeout("late"), Frozen((1, 2))])
    found, seen = relayed(ExceptionGroup("outer", [KeyError("a"), inner])), []
    assert isinstance(found, quorate.AgentError) and found.message == "outer"
    try:
        raise found
    except* KeyError as group:
        seen.append(group.exceptions[0].args)
    except* (Frozen, quorate.Timeout) as group:
        seen.append(group.exceptions[0].exceptions[1].place)
    assert seen == [("a",), (1, 2)]


def test_a_group_class_that_derives_itself():
    class Failures(ExceptionGroup):
        def derive(self, members):
            return type(self)(self.message, members)

    keys, others = sent(Failures("all", [KeyError(1), OSError()])).split(KeyError)
    assert isinstance(keys, Failures) and isinstance(sent(others).exceptions[0], OSError)


def test_a_huge_group_keeps_every_class():
    group = ExceptionGroup("all", [*(ValueError("x" * 9000) for _ in range(500)), KeyError(1)])
    assert len(codec.dumps(error_parts(as_agent_error(group)))) < 200_000
    assert sent(group).subgroup(KeyError) is not None
    for _ in range(50):
        group = ExceptionGroup("deep", [group])
    assert isinstance(sent(group), ExceptionGroup)


def test_the_format_of_c28c9a2():
    more = {"type": f"{__name__}.Declined", "text": "no", "traceback": "line 1"}
    more["attributes"] = codec.encode_value({"code": 7})
    found = relayed(error_of(["AgentError", "no", "not_applied", more]))
    assert isinstance(found, Declined) and (found.code, found.traceback) == (7, "line 1")
    name, text, outcome, new = error_parts(found)
    assert (name, text, outcome, new["type"]) == ("AgentError", "no", "not_applied", more["type"])
    assert codec.decode_value(new["attributes"])["code"] == 7


SEEN = []


class Bank(quorate.Agent):
    async def pay(self):
        SEEN.append("paid")
        raise Declined(Reason.FUNDS, amount=5)


class Shop(quorate.Agent):
    @quorate.durable
    async def buy(self):
        pay = self.agents.get("bank").pay
        try:
            await quorate.step("skip", pay, retry=quorate.Retry(3, on=KeyError))
        except quorate.AgentError as error:
            SEEN.append((type(error), error.args, error.text, getattr(error, "_amount", None)))
        await quorate.receive("go")
        await quorate.step("pay", pay, retry=quorate.Retry(2, on=Declined))


async def buy_on(hosts):
    SEEN.clear()
    async with VirtualCluster.local(hosts, **FAST) as cluster:
        for host in cluster.hosts.values():
            host.agents.register(Bank)
            host.agents.register(Shop)
            await host.agents.ready()
        first, last = cluster.hosts["a"], list(cluster.hosts)[-1]
        bank = await first.agents.start(Bank, "bank", hints={"host": "a"})
        shop = await first.agents.start(Shop, "shop", hints={"host": last})
        run = await first.runs.start(shop.buy())
        await pause(60)  # the run is passivated, so the message replays it
        await run.send("go", None)
        with pytest.raises(Declined) as caught:
            await run
        assert (caught.value.reason, getattr(caught.value, "_amount", None)) == (Reason.FUNDS, 5)
        _, live, replayed, *attempts = SEEN
        assert live == replayed and attempts == ["paid"] * 2
        with pytest.raises(Declined):
            await quorate.Retry(3, on=Declined).call(bank.pay)
        assert SEEN.count("paid") == 6


@pytest.mark.heavy_if(lambda hosts: hosts == 5)
@pytest.mark.parametrize("hosts", [1, 3, 5])
def test_through_a_call_a_step_a_replay_and_a_run(hosts):
    run_scenario(buy_on(hosts))


def test_injected_bug_private_attributes_are_dropped(monkeypatch):
    every = remote_errors.attributes_of
    monkeypatch.setattr(
        remote_errors, "attributes_of", lambda error, skip: every(error, skip=(*skip, "_amount"))
    )
    with pytest.raises(AssertionError, match="None"):
        run_scenario(buy_on(1))
