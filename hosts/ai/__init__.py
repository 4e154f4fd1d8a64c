"""Implements `quorate.ai`: chats and Pydantic AI agents on top of runs. Start with `chat.py`."""

# First, so that an untested release of Pydantic AI is reported before any import from it fails.
from quorate.hosts.ai import private_api as private_api
