"""The child process with which a server reads a table of a warehouse or of Iceberg. Only the server runs it."""

from __future__ import annotations

if __name__ == "__main__":
    from ._reader.protocol import serve

    serve()
