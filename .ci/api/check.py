#!/usr/bin/env python3
"""Compares the public API with the listings in this folder. A removal always fails, and an addition until it is listed."""

import argparse
import json
import os
import subprocess
import sys
from pathlib import Path

from listing import Workspace, promises

HERE = Path(__file__).resolve().parent


def documented() -> Workspace:
    """Runs rustdoc on all libraries of the workspace."""
    # The test tool has no API, but without it, other features would compile the dependencies again.
    command = ["cargo", "doc", "--workspace", "--lib", "--no-deps", "--locked", "--quiet"]
    flags = "-Zunstable-options --output-format=json --cap-lints=allow"
    environment = {**os.environ, "RUSTDOC": str(HERE / "rustdoc"), "RUSTDOCFLAGS": flags}
    # rustdoc needs the libraries checked. With the settings of `cargo clippy -- -D warnings`, Cargo finds that .ci/lints has done so.
    sysroot = subprocess.check_output(["rustc", "--print", "sysroot"], cwd=HERE, text=True).strip()
    environment["RUSTC_WORKSPACE_WRAPPER"] = f"{sysroot}/bin/clippy-driver"
    environment["CLIPPY_ARGS"] = "-D__CLIPPY_HACKERY__warnings__CLIPPY_HACKERY__"
    subprocess.run(command, cwd=HERE, env=environment, check=True)

    metadata = json.loads(subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version=1"], cwd=HERE))
    folder = Path(metadata["target_directory"]) / "doc"
    return Workspace({file.stem: json.loads(file.read_bytes()) for file in folder.glob("*.json")})


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--update", action="store_true", help="write the additions into the listings")
    is_update = parser.parse_args().update
    workspace = documented()

    problems = []
    for file in sorted(HERE.glob("*.txt")):
        lines = workspace.listing(file.stem)
        listed = promises(file.read_text().splitlines())
        removed = listed - promises(lines)
        problems += [f"removed or changed, which breaks programs: {line}" for line in sorted(removed)]
        if is_update and not removed:
            file.write_text("".join(f"{line}\n" for line in lines))
        else:
            problems += [f"not listed (run with --update): {line}" for line in sorted(promises(lines) - listed)]

    for problem in problems:
        print(problem)
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
