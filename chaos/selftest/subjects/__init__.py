"""The subjects of the simulator: the clients and checkers for each part of quorate."""
