"""Follows every option of a put from each entry point to the stored job."""

import inspect
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

import quorate
from quorate.chaos.virtual.cluster import VirtualCluster
from quorate.core.machine.jobs import job_commands
from quorate.core.values import codec
from quorate.hosts.client.queues import RemoteJobs
from quorate.hosts.operations import queues as http
from quorate.hosts.queues.worker_messages import PLAIN, PutOptions, encode_options
from quorate.hosts.server.rpc import queues as handlers
from quorate.hosts.server.rpc.call import checked
from tests.scenarios import FAST, run_scenario

SAMPLES = {
    "priority": "high",
    "delay": 60.0,
    "carried": {"traceparent": "00"},
    "key": "tenant",
    "expires": 600.0,
    "declared": {"jobs_max": 7},
}
"""A value other than the default for each option."""
RELEASED = ("priority", "delay_s", "carried", "key", "expires_s", "declared")


def sample(option):
    name = option.removesuffix("_s")
    assert name in SAMPLES, f"add a value for {name!r} to SAMPLES in {__file__}"
    return SAMPLES[name]


def keywords(method):
    parameters = inspect.signature(method).parameters.values()
    names = {parameter.name for parameter in parameters if parameter.kind == parameter.KEYWORD_ONLY}
    return names - {"delivery"}  # which applies only in a turn or a run


KEYWORDS = sorted(keywords(quorate.Queue.put) | keywords(quorate.Queue.put_many))


class Link(Mock):
    """Passes a client's calls through the codec and the host's handlers to `jobs`."""

    async def change(self, name, _left_s, *args):
        self.sent = codec.loads(codec.dumps(args))
        handler, call = getattr(handlers, name.removeprefix("jobs.")), Mock()
        call.host.runtime.queues = self.jobs
        return await handler(call, *checked(handler, self.sent, name))


def send(options, method="put"):
    """Return the options as they were on the wire, and as the host's `Jobs` received them."""
    jobs = AsyncMock(**{"put.return_value": None, "put_many.return_value": (2, [])})
    link = Link(jobs=jobs)
    values = ("a", b"\0") if method == "put" else ([("a", b"\0"), ("b", b"\0")],)

    async def put():
        await getattr(RemoteJobs(Mock(link=link), Mock()), method)(5, "q", *values, options)

    run_scenario(put())
    return link.sent[-1], getattr(jobs, method).call_args.args[-1]


@pytest.mark.parametrize("method", ["put", "put_many"])
def test_every_keyword_changes_the_stored_job(method):
    missing = set(KEYWORDS) - keywords(getattr(quorate.Queue, method))
    assert not missing, f"add {missing} to Queue.{method}"

    async def stored(host, **options):
        put = await getattr(host.queue("q"), method)([1], **options)
        row, _ = host.runtime.group.machine.jobs.get("q", (put if method == "put" else put[0]).id)
        return row._replace(at_us=0, revision=0)

    async def compare():
        async with VirtualCluster.local(1, **FAST) as cluster:
            host = cluster.hosts["a"]
            for name in KEYWORDS:
                assert await stored(host, **{name: sample(name)}) != await stored(host), (
                    f"Queue.{method} drops {name}=: pass it through PutOptions, "
                    "encode_options, job_commands.Options and JobApplier.put"
                )

    run_scenario(compare())


@pytest.mark.parametrize("request_type", [http.PutJob, http.PutJobs])
def test_http_passes_on_every_keyword(request_type):
    missing = set(KEYWORDS) - set(request_type.__struct_fields__)
    assert not missing, f"add {missing} to {request_type.__name__} in hosts/operations/queues.py"
    given = {name: sample(name) for name in KEYWORDS}
    passed = http._put_options(Mock(change={}), SimpleNamespace(**given))
    assert passed == given, "_put_options in hosts/operations/queues.py drops an option"


@pytest.mark.parametrize("method", ["put", "put_many"])
@pytest.mark.parametrize("field", PutOptions._fields)
def test_an_option_of_a_client_reaches_the_host(field, method):
    options = PLAIN._replace(**{field: sample(field)})
    assert send(options, method)[1] == options, f"RemoteJobs.{method} drops {field}"


def test_a_host_refuses_an_option_of_a_later_release():
    with pytest.raises(quorate.UsageError):
        send((*PLAIN, "unknown"), "put_many")


def test_released_options_keep_their_encoding():
    advice = "released hosts refuse any other list: omit a new field while it has its default"
    options = PutOptions(**{field: sample(field) for field in RELEASED})
    for method in ("put", "put_many"):
        assert send(options, method)[0] == list(map(sample, RELEASED)), f"RemoteJobs: {advice}"
    stored = [0, 60_000, 600_000, "tenant", sample("carried")]
    assert codec.dumps(encode_options(options)) == codec.dumps(stored), f"Options: {advice}"
    assert encode_options(PLAIN._replace(declared=sample("declared"))) is None
    take = job_commands.exchange("q", 1, [], job_commands.Take(1, 2, 3, 4))[-1]
    assert take == (1, 2, 3, 4, 0, 0, 0, 0, "", 0, None), f"Take: {advice}"
