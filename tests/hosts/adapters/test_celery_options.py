"""Each option of Celery's broker and backend works or is refused, and private names stay apart."""

import ast
import re
import ssl
from pathlib import Path

import pytest
from celery import Celery, signals
from celery.app.defaults import DEFAULTS
from kombu.transport import virtual

import quorate.celery
from quorate.hosts.adapters.celery import options, private_api
from tests.tidy.source import ROOT

pytestmark = pytest.mark.slow

URL = "quorate://a:1"
WORKING_SETTINGS = """broker_url broker_read_url broker_write_url broker_transport broker_host
    broker_password broker_use_ssl broker_transport_options broker_failover_strategy
    broker_connection_retry broker_connection_retry_on_startup broker_connection_max_retries
    broker_channel_error_retry broker_pool_limit broker_pool_acquire_timeout result_backend
    result_backend_transport_options result_backend_always_retry result_backend_max_retries
    result_backend_base_sleep_between_retries_ms result_backend_max_sleep_between_retries_ms
    result_backend_thread_safe result_accept_content result_serializer result_compression
    result_extended result_cache_max result_expires result_failure_expires result_chord_expires
    result_chord_join_timeout redis_backend_use_ssl"""
UNUSED_SETTINGS = """broker_connection_timeout broker_heartbeat broker_heartbeat_checkrate
    redis_socket_timeout redis_socket_connect_timeout redis_socket_keepalive redis_retry_on_timeout
    redis_backend_health_check_interval redis_max_connections redis_client_name broker_port
    broker_user redis_host redis_port redis_username broker_native_delayed_delivery_queue_type
    result_chord_retry_interval result_exchange result_exchange_type result_persistent
    redis_password"""
HARMLESS = [*UNUSED_SETTINGS.split(), *options.ACCEPTED.split()]


def start(**settings):
    """Return the addresses of an application's broker and backend, without connecting."""
    app = Celery(broker=URL, backend=URL, set_as_current=False)
    app.conf.update(settings)
    signals.worker_init.send(type("Worker", (), {"app": app}))
    return app.connection().transport.address, app.backend._address


def test_the_table_has_every_option_of_the_installed_celery():
    settings = {name for name in DEFAULTS if name.startswith(("broker_", "result_", "redis_"))}
    # The module cannot be imported without the package redis.
    source = (Path(virtual.__file__).parents[1] / "redis.py").read_text()
    names = re.findall(r"'(\w+)'", source.split("from_transport_options = (")[1].split(")")[0])
    assert "global_keyprefix" in names
    known = {*WORKING_SETTINGS.split(), *HARMLESS, *options.ADVICE}
    assert not {*settings, *names, *virtual.Channel.from_transport_options} - known


def test_the_reference_names_every_refused_option():
    names = set(re.findall(r"`(\w+)", (ROOT / "docs/reference/celery.md").read_text()))
    assert options.ADVICE.keys() <= names


@pytest.mark.parametrize("name", [*HARMLESS, *options.ADVICE, "queue_name_prefix"])
def test_an_option_is_refused_if_the_table_says_so(name):
    is_setting = name.startswith(("broker_", "result_", "redis_", "worker_"))
    settings = {name: "x"} if is_setting else {"broker_transport_options": {name: "x"}}
    if name in HARMLESS:
        assert start(**settings) == start()
    else:
        with pytest.raises((quorate.ConfigError, SystemExit), match=name):
            start(**settings)


@pytest.mark.parametrize(
    ("side", "name"), list(enumerate(["broker_use_ssl", "redis_backend_use_ssl"]))
)
def test_tls_is_used_or_refused(side, name):
    assert start(**{name: True})[side].ca == ""
    verified = {"ssl_ca_certs": "ca.pem", "ssl_cert_reqs": ssl.CERT_REQUIRED}
    assert start(**{name: verified})[side].ca == "ca.pem"
    for value in ({"cert_reqs": ssl.CERT_NONE}, {"ssl_certfile": "client.pem"}, "yes"):
        with pytest.raises((quorate.ConfigError, SystemExit), match=name):
            start(**{name: value})


@pytest.mark.parametrize("steps", [[0, 3, 6, 9], (0, 3, 6, 9), range(0, 10, 3)])
def test_a_default_is_accepted_in_any_form(steps):
    assert start(redis_db="0", broker_transport_options={"priority_steps": steps}) == start()


def test_one_module_has_the_private_names():
    own = set(), set()
    for path in (ROOT / "hosts/adapters/celery").glob("*.py"):
        for node in ast.walk(ast.parse("" if path.name == "private_api.py" else path.read_text())):
            if isinstance(node, ast.Attribute):
                own[isinstance(node.ctx, ast.Load)].add(node.attr)
            elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
                own[0].add(node.name)
            elif isinstance(node, ast.ClassDef):
                fields = (one.target for one in node.body if isinstance(one, ast.AnnAssign))
                own[0].update(map(ast.unparse, fields))
    defined, used = own
    inherited = {*dir(private_api.BackendBase), *dir(virtual.Channel)}
    foreign = (used - defined) | (defined & inherited)
    assert {name for name in foreign if re.match("_[a-z]", name)} == {"_asdict", "_replace"}


def test_an_ignored_key_prefix_is_caught(monkeypatch):
    monkeypatch.setattr(options, "ACCEPTED", f"{options.ACCEPTED} global_keyprefix")
    with pytest.raises(pytest.fail.Exception, match="DID NOT RAISE"):
        test_an_option_is_refused_if_the_table_says_so("global_keyprefix")


def test_an_ignored_tls_setting_is_caught(monkeypatch):
    monkeypatch.setattr(options, "_with_tls", lambda address, *_: address)
    with pytest.raises(AssertionError, match="None == ''"):
        test_tls_is_used_or_refused(0, "broker_use_ssl")
