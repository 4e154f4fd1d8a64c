"""A pytest plugin that registers quorate's broker and backend for Celery's integration tests."""

from celery.app.backends import BACKEND_ALIASES

import quorate.celery  # noqa: F401

# Many canvas tests are skipped unless the backend's URL starts with "redis".
BACKEND_ALIASES["redislike"] = "quorate.celery:Backend"
