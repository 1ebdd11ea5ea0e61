"""CRC32C (RFC 3720), which `zlib` does not have."""

from collections.abc import Callable

import google_crc32c

crc32c: Callable[[bytes], int] = google_crc32c.value
