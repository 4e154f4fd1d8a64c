"""`quorate host`, whose event loop SIGUSR1 blocks for 2.5 s. SIGUSR2 also mutes its heartbeats."""

import signal
import sys
import time

from quorate.hosts.cli.main import main
from quorate.hosts.node.stalls.heartbeat_thread import HeartbeatThread


def block(number, _):
    if number == signal.SIGUSR2:
        HeartbeatThread._tell = lambda *_: True
    time.sleep(2.5 if number == signal.SIGUSR1 else 20)


if __name__ == "__main__":
    signal.signal(signal.SIGUSR1, block)
    signal.signal(signal.SIGUSR2, block)
    sys.exit(main(sys.argv[1:]))
