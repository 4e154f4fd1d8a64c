"""The simulator's positive control: plain PySyncObj, which must lose writes under its faults."""

# It must be the first to import PySyncObj, which otherwise changes the standard library.
from quorate.core.raft import pysyncobj_pin as pysyncobj_pin
