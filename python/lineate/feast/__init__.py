"""Lineate and Feast.

A Feast repository uses a store of Lineate if its `feature_store.yaml` says so:

offline_store: {type: lineate.feast.OfflineStore, store: ../store}
online_store: {type: lineate.feast.OnlineStore, store: ../store}
batch_engine: {type: lineate.feast.ComputeEngine}

`store` is a directory, `HOST:PORT` or `unix:PATH`. To leave Feast altogether, `python -m lineate.feast move`
converts the definitions, copies the history, and compares both systems.
"""

from __future__ import annotations

from importlib import import_module
from typing import Any

from .repository import Repository, read

__all__ = ["Repository", "read"]

_PLUG_INS = {"OfflineStore": ".offline", "OnlineStore": ".online", "ComputeEngine": ".engine"}


def __getattr__(name: str) -> Any:
    """A plug-in or its configuration. They are imported when Feast asks for them, because they need it."""
    module = _PLUG_INS.get(name.removesuffix("Config"))
    if module is None:
        raise AttributeError(f"module `{__name__}` has no attribute `{name}`")
    return getattr(import_module(module, __name__), name)
