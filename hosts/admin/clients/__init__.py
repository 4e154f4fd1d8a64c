"""A member's end of `quorate.connect`: one WebSocket for each client, and the calls it may make."""
