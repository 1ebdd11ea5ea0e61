"""Random requests without users: keys, leases, watches, compactions and hashes."""

from __future__ import annotations

from .client import Refusal
from .generator import KEYS, Call, Generator
from .messages import ALL_KEYS, covers
from .pair import Login, Pair
from .watches import DELETE, PUT, Watches

# Number of requests in each half of a round.
STEPS = 100


def run(pair: Pair, rounds: int) -> None:
    generator = new_generator(pair)
    for _ in range(rounds):
        _with_watches(pair, generator)
        # A compaction would race with the watches that are catching up, so the two take turns.
        _with_compactions(pair, generator)


def new_generator(pair: Pair) -> Generator:
    """Returns a generator for stores that are new, or have just been reset."""
    generator = Generator(pair.random)
    generator.observe(pair.compare("Range", ALL_KEYS))
    generator.compacted = generator.revision if generator.revision > 1 else 0
    return generator


def step(pair: Pair, generator: Generator, call: Call, login: Login | None = None) -> None:
    """Compares the answers to a request, and then all keys if it may have changed them."""
    method, request = call
    pair.compare(method, request, login)
    if method in ("Put", "DeleteRange", "Txn", "LeaseRevoke"):
        generator.observe(pair.compare("Range", ALL_KEYS))


def flush(pair: Pair, generator: Generator, streams: list[Watches]) -> None:
    """Puts and deletes every key, and waits until each watch has reported the last of this that it can see."""
    # Watches may begin two revisions ahead.
    for key in KEYS[:2]:
        step(pair, generator, ("Put", {"key": key, "value": b"next " + key}))
    puts = [{"request_put": {"key": key, "value": b"last " + key}} for key in KEYS]
    step(pair, generator, ("Txn", {"success": puts}))
    put_revision = generator.revision
    step(pair, generator, ("DeleteRange", ALL_KEYS))
    for stream in streams:
        for watch, request in stream.requests.items():
            hidden = request.get("filters", [])
            sees_keys = any(covers(request, key) for key in KEYS)
            will_be_canceled = 0 < request.get("start_revision", 0) < generator.compacted
            if will_be_canceled or (sees_keys and DELETE not in hidden):
                stream.wait_for(watch, generator.revision)
            elif sees_keys and PUT not in hidden:
                stream.wait_for(watch, put_revision)


def _with_watches(pair: Pair, generator: Generator) -> None:
    streams = [Watches(pair) for _ in pair.nodes]
    generator.chooses_watch_ids = generator.chance(0.5)
    for _ in range(STEPS):
        if generator.chance(0.15):
            pair.random.choice(streams).create(generator.watch())
        else:
            step(pair, generator, _call(generator))
    flush(pair, generator, streams)
    # A canceled watch gets nothing more, and the others go on. Some of these ids were never used.
    for stream in streams:
        stream.cancel(pair.random.randrange(8))
    flush(pair, generator, streams)
    for stream in streams:
        stream.finish(generator.compacted)


def _with_compactions(pair: Pair, generator: Generator) -> None:
    for _ in range(STEPS):
        if generator.chance(0.04):
            revision = generator.any_revision()
            if not isinstance(pair.compare("Compact", {"revision": revision}), Refusal):
                generator.compacted = revision
        elif generator.chance(0.04):
            revision = max(generator.any_revision(), 0)
            # `Known.HASH_AT_COMPACTION`
            _hashes(pair, 0 if revision == generator.compacted else revision)
        else:
            step(pair, generator, _call(generator))


def _call(generator: Generator) -> Call:
    return generator.lease_call() if generator.chance(0.15) else generator.key_call()


def _hashes(pair: Pair, revision: int) -> None:
    request = {"revision": revision}
    if isinstance(pair.compare("HashKV", request), Refusal):
        return
    hashes = []
    for node in pair.nodes:
        node.revision()
        hashes.append(node.must("HashKV", request).hash)
    pair.note("HashKV", request, pair.root, [] if len(set(hashes)) == 1 else [f"our nodes disagree: {hashes}"])
