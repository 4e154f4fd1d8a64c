"""Serves chats to browsers over AG-UI and the Vercel AI protocol. Start with `app.py`."""
