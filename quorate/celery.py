"""A Celery broker and result backend, with URLs such as `quorate://a:7501,b:7501`.

Importing this module registers the URL scheme. Install the extra `celery` to use it. See
`docs/guide/celery.md`.
"""

from quorate.hosts.adapters import requires_extra

with requires_extra("quorate.celery", extra="celery", packages=("celery", "kombu", "amqp")):
    from quorate.hosts.adapters.celery import schemes
    from quorate.hosts.adapters.celery.backend import Backend
    from quorate.hosts.adapters.celery.transport import Transport

__all__ = ["Backend", "Transport"]

schemes.register()
