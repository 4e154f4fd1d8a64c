"""Runs the test suites of Celery and LangGraph on quorate: `make test-frameworks`."""
