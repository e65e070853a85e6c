"""The command `handle_events`."""

from ... import Command

__all__ = ["Command"]
