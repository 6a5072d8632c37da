"""What the tests of pipelines share: a server with the definitions of `examples/tools`, and the rows for them."""

import os
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import lineate
import pandas as pd
import pytest
from environments import ROOT, Environment
from program import FOREIGN, Lineate, binary, module_of, serving

EXAMPLES = ROOT / "examples" / "tools"
_customers = module_of(ROOT / "examples" / "python" / "customers.py")
PURCHASES: pd.DataFrame = _customers.purchases()
LABELS: pd.DataFrame = _customers.labels(PURCHASES)
# Too few for the check `enough_customers`.
FEW = PURCHASES["customer_id"] < 100


@dataclass
class Shop:
    """A server, its clients, and the directory in which a tool works."""

    directory: Path
    address: str
    store: lineate.Store
    client: Lineate

    def variables(self, tool: Environment, **more: str) -> dict[str, str]:
        """With these, a tool finds the program and the server, and keeps its own files in the directory."""
        path = os.pathsep.join([str(self.directory / "bin"), tool.variables()["PATH"]])
        own = {"PATH": path, "HOME": str(self.directory), "LINEATE_ADDR": self.address, "OMP_NUM_THREADS": "1"}
        return own | more

    def file(self, name: str, rows: pd.DataFrame) -> str:
        rows.to_parquet(self.directory / name, index=False)
        return str(self.directory / name)

    def made_from(self, node: str, kind: str) -> list[str]:
        """The records of a kind in the trace of a node."""
        return sorted(found.title for found in self.store.trace(node).nodes if found.kind == kind)

    def loaded_rows(self) -> int:
        return self.store.sql("SELECT count(*) AS n FROM purchases__history").to_arrow()["n"][0].as_py()


def served_shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Shop]:
    """The body of a fixture. Settings of the caller, which could name other servers, do not reach the tools."""
    for name in list(os.environ):
        if name.startswith((*FOREIGN, "AIRFLOW", "OPENLINEAGE")) and name != "LINEATE_BIN":
            monkeypatch.delenv(name)
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin" / "lineate").symlink_to(binary())
    with serving(tmp_path) as server, lineate.connect(server.address) as store:
        server.client.json("apply", EXAMPLES / "loyalty.yaml")
        yield Shop(tmp_path, server.address, store, server.client)
