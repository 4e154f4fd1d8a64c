"""Tests of `core/telemetry`."""
