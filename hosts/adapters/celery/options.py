# pyright: basic
"""The table of Celery's broker and backend options. Each works, is not needed, or is refused."""

import ssl
from collections.abc import Mapping
from typing import Any, Final

from quorate import ConfigError
from quorate.hosts.adapters.celery.client_connection import Address, parse

ACCEPTED: Final = """max_retries interval_start interval_step interval_max connect_retries_timeout
    callback errback on_revive retry_errors result_chord_ordered visibility_timeout ack_emulation
    unacked_key unacked_index_key unacked_mutex_key unacked_mutex_expire unacked_restore_limit
    unacked_restore_interval unacked_restore_throttle socket_timeout socket_connect_timeout
    socket_keepalive socket_keepalive_options health_check_interval reauth_check_interval
    retry_on_timeout retry_policy additional_connection_errors max_connections client_name
    polling_interval confirm_publish sep fanout_patterns body_encoding"""
"""The transport options that work or are not needed. Unlisted settings are accepted too."""
UNSUPPORTED: Final = {
    "separate applications by namespace, as in quorate://host:port/NAMESPACE": (
        "global_keyprefix fanout_prefix broker_vhost redis_db"
    ),
    "bind a queue for each routing key": "deadletter_queue",
    "put a token into the URL": "broker_login_method redis_backend_credential_provider",
    "use task priorities 0, 3 and 6": "priority_steps",
    "give urgent tasks their own worker, or use one queue with priorities": "queue_order_strategy",
    "set task_acks_late and worker_prefetch_multiplier = 1": "worker_disable_prefetch",
}
"""Settings and transport options, by the advice with which they are refused."""
ADVICE: Final = {name: advice for advice, names in UNSUPPORTED.items() for name in names.split()}
DEFAULTS: Final = {
    "broker_vhost": "/",
    "fanout_prefix": "True",
    "redis_db": "0",
    "priority_steps": "[0, 3, 6, 9]",
    "queue_order_strategy": "round_robin",
}
"""The values of unsupported options that ask for nothing, as text."""


def check(options: Mapping[str, Any]) -> None:
    """Raise `ConfigError` if an unsupported or unknown option is set."""
    for name, value in options.items():
        text = str(list(value) if isinstance(value, tuple | range) else value)
        if value and text != DEFAULTS.get(name) and name not in ACCEPTED.split():
            advice = ADVICE.get(name, "see the table of options in quorate's guide to Celery")
            raise ConfigError(f"quorate:// does not support {name}: remove it, and {advice}")


def broker_address(connection: Any) -> Address:
    """Return the address of a kombu connection. Raises `ConfigError`."""
    check({"broker_vhost": connection.virtual_host, "broker_login_method": connection.login_method})
    check(connection.transport_options | {"credential_provider": connection.credential_provider})
    address = parse(connection.hostname or "", connection.password)
    return _with_tls(address, "broker_use_ssl", connection.ssl)


def backend_address(url: str, conf: Any) -> Address:
    """Return the address of a result backend. Raises `ConfigError`."""
    check({name: conf.get(name) for name in ("redis_db", "redis_backend_credential_provider")})
    # Celery itself puts this prefix before a backend's keys.
    check(dict(conf.result_backend_transport_options, global_keyprefix=None))
    return _with_tls(parse(url), "redis_backend_use_ssl", conf.redis_backend_use_ssl)


def _with_tls(address: Address, setting: str, value: Any) -> Address:
    if not value:
        return address
    items = value.items() if isinstance(value, Mapping) else ()
    tls = {name.removeprefix("ssl_"): option for name, option in items if option is not None}
    ca = str(tls.pop("ca_certs", address.ca or ""))  # "" selects the system's authorities
    verifies = (True, ssl.CERT_REQUIRED, "required", "CERT_REQUIRED")
    checks = [tls.pop(name, True) in verifies for name in ("cert_reqs", "check_hostname")]
    if tls or not all(checks) or address.ca not in (None, ca) or not (items or value is True):
        raise ConfigError(
            f"{setting} must be True, or name the same ca_certs as any ca= in the URL: quorate "
            "always verifies a host's certificate, and identifies a client by its token"
        )
    return address._replace(ca=ca)
