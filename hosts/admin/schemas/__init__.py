"""What the admin API takes and gives, as JSON Schema: `words.py` is how it is written."""
