"""A Celery broker and result backend. See `docs/celery.md`."""
