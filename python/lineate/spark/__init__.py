"""Lineate in Spark: reading and loading data frames, and training sets of any size.

It needs PySpark 4.1 or later, and no JAR. The driver and all executors need the packages `lineate`, `blake3` and
`pandas`. Tasks connect to the store as the driver does, and wait while it is busy or has no leader.
"""

from ._ingest import ingest
from ._read import read
from ._training import training_set, verify

__all__ = ["ingest", "read", "training_set", "verify"]
