"""Refuses connections and name lookups that would leave loopback, before any packet is sent.

The product retries a refused connection quietly, so each refusal is also appended to a file, which
`plugin.py` reads after each test. Child processes load this module at startup. It therefore imports
as little as possible, and patches `socket` and `uvloop` only when the process imports them.
"""

import os
import sys

REPORT_VARIABLE = "TEST_REFUSED_CONNECTIONS"
"""The environment variable that names the file of refusals."""
SEND_EVENTS = frozenset({"socket.connect", "socket.sendto", "socket.sendmsg"})
LOOKUP_EVENTS = frozenset({"socket.getaddrinfo", "socket.gethostbyname"})


def _parse(host):
    """Return the IP address that `host` stands for, or None if it would take a name server."""
    import ipaddress

    host = os.fsdecode(host or "localhost")
    try:
        address = ipaddress.ip_address("127.0.0.1" if host.lower() == "localhost" else host)
    except ValueError:
        return None
    return getattr(address, "ipv4_mapped", None) or address


def check_lookup(host):
    """Raise the error for an unknown name, unless `host` is an IP address or `localhost`."""
    if isinstance(host, str | bytes) and _parse(host) is None:
        import _socket

        raise _socket.gaierror(_socket.EAI_NONAME, "Name or service not known")


def check_destination(destination):
    """Record and refuse a socket address outside loopback."""
    if not isinstance(destination, tuple) or not isinstance(destination[0], str | bytes):
        return  # a Unix socket, or one that is connected already
    check_lookup(destination[0])
    address = _parse(destination[0])
    if address.is_loopback or address.is_unspecified:
        return
    message = f"tests must stay on loopback: refused a connection to {destination[:2]}"
    if report := os.environ.get(REPORT_VARIABLE):
        with open(report, "a", encoding="utf-8") as file:
            file.write(f"{message} in process {os.getpid()}\n")
    raise PermissionError(message)


def audit(event, arguments):
    """Check the calls of the C module `_socket`, which gevent and eventlet also use."""
    if event in SEND_EVENTS:
        check_destination(arguments[1])
    elif event in LOOKUP_EVENTS:
        check_lookup(arguments[0])


def _precede(cls, name, check):
    method = getattr(cls, name)

    def checked(self, *args, **options):
        check(*args, **options)
        return method(self, *args, **options)

    setattr(cls, name, checked)


def guard_socket(module):
    """Check names early, because these methods resolve them before they raise the audit event."""
    for name in ("connect", "connect_ex"):
        _precede(module.socket, name, check_destination)
    _precede(module.socket, "sendto", lambda *args: check_destination(args[-1]))


def guard_uvloop(module):
    """Check the calls that libuv makes itself. They raise no audit events."""

    def connection(protocol_factory, host=None, port=None, **_):
        check_destination((host, port) if host else None)

    def datagrams(protocol_factory, local_addr=None, remote_addr=None, **_):
        check_destination(remote_addr)

    _precede(module.Loop, "create_connection", connection)
    _precede(module.Loop, "create_datagram_endpoint", datagrams)
    _precede(module.Loop, "sock_connect", lambda sock, address: check_destination(address))
    _precede(module.Loop, "getaddrinfo", lambda host, *_, **__: check_lookup(host))


GUARDS = {"socket": guard_socket, "uvloop": guard_uvloop}


class GuardOnImport:
    """An import finder that applies `GUARDS` to a module as soon as it has been executed."""

    @staticmethod
    def find_spec(name, path=None, target=None):
        if name not in GUARDS:
            return None
        from importlib.machinery import PathFinder

        spec = PathFinder.find_spec(name, path)
        if spec is not None:
            execute = spec.loader.exec_module

            def execute_and_guard(module):
                execute(module)
                GUARDS[name](module)

            spec.loader.exec_module = execute_and_guard
        return spec


def install():
    """Guard this process."""
    sys.addaudithook(audit)
    sys.meta_path.insert(0, GuardOnImport)
    for name, guard in GUARDS.items():
        if name in sys.modules:
            guard(sys.modules[name])


def is_installer(command):
    """Return whether a Python command line runs pip or uv, which must reach a package index."""
    program = command[2:3] if command[1:2] == ["-m"] else command[1:2]
    return any(os.path.basename(word) in ("pip", "pip3", "uv") for word in program)


def install_in_child():
    """Guard a child process, unless it is an installer or was started by one."""
    if is_installer(sys.orig_argv):
        os.environ.pop(REPORT_VARIABLE, None)
    if REPORT_VARIABLE in os.environ:
        install()
