"""Prepares each Python process that a test starts."""

import loopback_guard
import startup_freeze

loopback_guard.install_in_child()
startup_freeze.install()
