"""Needs the built programs: `run-tests FOLDER`."""

import os

# No client of the tests, in this process or in another one, reads the settings file of a developer.
os.environ["KV_CLIENT_CONFIG"] = "/dev/null"
