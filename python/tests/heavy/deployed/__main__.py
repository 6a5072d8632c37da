"""Runs one drill here. with_kubernetes.py passes its name, and the namespaces that it must not be in."""

import pkgutil
import re
import sys
from pathlib import Path

from deployed import control_plane
from deployed.network import Network
from deployed.release import Release

drill, *outer = sys.argv[1:]
release = Release(Network(outer))
control_plane.start()
pkgutil.resolve_name(f"deployed.{drill}")(release)

for log in Path("pods").glob("*/log"):
    assert not re.search(r"lineate_[0-9a-f]{16}|panicked at", log.read_text()), f"{log} has a token or a panic"
for key in Path("pods").glob("*/*/*.key"):
    assert re.match(r"lineate-(\d|join)-", key.parts[1]), f"{key} is the key of a node"
