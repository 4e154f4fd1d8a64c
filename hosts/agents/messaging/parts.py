"""The agent components on which messaging, migration and the API are built."""

from typing import Protocol

from quorate.core.group.agent_commands import Bindings
from quorate.hosts.agents.activation.activations import Activations
from quorate.hosts.agents.directory.directory import Directory
from quorate.hosts.agents.directory.host_lease import HostLease
from quorate.hosts.agents.directory.hosts import AgentHosts
from quorate.hosts.agents.messaging.dead_letters import DeadLetters
from quorate.hosts.agents.messaging.envelope_batcher import EnvelopeBatcher
from quorate.hosts.agents.model.classes import Classes
from quorate.hosts.agents.state.states import AgentStates


class AgentParts(Protocol):
    """The lower layer of `AgentComponents`."""

    classes: Classes
    bindings: Bindings
    hosts: AgentHosts
    directory: Directory
    lease: HostLease
    states: AgentStates
    dead_letters: DeadLetters
    activations: Activations
    envelopes: EnvelopeBatcher
