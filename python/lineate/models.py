"""Models."""

from __future__ import annotations

import os
import shutil
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from . import _html, _model_files
from ._client import Client
from ._local import local_path
from .errors import InvalidError, unexpected


class _InStore:
    """Has the store of a model in a slot, so that `vars` only returns plain values."""

    __slots__ = ("_client",)


@dataclass(frozen=True)
class Model(_InStore):
    """A version of a model."""

    name: str
    """The full name, `project/name@vN`."""
    datasets: list[str]
    """The training sets."""
    code: str
    parameters: dict[str, str]
    metrics: dict[str, float]
    files: dict[str, str]
    """The SHA-256 hash of each file, by its path inside the model."""
    aliases: list[str]

    @classmethod
    def of(cls, message: Any) -> Model:
        """The model in a message."""
        return cls(
            f"{message.project}/{message.name}@v{message.version}",
            list(message.datasets),
            message.code,
            dict(message.parameters),
            {name: float(value) for name, value in message.metrics.items()},
            {file.path: file.sha256 for file in message.files},
            list(message.aliases),
        )

    @property
    def node(self) -> str:
        """Its node in the lineage graph."""
        return f"model:{self.name}"

    def download(self, directory: str | os.PathLike[str] | None = None, *, force: bool = False) -> Path:
        """Writes the files of the model to a directory, and returns it. Without one, it is a new temporary directory.

        Every file is checked against its hash, and gets its name only when all have arrived. A file that is already
        there with the same content is kept. Other files in the directory are left alone.

        Raises:
            AlreadyExistsError: A file exists with other content, and `force` is not set.
            NotFoundError: The store has no files of the model.
            CorruptError: A file does not have its hash.
        """
        client: Client | None = getattr(self, "_client", None)
        if client is None:
            raise InvalidError(f'this copy of the model has no store; use `store.model("{self.name}").download()`')
        if not isinstance(directory, str | os.PathLike | None) or directory == "":
            raise unexpected(directory, "the path of a directory")
        target = local_path(tempfile.mkdtemp(prefix="lineate-model-") if directory is None else directory)
        try:
            _model_files.download(client, self.name, self.files, target, force)
        except BaseException:
            if directory is None:
                shutil.rmtree(target, ignore_errors=True)
            raise
        return target

    def _in(self, client: Client) -> Model:
        """Remembers the store of the model. It is not a field, so models stay plain values."""
        object.__setattr__(self, "_client", client)
        return self

    def __getstate__(self) -> dict[str, Any]:
        return dict(vars(self))

    def _repr_html_(self) -> str:
        facts = [("code", self.code[:12]), ("aliases", ", ".join(self.aliases)), ("data", ", ".join(self.datasets))]
        rows = [["metric", name, value] for name, value in self.metrics.items()]
        rows += [["parameter", name, value] for name, value in self.parameters.items()]
        rows += [["file", path, sha256[:15]] for path, sha256 in self.files.items()]
        return _html.section(f"Model {self.name}", [fact for fact in facts if fact[1]], _html.table(["", "", ""], rows))
