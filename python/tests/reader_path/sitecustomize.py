"""The reader in Python needs neither numpy nor pandas, and starts much sooner without them."""

import sys


class Hiding:
    @staticmethod
    def find_spec(name, *_):
        if name in ("numpy", "pandas"):
            raise ModuleNotFoundError(f"No module named '{name}'", name=name)


sys.meta_path.insert(0, Hiding)
