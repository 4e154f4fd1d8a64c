"""The subject `stores`: consistency levels, sessions, conflicts and CRDTs."""
