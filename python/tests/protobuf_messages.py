"""Compiles and registers schemas of Protobuf, for producers and consumers that use Google's library."""

import re
import struct
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

from feed_servers import request_json
from google.protobuf import descriptor_pb2, message_factory


def message_classes(files: dict[str, str]) -> dict[str, Any]:
    """The outer messages of some `.proto` files, by their full names."""
    with tempfile.TemporaryDirectory() as directory:
        for name, text in files.items():
            Path(directory, name).write_text(text)
        options = ["--proto_path=.", "--include_imports", "--descriptor_set_out=compiled"]
        subprocess.run([sys.executable, "-m", "grpc_tools.protoc", *options, *files], cwd=directory, check=True)
        compiled = descriptor_pb2.FileDescriptorSet.FromString(Path(directory, "compiled").read_bytes())
    return message_factory.GetMessages(compiled.file)


def register_files(registry: str, files: dict[str, str]) -> dict[str, int]:
    """Makes each file a new subject, and returns their ids. A file comes after those that it imports."""
    ids = {}
    for name, text in files.items():
        imports = [other for other in re.findall(r'import "(.+?)"', text) if other in files]
        references = [{"name": other, "subject": other, "version": 1} for other in imports]
        schema = {"schemaType": "PROTOBUF", "schema": text, "references": references}
        ids[name] = request_json("POST", f"{registry}/subjects/{name}/versions", schema)["id"]
    return ids


def wire_header(schema_id: int, *indexes: int) -> bytes:
    """What Confluent's format puts before a message. `indexes` lead to its type, unless that is the file's first."""
    return struct.pack(">BI", 0, schema_id) + bytes(2 * number for number in (len(indexes), *indexes))
