"""What a call can ask of a store, a cache or an event log: consistency levels and sessions."""
