"""Base models: pretrained models that runs tune.

A base model is a version of a model whose only file lists the hashes of the real ones. A trace finds all that was tuned
from it only if all runs name the same version. So each takes the oldest one of its project that has its files.

Hugging Face only downloads the files that are asked for, so two caches have different parts of one commit. Each part is
a version, and has the earlier ones as its inputs. So a trace from the first finds all that was tuned from the commit.
"""

from __future__ import annotations

import hashlib
import os
import re
import time
import uuid
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from . import _hubs, _names, _wire
from ._client import Client
from ._upload import BytesSource, Uploaded
from .errors import ConflictError, InvalidError, check_texts
from .models import Model

_LISTING = "SHA256SUMS"
_JOB = "base_model"
_CLAIMS = uuid.UUID("6f1d0c52-8a47-4b0e-9d3c-5e27b1a9c4f8")
_PATIENCE_S = 10.0
"""How long a run waits for another one that has begun to record the same files."""
_PAUSE_S = 0.25
_TEXT_CHARACTERS = 1024


@dataclass(frozen=True)
class Local:
    """A pretrained model on this machine."""

    name: str
    revision: str
    files: Mapping[str, str]
    sha256: str

    @classmethod
    def read(cls, path: str | os.PathLike[str], name: str | None, revision: str | None) -> Local:
        """Hashes the files. A name or revision that is not given is taken from their place."""
        check_texts(name=name, revision=revision)
        for what, text in (("name", name), ("revision", revision)):
            if text is not None and not (text.strip() and text.isprintable() and len(text) <= _TEXT_CHARACTERS):
                expected = f"one line of 1 to {_TEXT_CHARACTERS:,} characters, or leave it out"
                raise InvalidError(f"the {what} of the base model is {text[:80]!r}; write {expected}")
        root = _hubs.place(path)
        files, (cached_name, cached_revision) = _hubs.hashes(root), _hubs.origin(root)
        return cls(name or cached_name, revision or cached_revision, files, _hubs.digest(files))

    def __str__(self) -> str:
        return f"{'@'.join(filter(None, (self.name, self.revision)))} sha256:{self.sha256}"


def recorded(client: Client, project: str, local: Local) -> Model:
    """The version that stands for the files. It is registered if the project has none."""
    models = _models(client, project)
    if found := _oldest(models, local):
        return found
    claim = _claim(client, project, local, models)
    deadline = time.monotonic() + _PATIENCE_S
    while not claim and time.monotonic() < deadline:
        time.sleep(_PAUSE_S)
        models = _models(client, project)
        if found := _oldest(models, local):
            return found
    run = claim or _start(client, project, local, models, "")
    own = _register(client, f"{project}/{_title(models, local)}", local, run)
    # A run that was slow may have come first.
    return _oldest(_models(client, project), local) or own


def _models(client: Client, project: str) -> list[Model]:
    """All versions, the oldest first."""
    listed = client.connection.read("Models.List", _wire.ListModelsRequest(project=project, all_versions=True)).models
    return [Model.of(one)._in(client) for one in sorted(listed, key=lambda one: one.commit_time_us)]


def _is_base(model: Model) -> bool:
    """Whether it is a base model whose parameters were not erased."""
    return list(model.files) == [_LISTING] and bool(re.fullmatch("[0-9a-f]{64}", model.parameters.get("sha256", "")))


def _title_of(model: Model) -> str:
    return model.name.partition("/")[2].partition("@")[0]


def _oldest(models: list[Model], local: Local) -> Model | None:
    """Only the files count. If a name or a commit did too, the same files could get two versions."""
    # The listing outlasts an erasure of the parameters.
    listed = {_LISTING: hashlib.sha256(_hubs.listing(local.files)).hexdigest()}
    return next((model for model in models if model.files == listed or _digest(model) == local.sha256), None)


def _digest(model: Model) -> str | None:
    if _is_base(model):
        return model.parameters["sha256"]
    # One of the store's own models, which was pulled to be tuned again.
    files = {path: sha256 for path, sha256 in model.files.items() if _hubs.is_content(path)}
    return _hubs.digest(files) if files else None


def _claim(client: Client, project: str, local: Local, models: list[Model]) -> str:
    """Starts the run that registers the files, and returns its UUID. That follows from their hash, so of runs that
    begin together, such as those of a sweep, only one gets it. The others get an empty text."""
    # The claim of an erased version stays taken, so each erasure begins a new round.
    erased = sum(_title_of(model).startswith("base_") and not _is_base(model) for model in models)
    claim = str(uuid.uuid5(_CLAIMS, f"{project}/{local.sha256}/{erased}"))
    try:
        return _start(client, project, local, models, claim)
    except ConflictError:
        return ""


def _start(client: Client, project: str, local: Local, models: list[Model], run_id: str) -> str:
    parts = [_wire.RunInput(node=one.node, role="base_model") for one in models if _is_part(client, one, local)]
    request = _wire.StartRunRequest(job=f"{project}/{_JOB}", run_id=run_id, state="completed", inputs=parts)
    return str(client.change("Runs.Start", request).run_id)


def _is_part(client: Client, model: Model, local: Local) -> bool:
    """Whether it has files of the same commit, and none of them differs."""
    is_named_alike = (model.parameters.get("name"), model.parameters.get("revision")) == (local.name, local.revision)
    if not (_is_base(model) and is_named_alike and re.fullmatch("[0-9a-f]{40}", local.revision)):
        return False
    request = _wire.DownloadModelFileRequest(model=model.name, path=_LISTING)
    theirs = _by_path(b"".join(part.data for part in client.connection.stream("Models.DownloadFile", request)))
    return all(theirs.get(path, sha256) == sha256 for path, sha256 in _by_path(_hubs.listing(local.files)).items())


def _by_path(listing: bytes) -> dict[bytes, bytes]:
    return {path: sha256 for sha256, _, path in (line.partition(b"  ") for line in listing.splitlines())}


def _title(models: list[Model], local: Local) -> str:
    """The name in the store. Revisions are versions of it, and no other model gets a version by accident."""
    others = (model for model in models if not (_is_base(model) and model.parameters.get("name") == local.name))
    text, taken = f"base {local.name}", {"base", *map(_title_of, others)}
    if not text.isascii():
        # Such letters are left out, so only the hash tells these names apart.
        taken.add(_names.name(text))
    return _names.name(text, taken)


def _register(client: Client, name: str, local: Local, run: str) -> Model:
    listing = client.upload(BytesSource(_LISTING, _hubs.listing(local.files)))
    facts = {"name": local.name, "revision": local.revision, "sha256": local.sha256}
    request = _wire.RegisterModelRequest(
        name=name,
        files=[_wire.ModelUpload(path=_LISTING, upload_id=listing.hash)],
        parameters={key: value for key, value in facts.items() if value},
        run=run,
    )

    def fill(request: Any, sent: list[Uploaded]) -> None:
        request.files[0].upload_id = sent[0].upload_id

    return Model.of(client.change("Models.Register", request, uploads=[listing], fill=fill))._in(client)
