"""A connection that also serves: the callee's side of calls (section 7), memory for large messages (6), metadata and
compression (9.5, 9.6), services and streams (10.2)."""

import asyncio
import os
from collections import Counter

from kv_client.rpc import connection
from kv_client.rpc.connection import method_id
from kv_client.rpc.errors import Code, Outcome, RpcError, read_answer
from kv_client.rpc.messages import Outgoing
from kv_client.rpc.wire import (
    COMPRESSED, IDEMPOTENT, LANE, META, NORMAL_LANE, OF_RESPONSE, Drain, Grant, Part, Resp,
)

from . import bodies, envelope
from .bodies import SERVED, Context
from .envelope import Meta
from .handles import Handles

STORED_ANSWERS = 4 << 20


def kinds(frame):
    """What a frame counts as."""
    flags = getattr(frame, "flags", 0)
    names = (type(frame).__name__, flags & META and "META", flags & COMPRESSED and "COMPRESSED")
    return [name for name in names if name]


class Connection(connection.Connection):
    def __init__(self, *arguments, **settings):
        super().__init__(*arguments, **settings)
        # `taken` holds the stored answer, or None while the call runs and when there is none.
        self.taken, self.running, self.cancelled, self.floor, self.stored = {}, {}, set(), 0, 0
        self.room, self.held = {}, {}  # sizes of large messages: with memory (begun or granted), without
        self.handles = Handles(self)
        self.third = None  # the task that repeats message 3
        self.came, self.went = Counter(), Counter()  # frames by `kinds`
        self.answers = Counter()  # RESP frames by call, with repeats

    def on_connected(self):
        super().on_connected()
        self.peer.on_connected(self)

    def receive(self, datagram, address):
        before = self.heard
        super().receive(datagram, address)
        if self.third and self.heard != before:
            self.third.cancel()

    def on_frame(self, frame, address):
        self.came.update(kinds(frame))
        if isinstance(frame, Resp):
            self.answers[frame.call] += 1
        super().on_frame(frame, address)

    def send_packet(self, frames, data):
        for frame in frames:
            self.went.update(kinds(frame))
        super().send_packet(frames, data)

    # --- our calls ---------------------------------------------------------------------------------------------------

    async def call(self, name, *arguments, timeout=5.0, idempotent=False, lane=NORMAL_LANE, compress=False,
                   meta=Meta(), returns=None, handles=None):
        """`returns`: what the handle in the answer stands for here (`Remote`, `Producer` or `Consumer`). `handles`: what
        the handles of a body within the arguments stand for."""
        handles = [] if handles is None else handles
        body = bodies.write_arguments(arguments, handles)
        served = SERVED.get()
        if served:
            meta, timeout = self._onward(served, meta), min(timeout, served.deadline - self.loop.time())
        form, message = envelope.pack(meta, body, compress and self.theirs.features & 1)
        number, flags = self.next_call, form | lane | (IDEMPOTENT if idempotent else 0)
        self.handles.passed(number, False, handles)
        try:
            answer = await self.exchange(method_id(name), flags, message, timeout)
            value = read_answer(answer.status, self._unpack(answer))
        except RpcError as error:
            self.handles.take_back(number, handles, error)
            raise
        except asyncio.CancelledError:
            self.handles.take_back(number, handles, RpcError(Code.CANCELLED, Outcome.UNKNOWN))
            raise
        return self.handles.read_answer(number, returns, value) if returns else value

    def _unpack(self, answer):
        try:
            return envelope.unpack(answer.flags, answer.body, self.peer.params.message_size_max)[1]
        except Exception as error:
            raise RpcError(Code.CODEC, Outcome.EXECUTED, str(error)) from error

    @staticmethod
    def _onward(served, meta):
        """Section 9.5: a call that is made while a traced one is served."""
        trace, hops = served.trace_onward() or (None, ())
        if not trace:
            return meta
        if len(hops) > envelope.HOPS_MAX:
            raise RpcError(Code.BAD_REQUEST, Outcome.NOT_EXECUTED, "a call that runs in a circle")
        return meta._replace(trace=trace, span=int.from_bytes(os.urandom(8), "big"), hops=hops)

    # --- their calls -------------------------------------------------------------------------------------------------

    def on_request(self, number, method, flags, left_us, body):
        if number < self.floor or number in self.running:
            return
        if number in self.taken:
            if self.taken[number]:
                self.send_message(*self.taken[number])
            elif number not in self.cancelled:
                self._answer(number, flags & LANE, 16 + Code.UNKNOWN_OUTCOME, b"")
            return
        self.taken[number] = None
        if self.draining:
            self._answer(number, flags & LANE, 16 + Code.DRAINING, b"")
        elif left_us == 0:
            self._answer(number, flags & LANE, 16 + Code.TIMEOUT, b"")
        elif len(self.running) >= self.peer.params.calls_max:
            self._answer(number, flags & LANE, 16 + Code.SERVER_BUSY, b"")
        else:
            context = Context(self, number, method, Meta(), self.loop.time() + left_us / 1e6)
            self.running[number] = self.loop.create_task(self._serve(context, flags, body))

    async def _serve(self, context, flags, body):
        """Until its end or CANCEL; the deadline is left to the caller. What came compressed is answered so."""
        handler = self.handles.methods.get(context.method) or self.peer.methods.get(context.method)
        status, answer, handles = await bodies.dispatch(handler, context, flags, body)
        if self.running.pop(context.call, None):
            self.handles.passed(context.call, True, handles)
            form, answer = envelope.pack(Meta(), answer, flags & COMPRESSED and self.theirs.features & 1)
            self._answer(context.call, flags & LANE | form, status, answer)
            self.flush()

    def _answer(self, number, flags, status, body):
        answer = Resp(number, status, flags, body), Outgoing(number, flags | OF_RESPONSE, (status,), body)
        self.taken[number] = answer
        self.stored += len(body)
        for old in sorted(self.taken):
            if self.stored > STORED_ANSWERS and self.taken[old] and old != number and old not in self.large:
                self._forget_answer(old)
        self.send_message(*answer)

    def _forget_answer(self, number):
        answer = self.taken.get(number)
        self.stored -= len(answer[0].body) if answer else 0
        self.taken[number] = None

    draining = False

    def drain(self):
        """No new call of the peer is taken."""
        self.draining = True
        self.control.append(Drain(max(self.taken, default=self.floor), 0))
        self.flush()

    def _on_cancel(self, frame):
        self.check_theirs(frame.call)
        if frame.call >= self.floor:
            self._forget_answer(frame.call)
            self.cancelled.add(frame.call)
            self.drop_incoming(frame.call)
            self.large.pop(frame.call, None)
            task = self.running.pop(frame.call, None)
            if task:
                task.cancel()

    def _on_seen(self, frame):
        self.floor = max(self.floor, frame.floor)
        for call in [call for call in self.taken if call < self.floor]:
            self._forget_answer(call)
            del self.taken[call]
            self.large.pop(call, None)
        self.cancelled = {call for call in self.cancelled if call >= self.floor}

    def matters(self, frame):
        if isinstance(frame, Resp):
            return frame.call in self.taken
        return super().matters(frame)

    # --- memory for large messages -----------------------------------------------------------------------------------

    def is_new(self, part):
        if part.flags & OF_RESPONSE:
            return super().is_new(part)
        return part.call >= self.floor and part.call not in self.taken

    def has_room(self, frames):
        room = True
        for frame in frames:
            if not isinstance(frame, Part) or frame.call in self.incoming or frame.call in self.room:
                continue
            if self.is_new(frame) and (frame.call in self.held or not self._reserve(frame.call, frame.total)):
                room = False
                if frame.call not in self.held:
                    self.held[frame.call] = frame.total
                    self.control.append(Grant(frame.call, 0))
        return room

    def _reserve(self, call, size):
        if self.room and sum(self.room.values()) + size > self.peer.memory:
            return False
        self.room[call] = size
        return True

    def drop_incoming(self, number):
        """The shortest message that waits goes next."""
        super().drop_incoming(number)
        self.room.pop(number, None)
        self.held.pop(number, None)
        for call, size in sorted(self.held.items(), key=lambda it: it[1]):
            if self._reserve(call, size):
                self.control.append(Grant(call, self.held.pop(call)))

    # --- the end -----------------------------------------------------------------------------------------------------

    def expects(self):
        return super().expects() or self.handles.in_use()

    def end(self, why):
        if not self.ended:
            super().end(why)
            self.handles.lost(self.ended)
            for task in self.running.values():
                task.cancel()
            self.running.clear()
