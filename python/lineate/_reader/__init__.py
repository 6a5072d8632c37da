"""Reads one table for a server. `docs/design/sources.md` has the protocol."""
