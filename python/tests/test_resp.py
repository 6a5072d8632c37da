"""Lookups as Redis clients make them, all of them unmodified: redis-py, redis-cli, redis-benchmark and one for Node."""

import datetime
import decimal
import json
import shutil
import subprocess
import uuid

import numpy as np
import pyarrow as pa
import pytest
import redis
import stock
from program import DEADLINE_S, Lineate, Server, environment, serving
from wire import Messages, Wire

SKUS = ["sku0", "sku1", "sku2", "nobody"]
# Where Debian has packages of Node. Only its own build of Node looks there by itself.
NODE_PACKAGES = "/usr/share/nodejs"
# Sends several commands at once, and prints the answers.
NODE_LOOKUPS = """
const client = require("redis").createClient({url: process.argv[1]});
client.connect().then(async () => {
    const answers = await Promise.all([
        client.ping(),
        client.hmGet("shelf:sku0:7", ["sales__sold", "stock__views", "@status"]),
        client.hGet("shelf:nobody:7", "sales__sold"),
        client.hGetAll("shelf:sku0:7").then(features => features.sales__sold),
        client.exists("shelf:sku0:7"),
        client.set("a", "b").catch(error => error.message),
    ]);
    console.log(JSON.stringify(answers));
    await client.quit();
});
"""


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    """A server over the stock that also answers Redis clients."""
    directory = tmp_path_factory.mktemp("resp")
    stock.prepare(Lineate(directory))
    with serving(directory, LINEATE_RESP="127.0.0.1:0") as server:
        yield server


@pytest.fixture(params=[2, 3])
def client(server, request):
    """A client that speaks either version of the protocol."""
    client = connect(server, protocol=request.param)
    yield client
    client.close()


def connect(server: Server, **options) -> redis.Redis:
    host, port = server.resp.rsplit(":", 1)
    return redis.Redis(host, int(port), **options)


def over_grpc(messages: Messages, server: Server) -> pa.Table:
    """The same features, one row for each of `SKUS`."""
    wire = Wire(messages, server.address)
    keys = [
        messages.EntityColumn(name="sku", texts=messages.EntityColumn.Texts(values=SKUS)),
        messages.EntityColumn(name="site", integers=messages.EntityColumn.Integers(values=[7] * len(SKUS))),
    ]
    request = messages.GetFeaturesRequest(service="shelf", columns=messages.EntityColumns(columns=keys))
    reply = wire.call(wire.online.GetFeatures, request)
    wire.close()
    return pa.ipc.open_stream(reply.features).read_all()


def read(words: str, value: bytes):
    """What a value of this type means, as pyarrow returns it."""
    text = value.decode(errors="replace")
    match words.split("<")[0].split("(")[0]:
        case "bool":
            return {"true": True, "false": False}[text]
        case "int32" | "int64":
            return int(text)
        case "float32":
            return float(np.float32(text))
        case "float64":
            return float(text)
        case "string" | "json":
            return value.decode()
        case "bytes":
            return value
        case "timestamp":
            return datetime.datetime.fromisoformat(text)
        case "date":
            return datetime.date.fromisoformat(text)
        case "uuid":
            return uuid.UUID(text)
        case "decimal":
            return decimal.Decimal(text)
        case "list" | "struct":
            return json.loads(text)
        case "map":
            return list(json.loads(text).items())
        case "vector":
            return np.frombuffer(value, "<f4").tolist()
    raise AssertionError(words)


def test_values_of_every_type_equal_those_over_grpc(server, client, messages):
    expected = over_grpc(messages, server)
    words = {f"stock__{name}": words for name, (words, _, _) in stock.FEATURES.items()} | {"sales__sold": "int64"}
    assert set(words) == set(expected.column_names)
    for row, sku in enumerate(SKUS):
        values = client.hmget(f"shelf:{sku}:7", list(words))
        for (name, of_type), value in zip(words.items(), values, strict=True):
            told = expected[name][row].as_py()
            got = None if value is None else read(of_type, value)
            # NaN does not equal itself.
            assert got == told or repr(got) == repr(told), (sku, name, value)
        present = {name.encode(): value for name, value in zip(words, values, strict=True) if value is not None}
        assert client.hgetall(f"shelf:{sku}:7") == present
        assert client.exists(f"shelf:{sku}:7") == bool(present)


def test_fields_about_features_tell_why_and_when(server, client):
    fields = ["sales__sold", "stock__views", "@status", "@event_time", "@as_of"]
    sold, views, status, event_time, as_of = client.hmget("shelf:sku0:7", fields)
    assert (sold, views, status) == (b"1", str(2**53 + 1).encode(), b"present,present")
    assert sorted(event_time.split(b",")) == [b"sales=2013-06-01T00:00:00.000000Z", b"stock=2013-06-01T00:00:00.000000Z"]
    age = datetime.datetime.now(datetime.UTC) - datetime.datetime.fromisoformat(as_of.decode())
    assert abs(age) < datetime.timedelta(seconds=DEADLINE_S)
    assert client.hmget("shelf:sku2:7", fields)[:4] == [None, None, b"absent,null", b"stock=2013-06-03T00:00:00.000000Z"]


def test_a_write_is_seen_by_the_next_lookup(server, client):
    sku = f"fresh{uuid.uuid4().hex}"
    for sold in range(20):
        line = stock.sale(sku=sku, at=f"2013-07-01T00:00:{sold:02}Z", sold=sold)
        assert server.client.json("push", "sales", stdin=line)["rows"] == 1
        assert client.hget(f"shelf:{sku}:7", "sales__sold") == str(sold).encode()


def test_pipelines_and_connections_of_a_pool(server, client):
    with client.pipeline(transaction=False) as pipeline:
        for number in range(1_000):
            pipeline.hmget(f"shelf:{SKUS[number % 4]}:7", ["stock__views"])
        answers = pipeline.execute()
    assert answers == [[str(2**53 + 1).encode()], [str(-(2**63)).encode()], [None], [None]] * 250
    assert client.ping()
    assert client.info()["loading"] == 0
    assert client.client_getname() is None


def test_what_clients_ask_while_they_connect(server, client):
    assert client.echo(b"\x00\xff") == b"\x00\xff"
    assert client.command()["hget"]["arity"] == 3
    with client.client() as own:
        assert own.client_setname("n" * 200) and own.client_setname("")


def test_what_is_wrong_is_an_exception(server, client):
    with pytest.raises(redis.ResponseError, match="did you mean `sales__sold`"):
        client.hget("shelf:sku0:7", "sales__sol")
    with pytest.raises(redis.ResponseError, match="expected sku:site after the service"):
        client.hget("shelf:sku0", "sales__sold")
    with pytest.raises(redis.ResponseError, match="not fit|expected int64"):
        client.hget("shelf:sku0:seven", "sales__sold")
    with pytest.raises(redis.ResponseError, match="nothing that writes"):
        client.set("a", "b")
    for protocol in (2, 3):
        with pytest.raises(redis.AuthenticationError):
            connect(server, protocol=protocol, password="secret", retry=None).ping()
    assert client.ping()


def redis_tool(server: Server, name: str, *words: str, stdin: str = "") -> str:
    """What a program of Redis prints."""
    program = shutil.which(name)
    if program is None:
        pytest.skip("skip[no-redis-server]: Debian's redis-server also brings redis-cli and redis-benchmark")
    host, port = server.resp.rsplit(":", 1)
    line = [program, "-h", host, "-p", port, *words]
    ended = subprocess.run(line, input=stdin, capture_output=True, text=True, timeout=DEADLINE_S, check=True)
    assert ended.stderr == ""
    return ended.stdout


def test_redis_cli(server):
    assert redis_tool(server, "redis-cli", "HGET", "shelf:sku0:7", "sales__sold") == "1\n"
    assert redis_tool(server, "redis-cli", "-3", "HMGET", "shelf:sku0:7", "sales__sold", "@status") == "1\npresent\n"
    lines = "HEXISTS shelf:sku0:7 sales__sold\nHGET shelf:nobody:7 sales__sold\nPING\n"
    assert redis_tool(server, "redis-cli", stdin=lines) == "1\n\nPONG\n"


def test_redis_benchmark(server):
    lookup = ["HMGET", "shelf:sku0:7", "sales__sold", "stock__views"]
    for words in (["-c", "10"], ["-c", "10", "-P", "16"]):
        printed = redis_tool(server, "redis-benchmark", "-n", "2000", *words, "-q", *lookup)
        assert "requests per second" in printed, printed


def test_node_client(server):
    def node(*words: str) -> subprocess.CompletedProcess:
        line, env = [shutil.which("node") or "false", *words], environment(NODE_PATH=NODE_PACKAGES)
        return subprocess.run(line, capture_output=True, text=True, timeout=DEADLINE_S, env=env, check=False)

    if node("-e", "require('redis')").returncode != 0:
        pytest.skip("skip[no-node-redis]: needs Node and Debian's package node-redis")
    ended = node("-e", NODE_LOOKUPS, f"redis://{server.resp}")
    assert ended.returncode == 0, ended.stderr
    *answers, refusal = json.loads(ended.stdout)
    assert answers == ["PONG", ["1", str(2**53 + 1), "present,present"], None, "1", 1]
    assert "nothing that writes" in refusal
