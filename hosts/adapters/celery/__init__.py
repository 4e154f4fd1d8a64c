"""A Celery broker and result backend. See `docs/guide/celery.md`."""
