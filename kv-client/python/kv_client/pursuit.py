"""One request, asked of one node after the other until an answer ends it or its time is over.

A node that is silent is left working while another one is asked beside it. Every request may be sent twice: reads
change nothing, writes carry (session, sequence). But a busy cluster has many waiting clients, and must not get more work
from them than they need. A request therefore stays with a node that can serve it.
"""

from __future__ import annotations

import asyncio
import random
from typing import Any, Callable, Mapping, Optional, TypeVar, Union

from . import increments
from .contract import UNKNOWN_KEY, Next, Refusal, refusal
from .nodes import DETOUR, Nodes, as_value, result_of, unwrap
from .rpc.connection import Address
from .rpc.errors import Code, MethodError, Outcome, RpcError

PATIENCE_FIRST = 0.1  # seconds that the first connection may take, twice as long for each further one
PATIENCE = 0.2  # the same for a connected one
PATIENCE_ALIVE = 1.0  # seconds that a node may take that gives signs of life, but reaches no quorum
ATTEMPTS_MAX = 4  # at the same time
ATTEMPT_TIME_MIN = 0.05  # seconds that must be left for another attempt: one that is cut off makes a write unknown
PAUSE_MIN, PAUSE_MAX = 0.01, 0.16  # seconds between refused attempts; an election takes a few times the longest
LATE = 0.02  # seconds by which a look may be late and still say something about the node
NAMES_PAUSE = 0.02  # seconds between looks at whether a name has an address by now
NEW_KEY_TIME = 1.0  # seconds in which a node may not know the new key of a user yet
FOLLOWERS_ASKED_MAX = 7  # attempts in a row that a standby may refuse: more than it has nodes
NEVER = float("inf")

# No other node can do more for these than one that reaches a quorum.
ENTERS_LOG = {"open_session", "write", "commit", *increments.METHODS, "resolve"}

FINAL = {
    Code.BAD_REQUEST,
    Code.METHOD_NOT_FOUND,
    Code.UNAUTHORIZED,
    Code.TOO_LARGE,
    Code.VERSION,
    Code.FORBIDDEN,
}
SILENCE = {Code.TIMEOUT, Code.CONNECTION_LOST}

T = TypeVar("T")


class Unanswered(Exception):
    """No answer can be had any more."""


class Tally:
    """The attempts of one request together: an attempt that may have been executed is not undone by later refusals."""

    def __init__(self, maybe_executed: bool = False) -> None:
        self.maybe_executed = maybe_executed
        self.refusal: Optional[Refusal] = None  # of a node, the last one
        self.failure: Optional[RpcError] = None  # the last one that is neither silence nor a refusal

    def is_final(self) -> bool:
        """Whether the same request would be refused again."""
        return bool(self.refusal and self.refusal.next == Next.STOP or self.failure and self.failure.code in FINAL)


class Attempt:
    def __init__(self, address: Address, answer: asyncio.Task[Any], now: float, patience: float) -> None:
        self.address, self.answer = address, answer
        self.begun = self.asked = now  # `asked`: for a sign of life
        self.look_at = now + patience
        self.was_late = False  # the look
        self.quorum: Optional[asyncio.Task[bool]] = None  # whether the node reaches one, while that is asked
        self.reaches_quorum, self.pause = False, PATIENCE  # the last answer, and the time until it is asked again


class Pursuit:
    """Asks a method of `kv` until an answer can be read. `argument` is made anew for each attempt."""

    def __init__(
        self,
        nodes: Nodes,
        method: str,
        argument: Callable[[], Any],
        deadline: float,
        tally: Tally,
        meta: Optional[Mapping[int, Any]] = None,
    ) -> None:
        self.meta = meta
        self.nodes, self.method, self.argument, self.deadline, self.tally = nodes, method, argument, deadline, tally
        self.loop = asyncio.get_running_loop()
        self.attempts: list[Attempt] = []
        self.woken: Optional[asyncio.Future[None]] = None  # `asyncio.wait` would cost several times as much
        self.next_at, self.pause = self.loop.time(), PAUSE_MIN  # when another node is asked
        self.time_min, self.patience_first = ATTEMPT_TIME_MIN, PATIENCE_FIRST
        self.is_first, self.is_stopped = True, False
        self.key_known_by = NEVER  # set by the first node that does not know the key
        self.follower_count = 0  # refusals by a standby since any other failure

    async def run(self, read: Callable[[Any], T]) -> T:
        """What `read` makes of the answer. Raises Unanswered; `tally` has all that was heard then."""
        try:
            while True:
                now = self.loop.time()
                may_begin = self._may_begin(now)
                if may_begin and self.next_at <= now:
                    self._begin(now)
                if not self.attempts and (not may_begin or self.next_at == NEVER):
                    raise Unanswered
                ended = await self._next_answer(self._wake_at() if self._may_begin(now) else NEVER)
                if ended:
                    try:
                        answer = unwrap(ended.answer.result())
                        self.nodes.heard(ended.address)
                        hinted = answer["a"] if self.method in increments.METHODS else answer
                        self.nodes.follow(hinted.get("l") if isinstance(hinted, dict) else None)
                        return read(answer)
                    except (MethodError, RpcError) as error:
                        self._take(ended, error)
                    except (AttributeError, IndexError, KeyError, TypeError, ValueError) as error:
                        self._take(ended, RpcError(Code.CODEC, Outcome.EXECUTED, repr(error)))
                elif self.next_at == NEVER and self.attempts and self._look_after(self.attempts[-1]):
                    self.next_at = self.loop.time()
        finally:
            for attempt in self.attempts:
                attempt.answer.cancel()

    def _may_begin(self, now: float) -> bool:
        if self.nodes.is_closed:
            return False
        has_time = now < self.deadline and (self.is_first or now + self.time_min <= self.deadline)
        return has_time and not self.is_stopped and len(self.attempts) < ATTEMPTS_MAX

    def _begin(self, now: float) -> None:
        address = self.nodes.choose([attempt.address for attempt in self.attempts])
        if address:
            patience = PATIENCE
            if not self.nodes.connection(address):
                patience, self.patience_first = self.patience_first, 2 * self.patience_first
            answer = self.loop.create_task(as_value(lambda: self._ask(address)))
            answer.add_done_callback(self._wake)
            self.attempts.append(Attempt(address, answer, now, patience))
            self.next_at, self.is_first = NEVER, False
        else:
            self.next_at = NEVER if self.attempts else min(self.deadline, now + NAMES_PAUSE)

    async def _ask(self, address: Address) -> Any:
        connection = self.nodes.connection(address)
        try:
            if not connection:
                left = self.deadline - self.loop.time()
                connection = await asyncio.wait_for(self.nodes.connect(address), left)
                if self.deadline - self.loop.time() < min(ATTEMPT_TIME_MIN, left / 2):
                    raise asyncio.TimeoutError
        except asyncio.TimeoutError:
            raise RpcError(Code.TIMEOUT, Outcome.NOT_EXECUTED, "no answer") from None
        except asyncio.CancelledError:
            if self.nodes.is_closed:
                raise RpcError(Code.CONNECTION_LOST, Outcome.NOT_EXECUTED, "the client was closed") from None
            raise
        except OSError as error:
            raise RpcError(Code.CONNECTION_LOST, Outcome.NOT_EXECUTED, str(error)) from error
        left = self.deadline - self.loop.time()
        return await connection.call("kv." + self.method, self.argument(), left, meta=self.meta)

    def _wake_at(self) -> float:
        return self.next_at if self.next_at != NEVER or not self.attempts else self.attempts[-1].look_at

    async def _next_answer(self, wake_at: float) -> Optional[Attempt]:
        """The next attempt that ended; `None` if none did by then."""
        timeout = None if wake_at == NEVER else max(0.0, wake_at - self.loop.time())
        if not self.attempts:
            await asyncio.sleep(timeout or 0)
            return None
        if not self._ended():
            self.woken = self.loop.create_future()
            timer = None if timeout is None else self.loop.call_later(timeout, self._wake)
            try:
                await self.woken
            finally:
                if timer:
                    timer.cancel()
        ended = self._ended()
        if ended:
            self.attempts.remove(ended)
        return ended

    def _ended(self) -> Optional[Attempt]:
        for attempt in self.attempts:
            if attempt.answer.done():
                return attempt
        return None

    def _wake(self, _: object = None) -> None:
        if self.woken and not self.woken.done():
            self.woken.set_result(None)

    def _take(self, attempt: Attempt, error: Union[MethodError, RpcError]) -> None:
        """Notes what a failed attempt says about the request and the node, and when to ask again."""
        address, now, wanted = attempt.address, self.loop.time(), None
        pause = self.pause * random.uniform(0.5, 1)
        self.pause = min(PAUSE_MAX, 2 * self.pause)
        refused = refusal(error.value) if isinstance(error, MethodError) else None
        self.follower_count = self.follower_count + 1 if refused and refused.is_from_follower() else 0
        if isinstance(error, MethodError):
            self.nodes.heard(address)
            if refused:
                then, self.tally.refusal = refused.next, refused
                if refused.reason == "stale" or refused.is_token_used():
                    # Every node would say so, and the others may stay silent until the deadline.
                    self.tally.maybe_executed |= bool(self.attempts)
                    raise Unanswered
                if refused.reason == "busy":
                    wanted = refused.fields["w"] / 1000
                elif refused.reason == "not_leader":
                    self.nodes.follow(refused.fields.get("l"))
                elif self.follower_count > FOLLOWERS_ASKED_MAX:
                    # The client knows only the standby. One that also knows a fenced source waits for the switch.
                    then = Next.STOP
            else:
                then, self.tally.maybe_executed = Next.AGAIN, True
        elif (error.code, error.outcome) == (Code.UNAUTHORIZED, Outcome.NOT_EXECUTED):
            self.tally.refusal, self.key_known_by = UNKNOWN_KEY, min(self.key_known_by, now + NEW_KEY_TIME)
            then = Next.ELSEWHERE if now < self.key_known_by else Next.STOP
        else:
            self.tally.maybe_executed |= error.outcome != Outcome.NOT_EXECUTED
            if error.code not in SILENCE:
                self.tally.failure = error
            if error.code == Code.SERVER_BUSY:
                then, wanted = Next.AGAIN, error.details.get(4, pause * 1e6) / 1e6
            else:
                then = Next.STOP if error.code in FINAL else Next.ELSEWHERE
        if isinstance(error, RpcError) and error.code in SILENCE:
            self.nodes.is_silent(address)
            # The attempt has waited already. A process that is paused again and again has no time to lose in between.
            pause = max(0.0, attempt.begun + pause - now)
        elif then == Next.ELSEWHERE:
            self.nodes.avoid(address, DETOUR)
        if wanted is not None:
            # The request waited for its turn in vain, and with less time it would again.
            pause, self.time_min = wanted, max(self.time_min, now - attempt.begun)
        self.is_stopped |= then == Next.STOP or now + pause + self.time_min > self.deadline
        self.next_at = min(self.next_at, now + pause)

    def _look_after(self, attempt: Attempt) -> bool:
        """Looks after a node that has not answered yet; returns whether another one is to be asked beside it."""
        now, connection = self.loop.time(), self.nodes.connection(attempt.address)
        if now - attempt.look_at > LATE and not attempt.was_late:
            # This process was busy: what the node said may still wait to be read.
            attempt.was_late, attempt.look_at = True, now + PATIENCE
            return False
        if not connection or connection.heard < attempt.asked:
            self.nodes.is_silent(attempt.address)
            attempt.look_at = now + PATIENCE_ALIVE
            return True
        if not attempt.quorum:
            connection.ping()  # The answer may take longer than a sign of life.
            attempt.quorum = self.nodes.ask_quorum(attempt.address, connection)
            attempt.asked, attempt.look_at = now, now + PATIENCE
            return False
        attempt.reaches_quorum, attempt.quorum = result_of(attempt.quorum) is True, None
        end = self._end_of_patience(attempt)
        if now >= end and not (connection.large or connection.incoming):
            attempt.look_at = now + PATIENCE_ALIVE
            return True
        # The longer a request waits, the less often its node is asked.
        attempt.look_at, attempt.pause = now + min(attempt.pause, max(PATIENCE, end - now)), 2 * attempt.pause
        return False

    def _end_of_patience(self, attempt: Attempt) -> float:
        """Until when a node that is alive has the request to itself."""
        alive = attempt.begun + PATIENCE_ALIVE
        if not attempt.reaches_quorum:
            return alive
        if self.method in ENTERS_LOG or attempt.address == self.nodes.leader:
            return self.deadline
        return max(alive, attempt.begun + (self.deadline - attempt.begun) / 2)
