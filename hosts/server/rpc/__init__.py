"""The server side of `quorate.connect`: one WebSocket per client, and the calls it may make."""
