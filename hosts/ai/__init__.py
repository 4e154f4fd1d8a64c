"""`quorate.ai`: chats and Pydantic AI on top of runs. Begin with `chat.py`."""
