"""The model of faults. `live/faults/` and `virtual/faults.py` are its two back ends."""
