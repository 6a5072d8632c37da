"""What the peers of `benches/related_tables.py` are asked.

For each label, take the order lines of its customer in the 30 days before it, and their articles in the version of the
label's time. Return the most frequent department, or the least of several, the number of departments, the mean list
price, and the largest total of an order. Without lines, all four are null. The output has the columns of the labels and
the features, in the order of the labels.

The peers may rely on the data: nothing is late, repeated, deleted or null, the lines of an order have one time, each
article has a row from the start, and keys are small numbers.
"""

from pathlib import Path

from windows import Files

WINDOW_US = 30 * 86_400_000_000
CODES = 256
"""More than there are departments. The number of a department is packed below its count."""


def articles(files: Files) -> Path:
    """The versions of the articles are beside the events."""
    return files.events.with_name("articles.parquet")
