"""`quorate run check`: replays open runs against new code before it is deployed."""
