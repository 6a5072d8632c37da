"""What the peers of `benches/ranking_features.py` are asked: one group of its features.

The output has the columns of the labels and the features, in the order of the labels. A histogram is a map, or a list
of keys and values. No two events have the same time, so the peers need no rule for ties in time.
"""

import argparse
from pathlib import Path

from windows import Files

DAY_US = 86_400_000_000
WEEK_US = 7 * DAY_US
LAGS_US = {"7d": 0, **{f"7d_before_{7 * weeks}d": weeks * WEEK_US for weeks in (1, 2, 3)}}
"""The offsets of the weekly counts and sums, by the ends of their names."""
FORTNIGHT_US = 14 * DAY_US
MONTH_US = 30 * DAY_US
HALF_LIFE_US, DECAY_WINDOW_US = WEEK_US, 4 * WEEK_US
TOP, HISTOGRAM, LAST, LAST_UNIQUE = 3, 8, 10, 5
"""The `k` of each list."""

KEY_STEP = 1 << 44
"""More than twice the microseconds that the events cover, so that no window reaches another key."""
CODES = 256
"""More than there are categories. The number of a category is packed below a count or a position."""


def read() -> tuple[str, Files]:
    """The name of the group, and the files."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--group", required=True, metavar="NAME")
    for name in ("--events", "--labels", "--output"):
        parser.add_argument(name, required=True, type=Path, metavar="FILE")
    arguments = parser.parse_args()
    return arguments.group, Files(arguments.events, arguments.labels, arguments.output)
