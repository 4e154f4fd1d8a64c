"""`quorate.sync`: the asynchronous faces, called from threads that have no event loop."""
