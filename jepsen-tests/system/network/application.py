"""A program that keeps one Python client: application.py ROUNDS. The KV_ variables configure it.

Each round increments `count` and reads `greeting`. It prints both values or an error.
"""

import sys
import time

from kv_client import Client, NotCommitted, OutcomeUnknown, Unavailable

PAUSE = 0.1  # seconds between rounds


def main() -> None:
    with Client() as kv:
        for _ in range(int(sys.argv[1])):
            try:
                count = kv.increment("count").value
                print("served", count, kv.get("greeting").value, flush=True)
            except (NotCommitted, OutcomeUnknown, Unavailable) as error:
                print("failed:", error, flush=True)
            time.sleep(PAUSE)


if __name__ == "__main__":
    main()
