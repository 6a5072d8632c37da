"""The reader in Python needs neither of these packages, and starts much sooner without them."""

import sys

sys.modules.update(numpy=None, pandas=None)
