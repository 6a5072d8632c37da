"""What programs can rely on, as lines of text. `test_released.py` compares them with the lists in `released/`.

A line stays the same under every compatible change, so such a change only adds lines.
"""

import csv
import http.client
import importlib
import inspect
import re
import socket
import tempfile
from collections.abc import Iterator
from pathlib import Path

from program import ROOT, Lineate, Server, environment

METHODS = ["GET", "POST", "PUT", "PATCH", "DELETE"]
PACKAGE_MODULES = ["lineate", "lineate.aio", "lineate.flight", "lineate.inference", "lineate.spark"]
FEAST_MODULES = ["lineate.feast", "lineate.feast.engine", "lineate.feast.offline", "lineate.feast.online"]
UNKNOWN = "zzzzzz"


def sources() -> Iterator[tuple[Path, str]]:
    """The source of the program and of the package, without tests."""
    for path in [*ROOT.glob("crates/*/src/**/*.rs"), *ROOT.glob("python/lineate/**/*.py")]:
        if path.name != "tests.rs":
            yield path, path.read_text().partition("#[cfg(test)]\nmod tests {")[0]


def commands(program: Lineate, words: tuple[str, ...] = (), inherited: frozenset[str] = frozenset()) -> Iterator[str]:
    """Commands, their flags, and the values of flags that take one of a few. Global flags are listed once."""
    command = " ".join(("lineate", *words))
    yield command
    text = program.run(*words, "-h", env=environment(COLUMNS="200")).stdout
    flags = set()
    options = "\n".join(part for part in text.split("\n\n") if re.match(r"[\w ]+:\n +-", part))
    for entry in re.findall(r"^ {2,6}(-.*(?:\n {8,}.*)*)", options, re.MULTILINE):
        usage, _, about = " ".join(entry.splitlines()).partition("  ")
        choices = re.search(r"\[possible\s+values:([^\]]*)\]", about)
        for flag in re.findall(r"(?<!\S)--?[A-Za-z][\w-]*", usage):
            flags.add(f"{flag} VALUE" if " <" in usage else flag)
            flags.update(f"{flag} {choice}" for choice in re.findall(r"[\w-]+", choices[1] if choices else ""))
    if not words:
        refusal = program.run("--format", UNKNOWN).stderr.partition("expected ")[2].splitlines()[0]
        yield from (f"{command} --format {name}" for name in re.split(r", or for trace: |, | or ", refusal))
    yield from (f"{command} {flag}" for flag in flags - inherited)
    # Commands stand under one heading or several, between the usage and the options.
    listed = re.split(r"\n {2,6}[-<\[]", text.partition("Usage:")[2])[0]
    for name in re.findall(r"^  (\S+)", listed, re.MULTILINE):
        if name != "help":
            yield from commands(program, (*words, name), inherited if words else frozenset(flags))


def settings(program: Lineate) -> Iterator[str]:
    """The settings of a server's file, and the variables of the environment."""

    def valid_settings(text: str) -> list[str]:
        refusal = program.run("serve", "--config", program.write("settings.yaml", text)).stderr
        return re.findall(r"\w+", "".join(re.findall(r"valid settings:([^)]*)", refusal)))

    for name in valid_settings(f"{UNKNOWN}: 1"):
        yield f"file {name}"
        yield from (f"file {name}.{inner}" for inner in valid_settings(f"{name}: {{{UNKNOWN}: 1}}"))
    for _, text in sources():
        # A server sets those of its executors itself, and the switches for tests are no interface.
        names = re.findall(r'"((?:LINEATE_(?!EXECUTOR_|TEST_)|OTEL_)[A-Z0-9_]+)"', text)
        yield from (f"environment {name}" for name in names)


def routes(server: Server, released: set[str]) -> Iterator[str]:
    """The HTTP routes that a server answers, of those that were released or that its source names."""
    paths = {line.partition(" ")[2] for line in released}
    for path, text in sources():
        paths.update(re.findall(r'\.route\(\s*"(/[^"]*)"', text))
        if "mlflow" in path.parts:
            # After `logged-models/` comes any id.
            calls = re.findall(r'"(?!logged-models/)([a-z-]+/[a-z-]+|logged-models)"', text)
            paths.update(f"/api/2.0/mlflow/{call}" for call in [*calls, "logged-models/{id}"])
    for path in paths:
        for method in METHODS:
            # Without a key, a call of MLflow about tags is refused before its method is looked at.
            target, sent = re.sub(r"\{.*?\}", UNKNOWN, path), '{"key": "k"}'
            head = f"{method} {target} HTTP/1.1\r\nhost: {server.address}\r\ncontent-length: {len(sent)}"
            with socket.create_connection(server.address.rsplit(":", 1), timeout=60) as connection:
                # In one piece, since a body that arrives after its refusal resets the connection.
                connection.sendall(f"{head}\r\n\r\n{sent}".encode())
                with http.client.HTTPResponse(connection, method=method) as answer:
                    answer.begin()
                    body = answer.read()
            if answer.status != 405 and b"page not found" not in body and b"ENDPOINT_NOT_FOUND" not in body:
                yield f"{method} {path}"


def protobuf() -> Iterator[str]:
    """Methods, fields with their numbers and types, and the values of enums, also of the protocol between nodes."""
    from google.protobuf.descriptor_pb2 import FieldDescriptorProto, FileDescriptorSet
    from grpc_tools import protoc

    proto = ROOT / "proto"
    with tempfile.TemporaryDirectory() as directory:
        output = Path(directory, "descriptors")
        includes = [f"-I{proto}", f"-I{Path(protoc.__file__).parent / '_proto'}"]
        names = [str(path.relative_to(proto)) for path in proto.glob("lineate/**/*.proto")]
        assert protoc.main(["protoc", *includes, f"--descriptor_set_out={output}", *names]) == 0
        files = FileDescriptorSet.FromString(output.read_bytes()).file

    def types(scope, messages, enums) -> Iterator[str]:
        for enum in enums:
            yield from (f"{scope}.{enum.name}: {value.name} = {value.number}" for value in enum.value)
        for message in messages:
            name = f"{scope}.{message.name}"
            for field in message.field:
                kind = field.type_name[1:] or FieldDescriptorProto.Type.Name(field.type).removeprefix("TYPE_").lower()
                repeated = "repeated " if field.label == field.LABEL_REPEATED else ""
                yield f"{name}: {repeated}{kind} {field.name} = {field.number}"
            yield from types(name, message.nested_type, message.enum_type)

    for file in files:
        yield from types(file.package, file.message_type, file.enum_type)
        for service in file.service:
            for method in service.method:
                request = "stream " * method.client_streaming + method.input_type[1:]
                reply = "stream " * method.server_streaming + method.output_type[1:]
                yield f"{file.package}.{service.name}: rpc {method.name}({request}) returns ({reply})"


def sql_columns(server: Server) -> Iterator[str]:
    """The columns of the system tables, and of the tables of the view `sales`."""
    query = (
        "SELECT table_schema || '.' || table_name || ' ' || column_name || ' ' || data_type AS line "
        "FROM information_schema.columns WHERE table_schema = 'system' OR table_name LIKE 'sales%'"
    )
    yield from _lines(server, query)


def sql_functions(server: Server, released: set[str]) -> Iterator[str]:
    """All functions. Those that are tables are listed nowhere, so released names and those in the source are tried."""
    query = "SELECT DISTINCT lower(function_type) || ' ' || routine_name AS line FROM information_schema.routines"
    yield from _lines(server, query)
    names = {line.removeprefix("table ") for line in released if line.startswith("table ")}
    for path, text in sources():
        if path.parent.name == "functions":
            names.update(re.findall(r'const \w+: &str = "(\w+)"', text))
    for name in names:
        if "not_found" not in server.client.run("sql", f"SELECT * FROM {name}()", "--format", "json").stderr:
            yield f"table {name}"


def _lines(server: Server, query: str) -> list[str]:
    run = server.client.run("sql", query, "--csv")
    assert run.code == 0, run.stderr
    return [row["line"] for row in csv.DictReader(run.stdout.splitlines())]


def python(modules: list[str]) -> Iterator[str]:
    """The public names of modules, the members and bases of their classes, and all parameters."""
    for module in map(importlib.import_module, modules):
        own = [name for name, item in vars(module).items() if getattr(item, "__module__", "") == module.__name__]
        for name in getattr(module, "__all__", own):
            if not name.startswith("_"):
                yield from _item(f"{module.__name__}.{name}", getattr(module, name))


def _item(name: str, item: object) -> Iterator[str]:
    yield name
    if inspect.isfunction(item):
        yield from _parameters(name, item)
    elif inspect.isclass(item):
        ours = [base for base in item.__mro__ if base.__module__.split(".")[0] == "lineate"]
        if issubclass(item, BaseException):
            yield from (f"{name} is {base.__name__}" for base in item.__mro__[1:-2])
        members = {member for base in ours for member in [*vars(base), *inspect.get_annotations(base)]}
        # Python itself gives this one to dataclasses, from 3.13 on.
        for member in members - {"__replace__"}:
            value = inspect.getattr_static(item, member, None)
            value = getattr(value, "__func__", value)
            if not member.startswith("_") or (member.endswith("__") and inspect.isfunction(value)):
                yield from _item(f"{name}.{member}", None if inspect.isclass(value) else value)


def _parameters(name: str, function) -> Iterator[str]:
    """A parameter has a line for each way to pass it, and one if it can be left out."""
    if inspect.iscoroutinefunction(function):
        yield f"{name} is async"
    parameters = [each for each in inspect.signature(function).parameters.values() if each.name not in ("self", "cls")]
    for place, parameter in enumerate(parameters):
        if parameter.kind in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD):
            yield f"{name}({'*' if parameter.kind is parameter.VAR_POSITIONAL else '**'})"
            continue
        yield f"{name}({parameter.name})"
        if parameter.kind is not parameter.KEYWORD_ONLY:
            yield f"{name}({parameter.name}) is at {place}"
        if parameter.default is not parameter.empty:
            yield f"{name}({parameter.name}) is optional"
