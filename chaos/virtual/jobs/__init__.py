"""Jobs of a queue, under kills and cuts."""
