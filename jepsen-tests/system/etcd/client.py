"""Client of one server that speaks etcd's gRPC API. It never repeats a request."""

from __future__ import annotations

import os
import queue
import threading
from dataclasses import dataclass

import grpc
from rig import PATIENCE, Failure, Rig
from rig.nodes import Nodes

from .messages import CLASSES, METHODS, Fields, Message

# gRPC reads an idle connection only every 5 s by default, and a node that stops waits for that.
os.environ["GRPC_CLIENT_CHANNEL_BACKUP_POLL_INTERVAL_MS"] = "50"
os.environ.setdefault("GRPC_VERBOSITY", "NONE")


@dataclass(frozen=True)
class Refusal:
    """Status of a call that failed."""

    code: str
    text: str

    @staticmethod
    def of(error: grpc.RpcError) -> Refusal:
        return Refusal(error.code().name, error.details() or "")


class Client:
    """Connection to one server. A `token` is that of a user; the empty one is not sent."""

    def __init__(self, rig: Rig, address: str, credentials: grpc.ChannelCredentials | None = None) -> None:
        self.address = address
        options = {
            "grpc.enable_http_proxy": 0,
            "grpc.enable_retries": 0,
            "grpc.max_receive_message_length": -1,
            "grpc.initial_reconnect_backoff_ms": 100,
            "grpc.max_reconnect_backoff_ms": 100,
        }
        if credentials is None:
            self.channel = grpc.insecure_channel(address, list(options.items()))
        else:
            self.channel = grpc.secure_channel(address, credentials, list(options.items()))
        rig.cleanup.callback(self.channel.close)

    def ask(self, name: str, fields: Fields, token: str = "", *, gzip: bool = False) -> Message | Refusal:
        """Sends one request, and returns its answer."""
        method = METHODS[name]
        call = self.channel.unary_unary(
            f"/etcdserverpb.{method.service}/{name}",
            CLASSES[method.request].SerializeToString,
            CLASSES[method.response].FromString,
        )
        request = CLASSES[method.request](**fields)
        compression = grpc.Compression.Gzip if gzip else None
        try:
            return call(request, timeout=PATIENCE, metadata=_metadata(token), compression=compression)
        except grpc.RpcError as error:
            return Refusal.of(error)

    def must(self, name: str, fields: Fields, token: str = "") -> Message:
        """Sends one request that must succeed."""
        answer = self.ask(name, fields, token)
        if isinstance(answer, Refusal):
            raise Failure(f"{name} at {self.address}: {answer}")
        return answer

    def revision(self, token: str = "") -> int:
        """Returns the revision of the store. The server has applied it afterwards."""
        return int(self.must("Range", {"key": b"\0"}, token).header.revision)

    def serves(self) -> bool:
        """Returns whether the server answers a linearizable read."""
        return not isinstance(self.ask("Range", {"key": b"\0"}), Refusal)


class WatchStream:
    """Stream of watches. A thread reads it, so that the server never waits for the test."""

    def __init__(self, client: Client, token: str = "") -> None:
        self._requests: queue.SimpleQueue[Message] = queue.SimpleQueue()
        self._answers: queue.SimpleQueue[Message | Refusal] = queue.SimpleQueue()
        call = client.channel.stream_stream(
            "/etcdserverpb.Watch/Watch",
            CLASSES["WatchRequest"].SerializeToString,
            CLASSES["WatchResponse"].FromString,
        )
        self._call = call(iter(self._requests.get, None), metadata=_metadata(token))
        threading.Thread(target=self._read, daemon=True).start()

    def send(self, **fields: Fields) -> None:
        self._requests.put(CLASSES["WatchRequest"](**fields))

    def receive(self, seconds: float = PATIENCE) -> Message | Refusal | None:
        """Returns the next answer, the status after the last one, or `None` if nothing comes in time."""
        try:
            return self._answers.get(timeout=seconds)
        except queue.Empty:
            return None

    def close(self) -> None:
        self._call.cancel()
        self._requests.put(None)

    def _read(self) -> None:
        try:
            for answer in self._call:
                self._answers.put(answer)
            self._answers.put(Refusal("OK", "the server ended the stream"))
        except grpc.RpcError as error:
            self._answers.put(Refusal.of(error))


def connect(nodes: Nodes) -> list[Client]:
    return [Client(nodes.rig, address) for address in nodes.http.values()]


def _metadata(token: str) -> tuple[tuple[str, str], ...]:
    return (("token", token),) if token else ()
