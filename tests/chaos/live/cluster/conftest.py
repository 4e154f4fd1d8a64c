"""Provides the Toxiproxy binary to every test here."""

from tests.chaos_server import toxiproxy_binary

__all__ = ["toxiproxy_binary"]
