"""The subject `levels`: a key has one value, whatever the consistency levels of its writes."""
