"""Fixtures: a place to work in, a store with rows of every type, a server over it, and a store of the Python package."""

import gc
import os

import pytest
import stock
from file_times import FileTimes
from program import Lineate, binary, serving
from wire import Messages, Wire

# Some libraries of others report that they are used.
os.environ["DO_NOT_TRACK"] = "true"
# The idle threads of these libraries spin, while other tests need the cores.
os.environ["OMP_WAIT_POLICY"] = "passive"
os.environ["OPENBLAS_NUM_THREADS"] = "1"

SLOWEST = {
    "test_flights_example",
    "test_manual",
    "test_other_languages",
    "test_package_feast",
    "test_random_expressions",
    "test_source_kafka",
    "test_store_model",
    "test_tampering",
}


def pytest_configure(config):
    config.pluginmanager.register(FileTimes())


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Imported modules are never freed, so the garbage collector need not visit them again and again."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


def pytest_collection_modifyitems(items):
    """The slowest files go first, so that no process is left alone with one of them in the end."""
    items.sort(key=lambda item: item.path.stem not in SLOWEST)


def pytest_unconfigure():
    """DuckDB reports frozen objects as leaks at exit."""
    gc.unfreeze()


@pytest.fixture(scope="module", autouse=True)
def _collect_earlier_garbage():
    """What other files have left unclosed must not warn in a test that records all warnings."""
    gc.collect()


@pytest.fixture
def place(tmp_path) -> Lineate:
    """The program in an empty directory; its store is `store`."""
    return Lineate(tmp_path)


@pytest.fixture
def opened(tmp_path, monkeypatch):
    """A new store, opened by the Python package of the checkout with the built program."""
    import lineate

    monkeypatch.setenv("LINEATE_BIN", str(binary()))
    with lineate.open(tmp_path / "store") as store:
        yield store


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    """The same, shared by the tests of a module. Each has views of its own."""
    import lineate

    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("LINEATE_BIN", str(binary()))
        with lineate.open(tmp_path_factory.mktemp("shared") / "store") as store:
            yield store


@pytest.fixture(scope="session")
def messages(tmp_path_factory) -> Messages:
    """`lineate.v1` as grpcio-tools compiles it."""
    return Messages(tmp_path_factory.mktemp("generated"))


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    """A server over a store that holds the stock, shared by the tests of a module."""
    directory = tmp_path_factory.mktemp("served")
    stock.prepare(Lineate(directory))
    with serving(directory) as server:
        yield server


@pytest.fixture(scope="module")
def bank(tmp_path_factory):
    """A server with events and windows over them, which also answers Redis clients. The tests of a module share it."""
    from bank import Bank

    import lineate

    # With tiny parts, lookups take the way of large keys.
    with serving(tmp_path_factory.mktemp("bank"), LINEATE_RESP="127.0.0.1:0", LINEATE_TEST_TINY_PARTS="1") as server:
        with lineate.connect(server.address) as store:
            yield Bank(server, store)


@pytest.fixture
def wire(messages, served):
    """A channel to the shared server."""
    channel = Wire(messages, served.address)
    yield channel
    channel.close()


@pytest.fixture(scope="module")
def shown(served):
    """Returns what clients see of the rows of the shared server. At the end, the whole store is verified."""
    import lineate
    from lineate import _wire

    keys = {"sku": [f"sku{row}" for row in range(stock.ROWS)], "site": [7] * stock.ROWS}
    with lineate.connect(served.address) as store:

        def show() -> tuple:
            status = store._client.connection.read("Admin.Status", _wire.StatusRequest())
            features = store.get("shelf", keys)
            return status.sealed_rows + status.open_rows, features._reply.statuses, repr(list(features))

        yield show
    if not served.ended:
        served.client.verified()


@pytest.fixture
def unharmed(served, shown):
    """The shared server. Whatever a test does to it, not a row more or less may be there afterwards."""
    before = shown()
    yield served.client
    assert shown() == before
