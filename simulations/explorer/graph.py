"""
The state graph of a world (a small model cluster): its global states, and the steps between them.

A global state consists of the state of each member, and the set of all messages that were ever sent. Messages
are never consumed, so each one can arrive at any time, any number of times, or never, even after its sender
has crashed.

A search visits millions of states, so they must be small. Member states and messages are therefore interned
and referred to by number, and a set of messages is a bit mask. The same member state occurs in many global
states, so its steps are computed once and cached.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator
from dataclasses import fields, replace
from functools import partial
from random import Random
from typing import NamedTuple, TypeAlias

from ring.ring import Peer
from simulations.explorer.choices import Scene, choices
from simulations.explorer.member import Member, SentMessage, Step
from simulations.explorer.shell import Shell
from simulations.explorer.step_labels import arrival_label
from simulations.explorer.worlds import SETTLE, OperatorClaim, World
from weaveipam.core.protocol.messages.voting import AdmissionRequest
from weaveipam.core.rules import Rules

State: TypeAlias = tuple[tuple[int, ...], int]
"""A global state: the number of each member's state, and a bit mask of the messages that have been sent."""


class Move(NamedTuple):
    """An edge of the graph: the label of one member's step, and the global state after it."""

    label: str
    after: State
    arrival: bool
    """Whether the step is the arrival of a message."""


class _LocalStep(NamedTuple):
    """The effect of a step on one member: the number of its next state, and a mask of the messages sent."""

    label: str
    after: int
    messages: int
    arrival: bool


class Graph:
    """The lazily computed state graph of a world whose members follow the given rules."""

    def __init__(self, world: World, rules: Rules) -> None:
        self.world = world
        self._peers = world.peers
        self._rules = rules
        self._shells: dict[frozenset[Peer], Shell] = {}
        self._scenes: dict[tuple[int, int, int], Scene] = {}
        self.members: list[Member] = []
        """The interned member states, indexed by their number."""
        self.messages: list[SentMessage] = []
        """The interned messages, indexed by their bit position."""
        self._member_numbers: dict[Hashable, int] = {}
        self._message_numbers: dict[SentMessage, int] = {}
        self._inboxes = dict.fromkeys(self._peers, 0)
        """For each member, a bit mask of the messages that are addressed to it."""
        self._broadcast = 0
        """A bit mask of the messages that any member can receive."""
        self._admission_requests = dict.fromkeys(self._peers, 0)
        """For each member, a bit mask of its admission requests."""
        self._step_cache: dict[tuple[int, int, Scene], list[_LocalStep]] = {}
        self._spontaneous_cache: dict[tuple[int, Scene], list[_LocalStep]] = {}
        self._arrival_cache: dict[tuple[int, int, Shell], _LocalStep] = {}
        self.initial: State = (tuple(map(self._member_number, world.members())), 0)
        """The initial state, after the world's scripted steps."""
        for label in world.script:
            self.initial = (
                self.deliver_all(self.initial) if label == SETTLE else self.after_step(self.initial, label)
            )

    def moves(self, state: State) -> Iterator[Move]:
        """Yields all steps that change a state, in a fixed order."""
        members, sent = state
        scene = self._scene(state)
        for index, number in enumerate(members):
            if not self.members[number].is_running:
                continue
            pending = sent & (self._inboxes[self._peers[index]] | self._broadcast)
            for label, after, messages, arrival in self._local_steps(number, pending, scene):
                if after != number or messages | sent != sent:
                    yield Move(
                        label, ((*members[:index], after, *members[index + 1 :]), sent | messages), arrival
                    )

    def random_move(self, state: State, rng: Random, arrivals_share: float) -> Move | None:
        """
        Returns a random step that changes the state, or None if there is none.

        This is faster than choosing from `moves`, because it executes steps only until one has an effect.
        `arrivals_share` is the probability that message arrivals are tried before spontaneous steps.
        """
        members, sent = state
        scene = self._scene(state)
        shell = self._shell(scene)
        running = [(index, number) for index, number in enumerate(members) if self.members[number].is_running]
        arrivals: list[tuple[int, Callable[[], _LocalStep]]] = []
        spontaneous: list[tuple[int, Callable[[], _LocalStep]]] = []
        for index, number in running:
            pending = sent & (self._inboxes[self._peers[index]] | self._broadcast)
            arrivals += [(index, partial(self._arrival_step, number, bit, shell)) for bit in _bits(pending)]
            for label, step in choices(self.world, shell, self.members[number], scene):
                spontaneous.append((index, partial(self._run_step, number, label, step)))
        rng.shuffle(arrivals)
        rng.shuffle(spontaneous)
        ordered = [*arrivals, *spontaneous] if rng.random() < arrivals_share else [*spontaneous, *arrivals]
        for index, execute in ordered:
            label, after, messages, arrival = execute()
            if after != members[index] or messages | sent != sent:
                return Move(
                    label, ((*members[:index], after, *members[index + 1 :]), sent | messages), arrival
                )
        return None

    def after_step(self, state: State, label: str) -> State:
        """
        Returns the state after the first step whose label starts with `label`.

        Raises:
            LookupError: there is no such step.
        """
        for move in self.moves(state):
            if move.label.startswith(label):
                return move.after
        labels = "; ".join(move.label for move in self.moves(state))
        raise LookupError(f"no step begins with {label!r}; there are: {labels}")

    def deliver_all(self, state: State) -> State:
        """Delivers messages until none has any further effect, and returns the resulting state."""
        while True:
            move = next((move for move in self.moves(state) if move.arrival), None)
            if move is None:
                return state
            state = move.after

    def members_in(self, state: State) -> list[Member]:
        """Returns the state of each member in a global state."""
        return [self.members[number] for number in state[0]]

    def _scene(self, state: State) -> Scene:
        """Returns which members are running, admitted and known to operators in a global state."""
        running = admitted = visible = 0
        for index, number in enumerate(state[0]):
            member = self.members[number]
            known = member.acceptor.admitted or bool(state[1] & self._admission_requests[member.me])
            running |= member.alive << index
            admitted |= member.acceptor.admitted << index
            visible |= (member.alive and known) << index
        scene = self._scenes.get((running, admitted, visible))
        if scene is None:
            scene = Scene(*map(self._peers_in, (running, admitted, visible)))
            self._scenes[running, admitted, visible] = scene
        return scene

    def _local_steps(self, number: int, pending: int, scene: Scene) -> list[_LocalStep]:
        """Returns the steps of a member state that have an effect, given a mask of receivable messages."""
        key = (number, pending, scene)
        local_steps = self._step_cache.get(key)
        if local_steps is None:
            local_steps = [*self._spontaneous_steps(number, scene)]
            for bit in _bits(pending):
                local_step = self._arrival_step(number, bit, self._shell(scene))
                if local_step.after != number or local_step.messages:
                    local_steps.append(local_step)
            self._step_cache[key] = local_steps
        return local_steps

    def _arrival_step(self, number: int, message_number: int, shell: Shell) -> _LocalStep:
        key = (number, message_number, shell)
        local_step = self._arrival_cache.get(key)
        if local_step is None:
            member, message = self.members[number], self.messages[message_number]
            label = arrival_label(member.me, message)
            local_step = self._run_step(number, label, partial(shell.receive, member, message), arrival=True)
            self._arrival_cache[key] = local_step
        return local_step

    def _spontaneous_steps(self, number: int, scene: Scene) -> list[_LocalStep]:
        """Returns the steps that a member can take without receiving a message."""
        key = (number, scene)
        local_steps = self._spontaneous_cache.get(key)
        if local_steps is None:
            member = self.members[number]
            steps = choices(self.world, self._shell(scene), member, scene)
            results = [self._run_step(number, label, step) for label, step in steps]
            self._spontaneous_cache[key] = local_steps = [
                local_step for local_step in results if local_step.after != number or local_step.messages
            ]
        return local_steps

    def _run_step(
        self, number: int, label: str, step: Callable[[], Step | None], *, arrival: bool = False
    ) -> _LocalStep:
        """Executes a step and interns its results. A failed assertion is recorded in the member's state."""
        try:
            result = step()
        except AssertionError as error:
            result = replace(self.members[number], failed_assertion=str(error)), ()
        if result is None:
            return _LocalStep(label, number, 0, arrival)
        after, messages = result
        bits = 0
        for message in messages:
            bits |= 1 << self._message_number(message)
        return _LocalStep(label, self._member_number(after), bits, arrival)

    def _shell(self, scene: Scene) -> Shell:
        """
        Returns the `Shell` that executes steps in a scene.

        Reachability matters only in worlds where operators may remove a running member by mistake, so all
        other worlds share one shell.
        """
        reachable = scene.running if self.world.claim is OperatorClaim.WRONG else frozenset[Peer]()
        shell = self._shells.get(reachable)
        if shell is None:
            world = self.world
            shell = Shell(self._rules, reachable, world.leavers, world.names)
            self._shells[reachable] = shell
        return shell

    def _peers_in(self, bits: int) -> frozenset[Peer]:
        return frozenset(peer for index, peer in enumerate(self._peers) if bits >> index & 1)

    def _member_number(self, member: Member) -> int:
        """Interns a member state, and returns its number."""
        key = _key(member)
        number = self._member_numbers.setdefault(key, len(self.members))
        if number == len(self.members):
            self.members.append(member)
        return number

    def _message_number(self, message: SentMessage) -> int:
        """Interns a message, and returns its bit position."""
        number = self._message_numbers.setdefault(message, len(self.messages))
        if number == len(self.messages):
            self.messages.append(message)
            if message.to is None:
                self._broadcast |= 1 << number
            elif message.to in self._inboxes:
                self._inboxes[message.to] |= 1 << number
            if isinstance(message.content, AdmissionRequest):
                self._admission_requests[message.sender] |= 1 << number
        return number


def _bits(bits: int) -> Iterator[int]:
    """Yields the positions of the set bits, lowest first."""
    while bits:
        lowest = bits & -bits
        bits ^= lowest
        yield lowest.bit_length() - 1


def _key(member: Member) -> Member | tuple[object, ...]:
    """Returns a hashable key for a member state. Proposals contain dictionaries, so they are not hashable."""
    proposal = member.proposal
    if proposal is None:
        return member
    values = (getattr(proposal, field.name) for field in fields(proposal) if field.name != "known")
    parts = (frozenset(value.items()) if isinstance(value, dict) else value for value in values)
    known = frozenset((ring, tuple(runs)) for ring, runs in proposal.known.items())
    return replace(member, proposal=None), type(proposal), known, *parts
