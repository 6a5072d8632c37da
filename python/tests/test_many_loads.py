"""A view with so many loads that its page does not visit them."""

import urllib.request
from pathlib import Path

import lineate
import pytest
from program import serving


@pytest.mark.long
def test_the_page_of_a_view_counts_all_its_loads_and_files(tmp_path: Path) -> None:
    user = lineate.Entity("user", {"id": "int64"})
    view = lineate.View("busy", user, {"x": "float64"}, event_time="ts")
    file = tmp_path / "rows.csv"
    with serving(tmp_path) as server, lineate.connect(server.address) as store:
        store.apply(lineate.Service("reader", [view]), yes=True, quiet=True)
        for number in range(1_003):
            file.write_text(f"id,ts,x\n{number},2024-01-01T00:00:00Z,1.5\n")
            store.ingest("busy", file)
        server.client.json("withdraw", "load:l5", "--yes")
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with direct.open(f"http://{server.address}/node?name=view:busy") as reply:
            page = reply.read().decode()
    for expected in ("1,003 files", "1,002 loads", "withdrawn rows", "only files, views and services"):
        assert expected in page
