"""Relay in front of `rclone serve s3` that passes on whole requests, one at a time.

rclone does not list a folder while an upload into it is incomplete, and the test kills and pauses uploaders in the middle
of their requests. S3 itself has no such limit.
"""

import contextlib
import socket
import socketserver
import threading


class Relay(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True
    block_on_close = False
    request_queue_size = 64

    def __init__(self, address: tuple[str, int], store: tuple[str, int]) -> None:
        super().__init__(address, Exchange)
        self.store = store
        self.turn = threading.Lock()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def ask(self, request: bytes) -> bytes:
        with self.turn, socket.create_connection(self.store) as store:
            store.sendall(request)
            return b"".join(iter(lambda: store.recv(1 << 16), b""))


class Exchange(socketserver.StreamRequestHandler):
    """One request with its answer. If the store is down, the connection ends without one."""

    server: Relay

    def handle(self) -> None:
        with contextlib.suppress(OSError):
            head, length = b"", 0
            while (line := self.rfile.readline()) != b"\r\n":
                if not line:
                    return
                head += line
                if line.lower().startswith(b"content-length:"):
                    length = int(line.partition(b":")[2])
            body = self.rfile.read(length)
            if len(body) == length:
                self.wfile.write(self.server.ask(head + b"Connection: close\r\n\r\n" + body))
