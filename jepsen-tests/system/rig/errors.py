"""Reasons why a scenario ends early."""


class Failure(AssertionError):
    """A check has failed."""


class CommandFailed(Failure):
    """A command has ended with another exit code or output than expected. `eventually` tries again."""


class Missing(Exception):
    """The machine lacks a tool or a right. The scenario is skipped, or fails if CI=true."""


class NotInRepository(Missing):
    """Files from outside the repository were not given. The scenario is skipped, even if CI=true."""
