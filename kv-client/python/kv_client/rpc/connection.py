"""A connection: acknowledgements and loss (section 5), messages (6), the caller's side of calls (7), its end (11)."""

from __future__ import annotations

import asyncio
import functools
import os
from collections import deque
from typing import Any, Callable, Deque, Iterable, Mapping, NamedTuple, Optional, Protocol, Tuple, cast

from . import call_tag, cbor
from .datagram_size import DatagramSize
from .errors import Code, Outcome, RpcError, read_answer
from .messages import PART_SIZE, Incoming, Outgoing
from .packets import Packets
from .params import Params
from .paths import Address as Address
from .paths import Paths
from .restores import RestoreWatch
from .wire import (
    ACKNOWLEDGED_SIZE,
    IDEMPOTENT,
    LANE,
    META,
    NORMAL_LANE,
    OF_RESPONSE,
    SETUP_SIZE,
    SHORT_HEADER,
    TAG,
    Ack,
    Cancel,
    Close,
    Drain,
    Frame,
    Grant,
    Malformed,
    MaxData,
    Part,
    PathChallenge,
    PathResponse,
    Ping,
    Req,
    Resp,
    Seen,
    full_number,
    read_frames,
    write_frame,
)

ROOM = SETUP_SIZE - SHORT_HEADER - TAG  # for frames in a packet that every path carries
ROOM_OF_A_PART = 1150
HEAD_MAX = 36  # bytes of REQ and RESP before the body
MAX_DATA = 16 << 20
KEEP_ALIVE = 3.0
SILENT_PROBES_MAX = 4  # probe timeouts in a row before large datagrams are given up; a busy node causes a few
WINDOW_MAX = 128.0  # packets of SETUP_SIZE on the way: what the buffer of a socket holds by default


@functools.lru_cache(maxsize=256)
def method_id(name: str) -> int:
    """Section 8."""
    number = 0x811C9DC5
    for byte in name.encode():
        number = (number ^ byte) * 0x01000193 & 0xFFFFFFFF
    return number & 0x3FFFFFFF


class Answer(NamedTuple):
    """What RESP brought."""

    status: int
    flags: int
    body: bytes


class OpenCall:
    """Its timeout begins anew with each progress of a large message, so that a slow link can carry any size."""

    def __init__(self, answer: asyncio.Future[Answer], timeout: float, now: float) -> None:
        self.answer, self.timeout, self.deadline, self.sent = answer, timeout, now + timeout, False
        self.timer: Optional[asyncio.TimerHandle] = None

    def on_progress(self, time: float) -> None:
        self.deadline = max(self.deadline, time + self.timeout)


class SentPacket(NamedTuple):
    time: float
    frames: list[Frame]
    phase: int
    size: int

    def weight(self) -> int:
        """Its share of the congestion window."""
        return max(1, self.size // SETUP_SIZE)


class Ranges:
    """Numbers of received packets. Those below `floor` count as received."""

    def __init__(self) -> None:
        self.ranges: list[Tuple[int, int]] = []  # (lowest, highest), descending
        self.floor = 0

    def largest(self) -> int:
        return self.ranges[0][1] if self.ranges else -1

    def __contains__(self, number: int) -> bool:
        if number > self.largest():
            return number < self.floor
        return number < self.floor or any(low <= number <= high for low, high in self.ranges)

    def add(self, number: int) -> None:
        if self.ranges and number == self.ranges[0][1] + 1:
            self.ranges[0] = self.ranges[0][0], number
            return
        merged: list[Tuple[int, int]] = []
        for low, high in sorted(self.ranges + [(number, number)], reverse=True):
            if merged and high + 1 >= merged[-1][0]:
                low, high = low, merged.pop()[1]
            merged.append((low, high))
        self.ranges = merged
        if len(merged) > 64:
            self.forget_below(merged[-1][1] + 1)

    def forget_below(self, number: int) -> None:
        self.floor = max(self.floor, number)
        self.ranges = [known for known in self.ranges if known[1] >= self.floor]


class Owner(Protocol):
    """The peer to which a connection belongs."""

    params: Params
    rotate_after: int  # packets
    paths: Optional[Paths]

    def transmit(self, datagram: bytes, address: Address) -> None: ...

    def forget(self, connection: Connection) -> None: ...


class Connection:
    """`local` and `remote` are the ids that this side and the other one chose. Requests of the other side are answered
    METHOD_NOT_FOUND."""

    def __init__(
        self,
        peer: Owner,
        address: Address,
        local: int,
        remote: int,
        packets: Packets,
        theirs: Params,
        initiator: bool = True,
    ) -> None:
        self.peer, self.address, self.local, self.remote, self.packets = peer, address, local, remote, packets
        self.initiator, self.theirs = initiator, theirs
        self.loop = asyncio.get_running_loop()
        self.connected = False
        self.ended: Optional[RpcError] = None
        self.last_word: Optional[Close] = None
        self.last_words = 9  # times that CLOSE is said again
        self.idle_timeout = max(100, min(theirs.idle_timeout_ms, peer.params.idle_timeout_ms)) / 1000
        # Packets.
        self.next_number, self.largest_acked = 0, -1
        self.sent: dict[int, SentPacket] = {}  # not acknowledged, ascending
        self.in_flight = 0  # their weight
        self.size = DatagramSize(theirs.datagram_size_max)
        self.received, self.unanswered, self.largest_at = Ranges(), 0, 0.0
        self.ack_at: Optional[float] = None
        self.srtt, self.rttvar, self.latest = 0.010, 0.005, 0.010
        self.rtt_min: Optional[float] = None
        self.window, self.threshold, self.recovery = 32.0, float(1 << 30), -1
        self.expiries, self.probes, self.last_sent = 0, 0, 0.0
        self.phase_started, self.phase_acked = 0, False
        self.heard = self.expecting_since = self.pinged = self.loop.time()
        self.restores = RestoreWatch(packets.encrypted)
        self.challenge: Optional[Tuple[Address, int]] = None
        # Frames to send.
        self.control: Deque[Frame] = deque()
        self.small: Deque[Frame] = deque()
        self.large: dict[int, Outgoing] = {}
        self.given_up: dict[int, Outgoing] = {}  # they hold their share of the window until CANCEL is acknowledged
        self.max_data, self.peer_drains = 0, False
        # Calls.
        self.next_call, self.open, self.sent_floor = 0 if initiator else 1, cast("dict[int, OpenCall]", {}), 0
        self.incoming: dict[int, Incoming] = {}
        self.progress: dict[int, float] = {}  # when the large messages of open calls last advanced
        self.last_progress = -1, 0.0  # the latest such call and time, even if it has ended
        self.timer: Optional[asyncio.TimerHandle] = None
        self.timer_at = 0.0
        self.is_flush_due = False

    def on_connected(self) -> None:
        self.connected = True
        self.control.append(MaxData(MAX_DATA))
        self.loop.call_soon(self.flush)

    # --- our calls ---------------------------------------------------------------------------------------------------

    async def call(
        self,
        name: str,
        argument: Any = None,
        timeout: float = 5.0,
        idempotent: bool = False,
        meta: Optional[Mapping[int, Any]] = None,
    ) -> Any:
        """The result of a method that takes one argument or none. Raises MethodError or RpcError."""
        flags = NORMAL_LANE | META | (IDEMPOTENT if idempotent else 0)
        tag, message = call_tag.tagged(meta or {}, cbor.write(argument))
        answer = await self.exchange(method_id(name), flags, message, timeout)
        repeated, body = call_tag.split(answer.body) if answer.flags & META else (None, answer.body)
        if repeated not in (None, tag):
            # A call number is executed at most once, and this one went to the other request.
            why = "a copy of this process uses the connection"
            self.end(why)
            raise RpcError(Code.CONNECTION_LOST, Outcome.NOT_EXECUTED, why)
        try:
            return read_answer(answer.status, body)
        except RpcError as error:
            if error.code == Code.METHOD_NOT_FOUND:
                error.message = f"{error.message} (`{name}`)".lstrip()  # The peer knows only its id.
            raise

    async def exchange(self, method: int, flags: int, message: bytes, timeout: float) -> Answer:
        """Sends a request, and waits for its answer. Raises RpcError."""
        if not self.expects() and self.loop.time() >= self._silence_at():
            self.end("idle")  # The process was frozen, and its timer has not fired yet.
        if self.ended:
            raise RpcError(self.ended.code, Outcome.NOT_EXECUTED, self.ended.message)
        if self.peer_drains:
            raise RpcError(Code.DRAINING, Outcome.NOT_EXECUTED)
        if len(message) > self.theirs.message_size_max:
            raise RpcError(Code.TOO_LARGE, Outcome.NOT_EXECUTED)
        if len(self.open) >= self.theirs.calls_max:
            raise RpcError(Code.SERVER_BUSY, Outcome.NOT_EXECUTED)
        number, self.next_call = self.next_call, self.next_call + 2
        self.expect()
        call = self.open[number] = OpenCall(self.loop.create_future(), timeout, self.loop.time())
        call.timer = self.loop.call_at(call.deadline, self._on_deadline, number, call.deadline)
        if len(message) + HEAD_MAX <= ROOM:
            self.small.append(Req(number, method, flags, 0, 0, message))
        else:
            self.large[number] = Outgoing(number, flags, (method, 0, 0), message)
        if len(self.open) == 1:
            self.flush()
        else:
            self._flush_soon()
        try:
            return await call.answer
        finally:
            call.timer.cancel()
            if number in self.open:
                self._give_up(number, Code.CANCELLED)

    def _on_deadline(self, number: int, deadline: float) -> None:
        call = self.open.get(number)
        if not call:
            return
        # A call may wait behind the transfers of earlier calls. Later ones do not count, or it might never end.
        for other, time in (*self.progress.items(), self.last_progress):
            if 0 <= other < number:
                call.on_progress(time)
        if call.deadline > deadline:
            call.timer = self.loop.call_at(call.deadline, self._on_deadline, number, call.deadline)
        else:
            self._give_up(number, Code.TIMEOUT)

    def _on_progress(self, number: int) -> None:
        """Notes that bytes of a large message have arrived, at either side."""
        if call := self.open.get(number):
            call.on_progress(self.heard)
            self.progress[number] = self.heard
            self.last_progress = number, self.heard

    def _give_up(self, number: int, code: Code) -> None:
        """Ends a call that is still open."""
        large, call = self.large.get(number), self._end_call(number)
        if not call:
            return
        if call.sent:
            if large and large.started:
                self.given_up[number] = large
            self.control.append(Cancel(number, code))
            self.flush()
        if not call.answer.done():
            call.answer.set_exception(RpcError(code, Outcome.UNKNOWN if call.sent else Outcome.NOT_EXECUTED))

    def _end_call(self, number: int) -> Optional[OpenCall]:
        self.large.pop(number, None)
        self.progress.pop(number, None)
        self.drop_incoming(number)
        return self.open.pop(number, None)

    def drop_incoming(self, number: int) -> None:
        self.incoming.pop(number, None)

    def _response(self, number: int, status: int, flags: int, body: bytes) -> None:
        call = self._end_call(number)
        if call and not call.answer.done():
            call.answer.set_result(Answer(status, flags, body))

    # --- their calls -------------------------------------------------------------------------------------------------

    def on_request(self, number: int, method: int, flags: int, left_us: int, body: bytes) -> None:
        self.small.append(Resp(number, 16 + Code.METHOD_NOT_FOUND, flags & LANE, b""))

    def is_new(self, part: Part) -> bool:
        """Whether a large message begins here that is wanted."""
        return bool(part.flags & OF_RESPONSE) and part.call in self.open

    def matters(self, frame: Frame) -> bool:
        """Whether a frame that waits, or was lost, is still to be sent."""
        return not isinstance(frame, Req) or frame.call in self.open

    # --- sending -----------------------------------------------------------------------------------------------------

    def send_message(self, small: Frame, large: Outgoing) -> None:
        """In one frame if it fits into a packet, else in parts."""
        if len(large.body) + HEAD_MAX <= ROOM:
            self.small.append(small)
        elif large.call not in self.large:
            self.large[large.call] = large
        self.flush()

    def _flush_soon(self) -> None:
        """Lets the requests and acknowledgements of one turn of the loop share packets."""
        if not self.is_flush_due:
            self.is_flush_due = True
            self.loop.call_soon(self._flush_due)

    def _flush_due(self) -> None:
        self.is_flush_due = False
        self.flush()

    def flush(self) -> None:
        """Sends what may be sent now."""
        if self.end_if_restored() or self.ended or not self.connected:
            return
        if self.large and (size := self.size.next_probe()):
            self.send_packet([Ping()], write_frame(Ping()).ljust(size - SHORT_HEADER - TAG, b"\0"))
        while not self.ended and (self.probes or self.in_flight < self.window):
            frames, data = self._next_frames()
            if not frames and self.probes:
                frames, data = [Ping()], write_frame(Ping())
            if not frames:
                break
            self.probes = max(0, self.probes - 1)
            self.send_packet(frames, data)
        if self.ack_at is not None and (self.unanswered >= 2 or self.ack_at <= self.loop.time()):
            self.send_packet([], b"")
        self._arm()

    def _next_frames(self) -> Tuple[list[Frame], bytes]:
        """What goes into the next packet, also as bytes."""
        frames: list[Frame] = []
        data = b""
        for queue in (self.control, self.small):
            while queue:
                frame = self._with_times(queue[0])
                if self.matters(frame):
                    written = write_frame(frame)
                    if len(data) + len(written) > ROOM:
                        return frames, data
                    frames.append(frame)
                    data += written
                queue.popleft()
        part = self._next_part() if self.large and len(data) + ROOM_OF_A_PART <= ROOM else None
        if part:
            frames.append(self._with_times(part))
            data += write_frame(frames[-1])
        floor = next(iter(self.open), self.next_call)
        if frames and floor > self.sent_floor and len(data) + 9 <= ROOM + self.size.current - SETUP_SIZE:
            self.sent_floor = floor
            frames.append(Seen(floor))
            data += write_frame(frames[-1])
        return frames, data

    def _next_part(self) -> Optional[Part]:
        """Each message in turn."""
        for message in list(self.large.values()):
            if not message.started:
                others = [*self.large.values(), *self.given_up.values()]
                started = [len(other.body) for other in others if other.started and other.lane == message.lane]
                message.started = not started or sum(started) + len(message.body) <= self.max_data
            part = message.next_part(PART_SIZE + self.size.current - SETUP_SIZE) if message.started else None
            if part:
                self.large[message.call] = self.large.pop(message.call)
                return part
        return None

    def _with_times(self, frame: Frame) -> Frame:
        """Writes the times of a request anew."""
        if isinstance(frame, Req):
            left_us, sent_us = self._times_of(frame.call)
            return Req(frame.call, frame.method, frame.flags, left_us, sent_us, frame.body)
        if isinstance(frame, Part) and frame.head and not frame.flags & OF_RESPONSE:
            return frame._replace(head=(frame.head[0], *self._times_of(frame.call)))
        return frame

    def _times_of(self, number: int) -> Tuple[int, int]:
        now, call = self.loop.time(), self.open.get(number)
        return max(0, int((call.deadline - now) * 1e6)) if call else 0, int(now * 1e6)

    def send_packet(self, frames: list[Frame], data: bytes) -> None:
        """Sends `frames`, which are `data`, and an acknowledgement if there is room for it."""
        if self.end_if_restored():
            return
        now = self.loop.time()
        for frame in frames:
            if isinstance(frame, (Req, Part)) and frame.call in self.open:
                self.open[frame.call].sent = True
        if self.received.ranges:
            ack = Ack(tuple(self.received.ranges[:32]), max(0, int((now - self.largest_at) * 1e6)))
            written = write_frame(ack)
            if len(data) + len(written) <= ROOM:
                data, self.unanswered, self.ack_at = written + data, 0, None
                frames = [ack, *frames]
        number, self.next_number = self.next_number, self.next_number + 1
        if wants_acknowledgement(frames):
            data = data.ljust(ACKNOWLEDGED_SIZE - SHORT_HEADER - TAG, b"\0")
            self.expect()
            if self.peer.paths:
                self.peer.paths.expect(self.address)
                # Not at the probe timeout itself, which each further request postpones.
                if self.expiries:
                    self.peer.paths.on_overdue(self.address, self.probe_timeout())
            packet = SentPacket(now, frames, self.packets.phase, SHORT_HEADER + len(data) + TAG)
            self.sent[number], self.last_sent = packet, now
            self.in_flight += packet.weight()
        if self.phase_acked and number - self.phase_started >= self.peer.rotate_after:
            self.packets.rotate()
            self.phase_started, self.phase_acked = number, False
        self.peer.transmit(self.packets.seal(self.remote, number, data), self.address)

    # --- receiving ---------------------------------------------------------------------------------------------------

    def receive(self, datagram: bytes, address: Address) -> None:
        number = full_number(int.from_bytes(datagram[9:13], "big"), self.received.largest() + 1)
        if number in self.received:
            return
        phase = self.packets.received_phase
        data = self.packets.open(datagram, number)
        if data is None:
            return
        if self.ended:
            self._close_again()
            return
        if self.packets.received_phase != phase:
            now_on = self.packets.received_phase
            self.loop.call_later(3 * self.probe_timeout(), self.packets.forget_before, now_on)
        self.heard = self.loop.time()
        self.size.on_received(len(datagram))
        if not self.connected:
            self.on_connected()
        try:
            frames = read_frames(data)
            if self.has_room(frames):
                if number > self.received.largest() and address != self.address:
                    self._challenge(address)
                self._acknowledge_later(number, frames)
                for frame in frames:
                    self.on_frame(frame, address)
                    if self.ended:
                        return
        except Malformed as violation:
            self.close(2, str(violation))
        # Reading needs no nonce. So after a pause, the connection ends only once the waiting answers are read.
        self._flush_soon()

    def has_room(self, frames: list[Frame]) -> bool:
        """Whether there is memory for what a packet brings; if not it counts as lost."""
        return True

    def _acknowledge_later(self, number: int, frames: list[Frame]) -> None:
        in_order = number == self.received.largest() + 1
        if number > self.received.largest():
            self.largest_at = self.heard
        self.received.add(number)
        if wants_acknowledgement(frames):
            self.unanswered += 1 if in_order else 2
            if self.ack_at is None:
                self.ack_at = self.heard + self.peer.params.ack_delay_max_us / 1e6

    def on_frame(self, frame: Frame, address: Address) -> None:
        handler: Optional[Callable[[Any], None]] = getattr(self, "_on_" + type(frame).__name__.lower(), None)
        if handler:
            handler(frame)
        elif isinstance(frame, PathChallenge):
            self._send_to(PathResponse(frame.data), address)
        elif isinstance(frame, PathResponse) and self.challenge == (address, frame.data):
            self.address, self.challenge = address, None
            self.size.fall_back()
            self.window, self.srtt, self.rttvar, self.rtt_min = 32.0, 0.010, 0.005, None

    def _on_req(self, frame: Req) -> None:
        self.check_theirs(frame.call)
        self.on_request(frame.call, frame.method, frame.flags, frame.left_us, frame.body)

    def _on_resp(self, frame: Resp) -> None:
        self._check_ours(frame.call)
        self._response(frame.call, frame.status, frame.flags, frame.body)

    def _on_part(self, part: Part) -> None:
        is_response = part.flags & OF_RESPONSE
        (self._check_ours if is_response else self.check_theirs)(part.call)
        if part.total > self.peer.params.message_size_max:
            raise Malformed("a message above the limit")
        message = self.incoming.get(part.call)
        if not message:
            if not self.is_new(part):
                return
            message = self.incoming[part.call] = Incoming(part)
            in_lane = [other.total for other in self.incoming.values() if other.lane == message.lane]
            if len(in_lane) > 1 and sum(in_lane) > MAX_DATA:
                raise Malformed("messages above the window")
        missing = message.holes
        is_complete = message.add(part)
        if message.holes != missing:
            self._on_progress(part.call)
        if is_complete:
            self.drop_incoming(part.call)
            body = bytes(message.body)
            if is_response:
                self._response(part.call, message.head[0], message.flags, body)
            else:
                self.on_request(part.call, message.head[0], message.flags, message.head[1], body)

    def _on_maxdata(self, frame: MaxData) -> None:
        self.max_data = max(self.max_data, frame.bytes)

    def _on_grant(self, frame: Grant) -> None:
        if frame.call in self.large:
            self.large[frame.call].granted(frame.upto)

    def _on_drain(self, _: Drain) -> None:
        self.peer_drains = True

    def _on_close(self, frame: Close) -> None:
        self.end(f"closed with {frame.code} {frame.reason.decode(errors='replace')}")

    def _challenge(self, address: Address) -> None:
        """Asks with every packet from there until it answers; never sends more bytes than came."""
        if not self.challenge or self.challenge[0] != address:
            self.challenge = address, int.from_bytes(os.urandom(8), "big")
        self._send_to(PathChallenge(self.challenge[1]), address)

    def _send_to(self, frame: Frame, address: Address) -> None:
        known, self.address = self.address, address
        self.send_packet([frame], write_frame(frame))
        self.address = known

    def _check_ours(self, number: int) -> None:
        if number % 2 != self.next_call % 2 or number >= self.next_call:
            raise Malformed("an answer to a call that never was")

    def check_theirs(self, number: int) -> None:
        if number % 2 == self.next_call % 2:
            raise Malformed("a request with a number of ours")

    # --- acknowledgements and loss -----------------------------------------------------------------------------------

    def _on_ack(self, ack: Ack) -> None:
        largest, now = ack.ranges[0][1], self.loop.time()
        if largest >= self.next_number:
            raise Malformed("an acknowledgement of what was never sent")
        lowest = next(iter(self.sent), largest + 1)
        covered = (range(max(low, lowest), high + 1) for low, high in ack.ranges)
        newly = [number for numbers in covered for number in numbers if number in self.sent]
        if largest in newly:
            self._measure(now - self.sent[largest].time, min(ack.delay_us / 1e6, self._their_delay()))
        self.largest_acked = max(self.largest_acked, largest)
        weight = 0
        for number in newly:
            packet = self.sent.pop(number)
            weight += packet.weight()
            self.size.on_acknowledged(packet.size)
            self.phase_acked |= packet.phase == self.packets.phase
            for frame in packet.frames:
                self._on_acknowledged(frame)
        if newly:
            self.in_flight -= weight
            self.expiries = 0
            self._on_answered()
            growth = weight if self.window < self.threshold else weight / self.window
            self.window = min(WINDOW_MAX, self.window + growth)
        self._detect_loss(now)

    def _on_answered(self) -> None:
        """Only an acknowledgement ends a silence: a path can break in one direction."""
        if self.peer.paths:
            self.peer.paths.on_heard(self.address)
            if self.sent:
                self.peer.paths.expect(self.address)

    def _on_acknowledged(self, frame: Frame) -> None:
        if isinstance(frame, Ack):
            self.received.forget_below(frame.ranges[0][0])
        elif isinstance(frame, Cancel):
            self.given_up.pop(frame.call, None)
        elif isinstance(frame, Part) and frame.call in self.large:
            self._on_progress(frame.call)
            if self.large[frame.call].acknowledged(frame.offset):
                del self.large[frame.call]

    def _measure(self, rtt: float, delay: float) -> None:
        if self.rtt_min is None:
            self.rtt_min = self.latest = self.srtt = rtt
            self.rttvar = rtt / 2
            return
        self.rtt_min = min(self.rtt_min, rtt)
        self.latest = rtt - delay if rtt - delay >= self.rtt_min else rtt
        self.rttvar += (abs(self.srtt - self.latest) - self.rttvar) / 4
        self.srtt += (self.latest - self.srtt) / 8

    def _their_delay(self) -> float:
        return min(self.theirs.ack_delay_max_us, 25_000) / 1e6

    def probe_timeout(self) -> float:
        return self.srtt + max(4 * self.rttvar, 0.001) + self._their_delay()

    def _probe_at(self) -> float:
        timeout: float = self.probe_timeout() * 2**self.expiries
        return self.last_sent + min(1.0, timeout)

    def _loss_delay(self) -> float:
        return max(9 / 8 * max(self.srtt, self.latest), 0.001)

    def _detect_loss(self, now: float) -> None:
        lost, delay = [], self._loss_delay()
        for number, packet in self.sent.items():
            if number >= self.largest_acked or number > self.largest_acked - 3 and packet.time + delay > now:
                break  # the later ones were sent later
            lost.append(number)
        # Once per round trip. The loss of a probe for a larger size is no sign of congestion.
        if any(number > self.recovery and self.sent[number].size <= self.size.current for number in lost):
            self.recovery = self.next_number
            self.window = self.threshold = max(4.0, self.window / 2)
        self._send_again(lost)

    def _send_again(self, numbers: Iterable[int]) -> None:
        for number in numbers:
            packet = self.sent.pop(number)
            self.in_flight -= packet.weight()
            self.size.on_lost(packet.size)
            for frame in packet.frames:
                if isinstance(frame, Part):
                    if frame.call in self.large:
                        self.large[frame.call].lost(frame.offset)
                elif isinstance(frame, (Req, Resp)):
                    self.small.append(frame)
                elif isinstance(frame, (Cancel, MaxData, Drain, Grant)):
                    self.control.append(frame)

    def _arm(self) -> None:
        """A timer that fires too early does no harm, and is cheaper than a new one for each packet."""
        times = [self._silence_at(), self.restores.next_look()]
        if self.ack_at is not None:
            times.append(self.ack_at)
        if self.sent:
            times.append(self._probe_at())
            oldest = next(iter(self.sent))
            if oldest < self.largest_acked:
                times.append(self.sent[oldest].time + self._loss_delay())
        due = max(min(times), self.loop.time() + 0.0005)
        if self.timer:
            if self.timer_at <= due:
                return
            self.timer.cancel()
        self.timer, self.timer_at = self.loop.call_at(due, self._on_timer), due

    def _on_timer(self) -> None:
        self.timer = None
        now = self.loop.time()
        self._detect_loss(now)
        if self.sent and now >= self._probe_at():
            self.expiries, self.probes = min(self.expiries + 1, 10), 2
            if self.expiries >= SILENT_PROBES_MAX and any(it.size > SETUP_SIZE for it in self.sent.values()):
                self.size.fall_back()
            self._send_again(list(self.sent)[:2])
        if now >= self._silence_at():
            self._on_silence(now)
        self.flush()

    # --- the end -----------------------------------------------------------------------------------------------------

    def expects(self) -> bool:
        """Whether something must still come: silence is suspicious then."""
        return bool(self.open or self.sent)

    def expect(self) -> None:
        """Is called before something is expected: silence counts from here at the earliest."""
        if not self.expects():
            self.expecting_since = self.loop.time()

    def _silent_since(self) -> float:
        return max(self.heard, self.expecting_since)

    def _silence_at(self) -> float:
        """When to act if nothing is heard."""
        since = self._silent_since()
        if self.expects():
            return min(max(since, self.pinged) + KEEP_ALIVE, since + self.idle_timeout)
        return since + self.idle_timeout * (1 if self.initiator else 3)

    def _on_silence(self, now: float) -> None:
        if not self.expects():
            if self.initiator:
                self.close(1, "idle")
            else:
                self.end("idle")
        elif now - self._silent_since() >= self.idle_timeout:
            self.end("silence")
        else:
            self.ping()

    def ping(self) -> None:
        """Asks for a sign of life: any packet sets `heard`."""
        self.pinged = self.loop.time()
        self.control.append(Ping())
        self.flush()

    def close(self, code: int = 0, reason: str = "") -> None:
        if not self.ended:
            self.last_word = Close(code, reason.encode())
            self.send_packet([self.last_word], write_frame(self.last_word))
            self.end(f"closed: {reason}")

    def end_if_restored(self) -> bool:
        """Ends the connection if this process may be a copy. Returns whether it must send nothing, not even CLOSE."""
        is_restored = self.restores.is_restored()
        if is_restored:
            self.end("this process was paused or copied")
        return is_restored

    def _close_again(self) -> None:
        if self.last_word and self.last_words:
            self.last_words -= 1
            self.send_packet([self.last_word], write_frame(self.last_word))

    def on_reset(self) -> None:
        """Section 2.2: with encryption any holder of the key can cause one; only a peer that is gone stays silent."""
        if self.ended:
            return
        if not self.packets.encrypted:
            self.end_restarted()
            return
        self.ping()
        self.loop.call_later(3 * self.probe_timeout(), self._end_if_silent_since, self.heard)

    def _end_if_silent_since(self, heard: float) -> None:
        if self.heard == heard:
            self.end_restarted()

    def end_restarted(self) -> None:
        self.end("the peer was restarted")

    def end(self, why: str) -> None:
        if self.ended:
            return
        self.ended = RpcError(Code.CONNECTION_LOST, Outcome.UNKNOWN, why)
        if self.timer:
            self.timer.cancel()
        for call in self.open.values():
            outcome = Outcome.UNKNOWN if call.sent else Outcome.NOT_EXECUTED
            if not call.answer.done():
                call.answer.set_exception(RpcError(Code.CONNECTION_LOST, outcome, why))
        self.open.clear()
        self.progress.clear()
        self.loop.call_later(min(3.0, 3 * self.probe_timeout()), self.peer.forget, self)


def wants_acknowledgement(frames: list[Frame]) -> bool:
    return any(not isinstance(frame, (Ack, Close)) for frame in frames)
