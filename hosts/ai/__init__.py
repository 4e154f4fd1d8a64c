"""Implements `quorate.ai`: chats and Pydantic AI agents on top of runs. Start with `chat.py`."""

from importlib import import_module

# First, so that an untested release of Pydantic AI is reported before any import from it fails.
import_module("quorate.hosts.ai.private_api")  # a statement could be lazy
