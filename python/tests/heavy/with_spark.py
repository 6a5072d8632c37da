"""Runs the tests of `spark_jobs.py` in the environment of Spark, whose driver they are."""

from pathlib import Path

import installed
from environments import environment


def test_spark_reads_loads_and_makes_training_sets():
    installed.required("java")
    spark = environment("spark")
    # Otherwise each of Spark's many processes would compile PySpark and pandas again.
    compiled = {"PYTHONDONTWRITEBYTECODE": "", "PYTHONPYCACHEPREFIX": str(spark.directory / "bytecode")}
    spark.run("python", "-m", "pytest", "spark_jobs.py", cwd=Path(__file__).parent, timeout=3600, **compiled)
